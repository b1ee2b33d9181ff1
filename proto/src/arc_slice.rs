//! Defines a thin reference-counted slice.

use std::borrow::Borrow;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use triomphe::ThinArc;

/// An immutable slice with shared ownership. A clone copies no elements. It is one pointer wide,
/// while an `Arc` of a slice takes two: a tree holds millions.
pub struct ArcSlice<T>(ThinArc<(), T>);

impl<T> ArcSlice<T> {
    /// Whether both refer to the same slice in memory.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.as_ptr(), other.as_ptr())
    }

    /// Returns the number of references.
    pub fn strong_count(&self) -> usize {
        ThinArc::strong_count(&self.0)
    }
}

impl<T> Clone for ArcSlice<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Deref for ArcSlice<T> {
    type Target = [T];
    fn deref(&self) -> &[T] {
        &self.0.slice
    }
}

impl<T> AsRef<[T]> for ArcSlice<T> {
    fn as_ref(&self) -> &[T] {
        self
    }
}

impl<T> Borrow<[T]> for ArcSlice<T> {
    fn borrow(&self) -> &[T] {
        self
    }
}

impl<T: PartialEq> PartialEq for ArcSlice<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Eq> Eq for ArcSlice<T> {}

/// Hashes like the slice, so that a map can be searched by a borrowed slice.
impl<T: Hash> Hash for ArcSlice<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl<T: fmt::Debug> fmt::Debug for ArcSlice<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl<T: Copy> From<&[T]> for ArcSlice<T> {
    fn from(slice: &[T]) -> Self {
        Self(ThinArc::from_header_and_slice((), slice))
    }
}

impl<T> From<Vec<T>> for ArcSlice<T> {
    fn from(list: Vec<T>) -> Self {
        Self(ThinArc::from_header_and_iter((), list.into_iter()))
    }
}

impl<T, const N: usize> From<[T; N]> for ArcSlice<T> {
    fn from(list: [T; N]) -> Self {
        Self(ThinArc::from_header_and_iter((), list.into_iter()))
    }
}

impl<T> FromIterator<T> for ArcSlice<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        items.into_iter().collect::<Vec<T>>().into()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn option_is_one_pointer_wide() {
        assert_eq!(size_of::<Option<ArcSlice<u8>>>(), size_of::<usize>());
    }

    #[test]
    fn maps_can_be_searched_by_a_borrowed_slice() {
        let lists = HashSet::from([ArcSlice::from([1, 2, 3])]);
        assert!(lists.contains([1, 2, 3].as_slice()));
        assert!(!lists.contains([1, 2].as_slice()));
    }

    #[test]
    fn clones_share_the_slice() {
        let one = ArcSlice::from(b"abc".as_slice());
        let same = one.clone();
        let alike = ArcSlice::from(vec![b'a', b'b', b'c']);
        assert!(one.ptr_eq(&same) && !one.ptr_eq(&alike) && one == alike);
        assert_eq!((one.strong_count(), alike.strong_count(), &*alike), (2, 1, b"abc".as_slice()));
        assert!(ArcSlice::<u8>::from([]).is_empty());
    }
}
