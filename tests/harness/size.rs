//! Chooses between the small and the full size of a test.

/// Returns the smallest size that can break a promise. With `CORRAL_FULL_SIZE`, which the longer
/// runs such as `make test-integration` set, it returns the size that the promise has in
/// production.
pub fn size<T>(small: T, full: T) -> T {
    if std::env::var_os("CORRAL_FULL_SIZE").is_some() { full } else { small }
}
