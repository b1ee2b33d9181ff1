//! Exits the process without running the exit handlers of its libraries.

/// Exits immediately. A normal exit runs C++ destructors, and RocksDB's wait for its threads, which
/// may be blocked on a hung disk.
#[expect(unsafe_code, reason = "the standard library has no exit without handlers")]
pub fn exit_at_once(code: u8) -> ! {
    // SAFETY: `_exit` takes a number, touches no memory of the process and does not return.
    unsafe { libc::_exit(code.into()) }
}
