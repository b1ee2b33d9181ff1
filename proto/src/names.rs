//! Holds the names of a znode's children as they are sent to clients.

use bytes::{BufMut, Bytes, BytesMut};

/// Bytes of the length before each name.
const LENGTH_BYTES: usize = 4;

/// A list of names, encoded. It consists of parts, which several lists can share.
#[derive(Clone, Debug, Default)]
pub struct Names {
    count: usize,
    parts: Box<[Bytes]>,
}

impl Names {
    /// The number of names.
    pub const fn count(&self) -> usize {
        self.count
    }

    /// Bytes of the encoding, without the count.
    pub fn encoded_bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }

    /// Bytes of the names themselves.
    pub fn text_bytes(&self) -> usize {
        self.encoded_bytes() - self.count * LENGTH_BYTES
    }

    /// Joins lists, without copying their names.
    pub fn concat<'a>(lists: impl Iterator<Item = &'a Self> + Clone) -> Self {
        let count = lists.clone().map(Self::count).sum();
        Self { count, parts: lists.flat_map(|list| &list.parts).cloned().collect() }
    }

    /// Decodes the names.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().flat_map(|part| {
            let mut rest = &part[..];
            std::iter::from_fn(move || {
                let (length, after) = rest.split_first_chunk::<LENGTH_BYTES>()?;
                let name;
                (name, rest) = after.split_at(u32::from_be_bytes(*length) as usize);
                str::from_utf8(name).ok()
            })
        })
    }

    /// The encoding, without the count.
    pub(crate) fn parts(&self) -> &[Bytes] {
        &self.parts
    }
}

/// Lists are equal if their names are, however they are divided into parts.
impl PartialEq for Names {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<'a> FromIterator<&'a str> for Names {
    fn from_iter<I: IntoIterator<Item = &'a str>>(names: I) -> Self {
        // Two passes, so that the part takes no more memory than it needs.
        let names: Vec<&str> = names.into_iter().collect();
        let mut part = BytesMut::with_capacity(names.iter().map(|name| LENGTH_BYTES + name.len()).sum());
        for name in &names {
            part.put_u32(u32::try_from(name.len()).unwrap_or(u32::MAX));
            part.put_slice(name.as_bytes());
        }
        Self { count: names.len(), parts: Box::new([part.freeze()]) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_form_one_list() {
        let parts = [Names::from_iter(["a", "åb"]), Names::from_iter([]), Names::from_iter(["c"])];
        let names = Names::concat(parts.iter());
        assert_eq!(names, Names::from_iter(["a", "åb", "c"]));
        assert_eq!((names.count(), names.text_bytes(), names.encoded_bytes()), (3, 5, 17));
    }
}
