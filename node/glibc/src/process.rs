//! Ends the process without the exit handlers of its libraries.

/// Ends the process now. An ordinary exit runs the destructors of C++, and those of RocksDB wait
/// for its threads, which may wait for a disk that hangs.
#[expect(unsafe_code, reason = "the standard library has no exit without handlers")]
pub fn exit_at_once(code: u8) -> ! {
    // SAFETY: `_exit` takes a number, touches no memory of the process and does not return.
    unsafe { libc::_exit(code.into()) }
}
