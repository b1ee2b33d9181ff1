//! Keeps the generated part of a page up to date.

use std::{env, fs};

use crate::containers::root;

/// The start of the opening marker, which goes on to name the file of the generating test.
const BEGIN: &str = "<!-- `make bless` generates this part by ";
const BEGIN_CLOSE: &str = " -->\n\n";

/// The closing marker.
const END: &str = "\n<!-- End of the generated part. -->\n";

/// Compares the text between the two markers of a page with `expected`. With `UPDATE_GOLDENFILES`
/// in the environment, rewrites that text instead.
///
/// `make bless` runs the tests whose names begin with `documentation_lists_every`.
///
/// # Panics
/// If the page lacks a marker, or is out of date.
#[track_caller]
pub fn check_generated_part(page: &str, expected: &str) {
    let path = root().join(page);
    let text = fs::read_to_string(&path).expect("the page exists");

    let (before, rest) = text.split_once(BEGIN).expect("the page has a generated part");
    let (generator, rest) = rest.split_once(BEGIN_CLOSE).expect("a blank line follows the opening marker");
    let (current, after) = rest.split_once(END).expect("the generated part has an end");

    if env::var_os("UPDATE_GOLDENFILES").is_some() {
        let updated = [before, BEGIN, generator, BEGIN_CLOSE, expected, END, after].concat();
        fs::write(&path, updated).expect("the page is writable");
    } else {
        assert!(current == expected, "{page} is out of date: run `make bless`");
    }
}
