//! Reads source files and separates code from comments and tests.

use std::fs;
use std::path::{Path, PathBuf};

/// The top of the repository.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_path_buf()
}

/// Reads a file by its path from the top.
#[track_caller]
pub(crate) fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// All Rust files below a directory.
pub(crate) fn rust_files(directory: &Path) -> Vec<PathBuf> {
    files(directory, &|path| path.extension().is_some_and(|extension| extension == "rs"))
}

/// All files below a directory, without generated files and those of git and editors.
pub(crate) fn files(directory: &Path, wanted: &dyn Fn(&Path) -> bool) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories = vec![directory.to_path_buf()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            let built =
                ["target", "context", "corral-data", "generated", "__pycache__"].contains(&name.as_str());
            let hidden = name.starts_with('.') && ![".ci", ".cargo", ".github"].contains(&name.as_str());
            if built || hidden {
                continue;
            }
            if path.is_dir() {
                directories.push(path);
            } else if wanted(&path) {
                found.push(path);
            }
        }
    }

    found.sort();
    found
}

/// The file without its inline tests.
pub(crate) fn without_tests(text: &str) -> &str {
    match text.find("\n#[cfg(test)]\nmod ") {
        // Cut only at an inline module. A test module in its own file is declared in one line.
        Some(start) if text[start..].lines().nth(2).is_some_and(|line| line.ends_with('{')) => {
            &text[..=start]
        }
        _ => text,
    }
}

/// The text without comments and string literals.
pub(crate) fn only_code(text: &str) -> String {
    let mut code = String::new();
    for line in text.lines() {
        let line = line.trim_start();
        if line.starts_with("//") {
            continue;
        }

        let mut quoted = false;
        let mut previous = ' ';
        for (index, c) in line.char_indices() {
            if !quoted && line[index..].starts_with("//") {
                break;
            }
            match c {
                '"' if previous != '\\' && previous != '\'' => quoted = !quoted,
                _ if !quoted => code.push(c),
                _ => {}
            }
            previous = c;
        }
        code.push('\n');
    }
    code
}

#[test]
fn inline_tests_are_cut_off() {
    let file = "//! A.\nfn a() {}\n\n#[cfg(test)]\nmod tests {\n    fn b() {}\n}\n";
    assert_eq!(without_tests(file).lines().count(), 3);
    let file = "//! A.\n\n#[cfg(test)]\nmod tests;\nfn a() {}\n";
    assert_eq!(without_tests(file), file);
}
