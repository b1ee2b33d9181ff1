//! Implements the Bloom filter with which a search skips a chunk (64 changes) of the history.

/// The size of the filter, in 64-bit words.
const WORDS: usize = 32;
const BITS: u64 = WORDS as u64 * 64;

/// The hash of a path.
#[derive(Clone, Copy, Debug)]
pub(super) struct PathHash(pub(super) u64);

/// A Bloom filter over changed paths and all their ancestors, so that a search for a subtree skips
/// chunks without changes there. For a chunk of 64 changes with as many parents, one in seventy
/// answers is a false positive.
#[derive(Debug, Default)]
pub(super) struct PathFilter([u64; WORDS]);

impl PathFilter {
    /// Adds a changed path or an ancestor of one.
    pub(super) fn add(&mut self, path: PathHash) {
        for bit in bits(path) {
            self.0[(bit / 64) as usize] |= 1 << (bit % 64);
        }
    }

    /// Whether there may be a change at this path or below; `false` is certain.
    pub(super) fn may_contain(&self, path: PathHash) -> bool {
        bits(path).into_iter().all(|bit| self.0[(bit / 64) as usize] & (1 << (bit % 64)) != 0)
    }
}

/// The two bits of a path: one from each half of its hash.
const fn bits(path: PathHash) -> [u64; 2] {
    [path.0 % BITS, (path.0 >> 32) % BITS]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Any mixing function is good enough here.
    fn hashed(number: u64) -> PathHash {
        PathHash(
            (number + 1)
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                .rotate_left(29)
                .wrapping_mul(0xbf58_476d_1ce4_e5b9),
        )
    }

    #[test]
    fn filter_has_no_false_negatives_and_few_false_positives() {
        let mut filter = PathFilter::default();
        assert!(!filter.may_contain(hashed(1)));
        for number in 0..128 {
            filter.add(hashed(number));
        }
        assert!((0..128).all(|number| filter.may_contain(hashed(number))));
        let wrong = (128..10_128).filter(|&number| filter.may_contain(hashed(number))).count();
        assert!(wrong < 300, "{wrong} of 10000");
    }
}
