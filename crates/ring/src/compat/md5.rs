//! MD5 (RFC 1321), for ketama compatibility only. It provides no security.

use ::md5::{Digest, Md5};

/// The digest as four little-endian words, which is how ketama reads it.
pub(super) fn md5(message: &[u8]) -> [u32; 4] {
    let digest = u128::from_le_bytes(Md5::digest(message).into());
    [0, 32, 64, 96].map(|shift| (digest >> shift) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test suite of RFC 1321, appendix A.5: empty, single-block and multi-block messages.
    #[test]
    fn digests_are_those_of_the_rfc() {
        let hex = |message: &[u8]| -> String {
            md5(message)
                .iter()
                .flat_map(|word| word.to_le_bytes())
                .map(|byte| format!("{byte:02x}"))
                .collect()
        };
        assert_eq!(hex(b""), "d41d8cd98f00b204e9800998ecf8427e");
        assert_eq!(hex(b"abc"), "900150983cd24fb0d6963f7d28e17f72");
        assert_eq!(
            hex(b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"),
            "d174ab98d277d9f5a5611c2c9f419d9f"
        );
        assert_eq!(
            hex(b"12345678901234567890123456789012345678901234567890123456789012345678901234567890"),
            "57edf4a22be3c955ac49da2e2107b67a"
        );
    }
}
