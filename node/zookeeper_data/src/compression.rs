//! Decompresses a snapshot, detecting gzip or Snappy from its first bytes.
use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::bufread::GzDecoder;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const SNAPPY_MAGIC: [u8; 4] = *b"\x82SNA";
const SNAPPY_HEADER_BYTES: usize = 16;

/// Largest block, before and after decompression. ZooKeeper writes 32 KiB.
const SNAPPY_BLOCK_BYTES_MAX: usize = 1 << 20;

/// Returns a reader of the file's uncompressed bytes.
pub(crate) fn decompress<'a>(file: impl Read + 'a) -> io::Result<impl Read + 'a> {
    let mut file = BufReader::new(file);
    let plain: Box<dyn Read> = match file.fill_buf()? {
        first if first.starts_with(&GZIP_MAGIC) => Box::new(GzDecoder::new(file)),
        first if first.starts_with(&SNAPPY_MAGIC) => Box::new(JavaSnappy { file, block: Cursor::default() }),
        _ => Box::new(file),
    };
    Ok(BufReader::with_capacity(64 << 10, plain))
}

/// Reads snappy-java's framing, which differs from the official Snappy framing format. It consists
/// of headers and length-prefixed blocks.
struct JavaSnappy<R> {
    file: R,
    block: Cursor<Vec<u8>>,
}

impl<R: BufRead> JavaSnappy<R> {
    fn read_header_or_block(&mut self) -> io::Result<()> {
        let bounded = |bytes: usize| match bytes {
            ..=SNAPPY_BLOCK_BYTES_MAX => Ok(bytes),
            _ => Err(io::Error::other("a compressed block is too long")),
        };

        let mut first = [0; 4];
        self.file.read_exact(&mut first)?;
        if first == SNAPPY_MAGIC {
            return self.file.read_exact(&mut [0; SNAPPY_HEADER_BYTES - SNAPPY_MAGIC.len()]);
        }

        let mut compressed = vec![0; bounded(u32::from_be_bytes(first) as usize)?];
        self.file.read_exact(&mut compressed)?;
        bounded(snap::raw::decompress_len(&compressed)?)?;
        self.block = Cursor::new(snap::raw::Decoder::new().decompress_vec(&compressed)?);
        Ok(())
    }
}

impl<R: BufRead> Read for JavaSnappy<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.block.fill_buf()?.is_empty() && !self.file.fill_buf()?.is_empty() {
            self.read_header_or_block()?;
        }
        self.block.read(out)
    }
}
