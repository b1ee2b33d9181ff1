//! Spills the data of a subtree's znodes to a temporary file, to keep memory use low.
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;

use crate::cli::output::print_note;
use crate::cli::scratch::scratch_file;

/// How much data is buffered in memory. A smaller subtree needs no file.
const BUFFER_BYTES: usize = 4 << 20;

/// The location of one value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Value {
    offset: u64,
    /// `None` for null, which differs from empty data.
    length: Option<u32>,
}

impl Value {
    /// The length of the data in bytes.
    pub(super) fn len(self) -> usize {
        self.length.unwrap_or(0) as usize
    }
}

/// All values, concatenated: the older ones in the file, and the newest in the buffer.
#[derive(Debug, Default)]
pub(super) struct Values {
    /// `None` until the buffer first overflows. An error means that no file could be created.
    file: Option<io::Result<File>>,
    file_bytes: u64,
    buffer: Vec<u8>,
}

impl Values {
    /// Stores a value. Without a usable file, as in a read-only container, it stays in memory.
    pub(super) fn push(&mut self, data: Option<&[u8]>) -> Value {
        let before = self.buffer.len();
        let value =
            Value { offset: self.file_bytes + before as u64, length: data.map(|bytes| bytes.len() as u32) };
        self.buffer.extend_from_slice(data.unwrap_or_default());

        // Flush when the buffer crosses the limit. After a failure it stays above the limit, so
        // there is no second attempt.
        if (before..self.buffer.len()).contains(&BUFFER_BYTES)
            && let Err(error) = self.flush()
        {
            print_note(format_args!(
                "the data stays in memory, because no temporary file takes it ({error}): set TMPDIR"
            ));
        }
        value
    }

    /// Reads a value back.
    pub(super) fn get(&self, value: Value) -> io::Result<Option<Vec<u8>>> {
        let mut data = vec![0; value.len()];
        match &self.file {
            Some(Ok(file)) if value.offset < self.file_bytes => {
                file.read_exact_at(&mut data, value.offset)?;
            }
            _ => {
                data.copy_from_slice(
                    &self.buffer[(value.offset - self.file_bytes) as usize..][..value.len()],
                );
            }
        }
        Ok(value.length.map(|_| data))
    }

    fn flush(&mut self) -> io::Result<()> {
        let file = self.file.get_or_insert_with(scratch_file).as_mut().map_err(|error| error.kind())?;
        file.write_all(&self.buffer)?;
        self.file_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_return_with_and_without_a_file() {
        let all = Vec::from_iter((0..30).map(|n| (n % 7 > 0).then(|| vec![n as u8; (n % 3) << 19])));
        for file in [None, Some(Err(io::ErrorKind::ReadOnlyFilesystem.into())), Some(File::open("/dev/null"))]
        {
            let has_file = file.is_none();
            let mut values = Values { file, ..Values::default() };
            let places = Vec::from_iter(all.iter().map(|data| values.push(data.as_deref())));

            assert!(places.into_iter().map(|place| values.get(place).unwrap()).eq(all.clone()));
            assert_eq!(values.buffer.len() <= BUFFER_BYTES, has_file);
        }
    }
}
