//! Builds RocksDB and its bindings with nothing but a C++ compiler.
//!
//! The crate `librocksdb-sys` ships the sources. Its build script calls bindgen, which needs
//! libclang, and then compiles each source file separately, unless `ROCKSDB_LIB_DIR` points to a
//! prebuilt library. `cargo install` offers no way to run anything before that script, so this
//! crate stands in for bindgen: it writes the bindings, compiles the library and sets the variable.
//! `docs/internals/building.md` explains how to upgrade RocksDB.

mod bindings;
mod library;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs, io, process};

/// The part of bindgen's builder that `librocksdb-sys` calls.
#[derive(Debug, Default)]
pub struct Builder {
    header: PathBuf,
}

impl Builder {
    /// Sets the path of `c.h`.
    pub fn header(self, header: String) -> Self {
        Self { header: header.into() }
    }

    /// Has no effect: no type implements `Debug`.
    pub fn derive_debug(self, _derive: bool) -> Self {
        self
    }

    /// Has no effect: types of system headers are always left out.
    pub fn blocklist_type(self, _name: &str) -> Self {
        self
    }

    /// Has no effect: C types always come from `libc`.
    pub fn ctypes_prefix(self, _prefix: &str) -> Self {
        self
    }

    /// Has no effect: `size_t` is always `usize`.
    pub fn size_t_is_usize(self, _is_usize: bool) -> Self {
        self
    }

    /// Translates the header, and compiles the library unless `ROCKSDB_LIB_DIR` names one.
    ///
    /// # Errors
    /// The compiler or the file system fails, or the header has an unsupported declaration.
    pub fn generate(self) -> Result<Bindings, Box<dyn Error>> {
        let out_dir = PathBuf::from(env::var("OUT_DIR")?);
        if let Err(advice) = library::check_system(&out_dir) {
            // The caller would bury a returned error in a panic, below all other output.
            println!("cargo::error={advice}");
            process::exit(0);
        }

        let bindings = Bindings(bindings::translate(&preprocess(&self.header, &out_dir)?)?);
        if env::var_os("ROCKSDB_LIB_DIR").is_none() {
            library::build(&out_dir)?;
            select_library(&out_dir);
        }
        Ok(bindings)
    }
}

/// The header's declarations, translated to Rust.
#[derive(Debug)]
pub struct Bindings(String);

impl Bindings {
    /// Writes the declarations.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_to_file(&self, file: impl AsRef<Path>) -> io::Result<()> {
        fs::write(file, &self.0)
    }
}

/// Returns the header without its comments, macros and included system headers.
fn preprocess(header: &Path, out_dir: &Path) -> Result<String, Box<dyn Error>> {
    let copy = out_dir.join("declarations.c");
    fs::write(&copy, fs::read_to_string(header)?.replace("#include", "//").replace("#pragma", "//"))?;
    Ok(String::from_utf8(cc::Build::new().file(copy).flag("-P").try_expand()?)?)
}

/// Makes the rest of the build script link the library in this directory.
#[expect(unsafe_code, reason = "the build script of librocksdb-sys has no other input")]
fn select_library(directory: &Path) {
    // SAFETY: no other thread of the build script reads the environment.
    unsafe {
        env::set_var("ROCKSDB_LIB_DIR", directory);
        env::set_var("ROCKSDB_STATIC", "1");
    }
}
