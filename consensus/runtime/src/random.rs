//! Provides random numbers and hash seeds, both derived from the seed in a simulation.

use std::hash::BuildHasher;

use foldhash::fast::SeedableRandomState;

/// Hasher state of tables whose keys clients choose. It is seeded at random against collision
/// attacks.
#[derive(Clone, Debug)]
pub struct Hashing(SeedableRandomState);

impl Default for Hashing {
    fn default() -> Self {
        #[cfg(any(test, feature = "simulation"))]
        if super::sim_process::is_simulation() {
            return Self(SeedableRandomState::fixed());
        }
        Self(SeedableRandomState::random())
    }
}

impl BuildHasher for Hashing {
    type Hasher = <SeedableRandomState as BuildHasher>::Hasher;

    #[inline]
    fn build_hasher(&self) -> Self::Hasher {
        self.0.build_hasher()
    }
}

/// Returns random bytes that cannot be predicted.
pub fn secret<const N: usize>() -> [u8; N] {
    #[cfg(any(test, feature = "simulation"))]
    if let Some(process) = super::sim_process::current() {
        return std::array::from_fn(|_| process.rng.next_u64().to_be_bytes()[0]);
    }
    rand::random()
}

/// Returns a random number in the range `0.0..1.0`.
pub fn fraction() -> f64 {
    f64::from(u32::from_be_bytes(secret())) / (f64::from(u32::MAX) + 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_member_of_a_build_with_the_simulation_cannot_be_predicted() {
        assert_ne!(secret::<16>(), secret::<16>());
        let hashing = std::thread::spawn(Hashing::default).join().unwrap();
        assert_ne!(hashing.hash_one(1), SeedableRandomState::fixed().hash_one(1));
    }
}
