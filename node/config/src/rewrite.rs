//! Changes values in a configuration file, preserving the operator's comments and line order.
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;

use super::error::{ConfigError, SettingLocation, read_error};
use super::java_flags::JavaFlags;
use super::{HostEnvironment, keys, properties};

/// Returns the text of a configuration file with changed values. `change` receives each key,
/// without the prefix `zookeeper.`, and its value. It returns the new value, or `None` to remove
/// the line.
///
/// # Errors
/// The file cannot be read or parsed.
pub fn with_values(
    file: &Path,
    host: &dyn HostEnvironment,
    mut change: impl FnMut(&str, &str) -> Option<String>,
) -> Result<String, ConfigError> {
    let text =
        host.read(file).map_err(|error| read_error(file, &error))?.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines: Vec<Option<String>> = text.lines().map(|line| Some(line.to_owned())).collect();

    for property in properties::parse(&text, file)? {
        let value = change(keys::unprefixed(&property.key), &property.value);
        let SettingLocation::Line(_, number) = property.location else { continue };
        if value.as_ref() == Some(&property.value) {
            continue;
        }

        // Remove the property's line and its continuation lines, then write the new value.
        let is_continued =
            |line: String| line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1;
        let mut rest = lines[number - 1..].iter_mut();
        while rest.next().and_then(Option::take).is_some_and(is_continued) {}
        lines[number - 1] = value.map(|value| format!("{}={}", property.key, value.replace('\\', "\\\\")));
    }

    Ok(lines.into_iter().flatten().map(|line| line + "\n").collect())
}

/// The Java flags that belong to a `zoo.cfg`, as names and values.
///
/// # Errors
/// A script beside the file cannot be read.
pub fn java_flags(file: &Path, host: &dyn HostEnvironment) -> Result<Vec<(String, String)>, ConfigError> {
    Ok(JavaFlags::read(file, host)?.properties.into_iter().map(|flag| (flag.key, flag.value)).collect())
}

/// Replaces the content of a file that this user may write, preserving symlinks, owner and
/// permissions. The change is durable on return.
///
/// # Errors
/// The file cannot be written.
pub fn replace_file(file: &Path, text: &str) -> io::Result<()> {
    let file = fs::canonicalize(file)?;
    let mut old = File::options().write(true).open(&file)?;
    let before = old.metadata()?;

    let staging_file = file.with_added_extension(format!("{}.new", std::process::id()));
    let replace = || {
        let mut new = File::options().write(true).create_new(true).mode(0o600).open(&staging_file)?;
        new.write_all(text.as_bytes())?;
        fchown(&new, Some(before.uid()), Some(before.gid()))?;
        new.set_permissions(before.permissions())?;
        runtime::durable::rename(&staging_file, &file)
    };
    let Err(error) = replace() else { return Ok(()) };
    let _ = fs::remove_file(&staging_file);

    // Fall back to writing in place if the file cannot be replaced: it is a mount point, or the
    // file or its directory belongs to another user.
    let is_irreplaceable = matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ResourceBusy | io::ErrorKind::ReadOnlyFilesystem
    );
    if !is_irreplaceable {
        return Err(error);
    }

    old.write_all(text.as_bytes())?;
    old.set_len(text.len() as u64)?;
    old.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;
    use crate::LocalHost;

    #[test]
    fn only_changed_lines_are_written_again() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("zoo.cfg");
        let text = "# a=1\n\nkept : 1\na = one\\\n  two\nzookeeper.b 2\nlast=\\\\";
        for variant in [text.to_owned(), text.replace('\n', "\r\n"), format!("\u{feff}{text}\n")] {
            fs::write(&file, variant).unwrap();
            let change = |key: &str, value: &str| match key {
                "a" => None,
                "b" => Some(r"c:\d".to_owned()),
                _ => Some(value.to_owned()),
            };
            let changed = with_values(&file, &LocalHost, change).unwrap();
            assert_eq!(changed, "# a=1\n\nkept : 1\nzookeeper.b=c:\\\\d\nlast=\\\\\n");
        }
    }

    #[test]
    fn replaced_file_keeps_its_link_and_its_permissions() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        let link = directory.path().join("link");
        fs::write(&file, "a long text").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        symlink(&file, &link).unwrap();

        replace_file(&link, "short").unwrap();

        assert!(link.is_symlink());
        assert_eq!(fs::read_to_string(&file).unwrap(), "short");
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o640);
    }
}
