//! Computes the password that ZooKeeper gives to a session.

use crate::SessionId;
use crate::jute::connect::PASSWORD_BYTES;

/// ZooKeeper seeds Java's random numbers with the session id and this constant.
const SECRET: u64 = 0xb341_5c00;

/// The constants of Java's linear congruential generator.
const MULTIPLIER: u64 = 0x5_deec_e66d;
const INCREMENT: u64 = 11;

/// The password of a session. Anyone who knows the session id can compute it.
pub fn zookeeper_password(session: SessionId) -> [u8; PASSWORD_BYTES] {
    let mut state = session.to_wire().cast_unsigned() ^ SECRET ^ MULTIPLIER;
    std::array::from_fn(|index| {
        if index % 4 == 0 {
            state = state.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT);
        }
        // Each step gives bits 16 to 47, on which higher bits have no effect.
        state.to_le_bytes()[2 + index % 4]
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_that_of_zookeeper() {
        let password = zookeeper_password(SessionId::from_wire(0x0100_0039_f26e_0000));
        assert_eq!(u128::from_be_bytes(password), 0x5042_9539_9d4d_76ec_aee5_d652_ae67_e48d);
    }
}
