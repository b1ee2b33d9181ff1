//! Builds the programs and libraries that tests need, once for all test processes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Runs the commands that build `output`, unless the same commands have already built it from the
/// same content of `sources`. Other processes that need `output` wait meanwhile.
///
/// # Errors
/// If a command fails, or a file is not accessible.
pub fn build_once(output: &Path, sources: &[PathBuf], commands: &mut [&mut Command]) -> Result<()> {
    let mut inputs = format!("{commands:?}").into_bytes();
    for source in sources {
        inputs.extend(std::fs::read(source).with_context(|| format!("read {}", source.display()))?);
    }

    let lock = File::create(output.with_added_extension("lock")).context("create the lock file")?;
    lock.lock().context("wait for the lock file")?;

    let stamp = output.with_added_extension("stamp");
    if output.exists() && std::fs::read(&stamp).is_ok_and(|built_from| built_from == inputs) {
        return Ok(());
    }

    // A build that fails may have overwritten a part of the previous output.
    std::fs::write(&stamp, "").context("clear the stamp")?;
    for command in commands {
        let status = command.status().with_context(|| format!("run {command:?}"))?;
        ensure!(status.success(), "{command:?}: {status}");
    }

    std::fs::write(&stamp, inputs).context("write the stamp")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_content_is_built_once_and_a_failed_build_is_repeated() {
        let directory = tempfile::tempdir().unwrap();
        let output = directory.path().join("output");
        let sources = [directory.path().join("source")];
        let build = || {
            let mut append = Command::new("sh");
            append.args(["-c", "cat source >> output && ! grep -q ! source"]).current_dir(directory.path());
            build_once(&output, &sources, &mut [&mut append])
        };

        for content in ["a", "b", "!", "b"] {
            std::fs::write(&sources[0], content).unwrap();
            std::thread::scope(|scope| {
                for _ in 0..3 {
                    scope.spawn(|| assert_eq!(build().is_ok(), content != "!"));
                }
            });
        }

        assert_eq!(std::fs::read_to_string(output).unwrap(), "ab!!!b");
    }
}
