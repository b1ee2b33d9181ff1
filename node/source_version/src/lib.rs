//! Tells the server at compile time from which commit it is built.
//!
//! This is a macro, because a build script would make Cargo compile the commands again after each
//! commit. The macro runs whenever the binary is compiled, which any change of the server's sources
//! causes. After a commit or a tag alone, `deploy/build/stamp.sh` overwrites the version.

use std::env;
use std::path::Path;
use std::process::Command;

use proc_macro::{Literal, TokenStream, TokenTree};

/// Expands to a string literal: `corral-version=` and the output of `deploy/build/version.sh`,
/// padded with spaces to the width that `stamp.sh` writes.
#[proc_macro]
pub fn describe(_input: TokenStream) -> TokenStream {
    let package = env::var_os("CARGO_MANIFEST_DIR").expect("Cargo names the folder of the package");
    let script = Path::new(&package).join("../deploy/build/version.sh");
    let output = Command::new("bash").arg(&script).output().expect("the build needs bash");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{} failed: {errors}", script.display());
    let stamp = format!("corral-version={:96}", String::from_utf8_lossy(&output.stdout).trim());
    TokenTree::from(Literal::string(&stamp)).into()
}
