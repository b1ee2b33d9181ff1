//! Checks how much memory a decoder allocates.

use allocation_counter::measure;

/// Bytes that a decoder may allocate for each byte of its input. The smallest list element takes
/// four bytes on the wire and about seventy in memory, and lists grow by doubling.
const BYTES_PER_INPUT_BYTE: usize = 64;

/// Bytes that it may allocate in addition.
const EXTRA_BYTES: usize = 16 << 10;

/// Runs a decoder and asserts that its memory use is proportional to the size of its input.
///
/// # Panics
/// If the decoder allocates more at any time, or panics itself.
pub(crate) fn assert_memory_limit(input: usize, decode: impl FnOnce()) {
    let limit = BYTES_PER_INPUT_BYTE * input + EXTRA_BYTES;
    let allocated = measure(decode).bytes_max;
    assert!(
        allocated <= limit as u64,
        "the decoder allocated {allocated} bytes for an input of {input} bytes; the limit is {limit}"
    );
}
