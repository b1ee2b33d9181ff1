//! Restricts host name resolution to the sources that work in a static binary.

/// Resolves names only through `/etc/hosts` and DNS. Call this before other threads start.
///
/// The other sources in `nsswitch.conf` are shared libraries on the host. They need the host's
/// version of glibc, and may crash a binary that is linked with a different one.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "this function of glibc has no safe interface")]
pub fn use_builtin_sources() {
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const libc::c_char, sources: *const libc::c_char)
        -> libc::c_int;
    }

    // SAFETY: both arguments are constant strings, and the declaration is that of `nss.h`.
    let is_set = unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) } == 0;
    debug_assert!(is_set, "glibc knows no database of hosts");
}
