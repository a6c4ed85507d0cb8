//! Cluster IDs that are derived from names.

use crate::ClusterId;
#[cfg(feature = "alloc")]
use crate::InvalidConfig;

impl ClusterId {
    /// The ID of the cluster with this name. Give each deployment its own, such as `orders-prod` and
    /// `orders-staging`.
    ///
    /// Each handshake compares it. Unlike a numeric ID, it is also stored with a node's data, which then does
    /// not start under another. Case, and white space or quotes around the name, are ignored.
    ///
    /// The ID is `6e616d` and 40 bits of the name's FNV-1a hash, so logs show it in place of the name.
    ///
    /// ```
    /// use quorate_core::ClusterId;
    ///
    /// let production = ClusterId::from_name("orders-prod")?;
    /// assert_ne!(production, ClusterId::from_name("orders-staging")?);
    /// assert_eq!(production, ClusterId::from_name("\u{feff}\"Orders-Prod\"\r\n")?);
    /// assert_eq!(production.to_string(), "6e616d373aac89ab");
    /// assert!(ClusterId::from_name("").is_err() && ClusterId::from_name("orders-$STAGE").is_err());
    /// # Ok::<(), quorate_core::InvalidConfig>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Unless the name has 1 to 253 ASCII letters, digits and `-_./:`.
    #[cfg(feature = "alloc")]
    #[cfg_attr(docsrs, doc(cfg(feature = "alloc")))]
    #[doc(alias("cluster name", "cluster token"))]
    pub fn from_name(name: impl AsRef<str>) -> Result<Self, InvalidConfig> {
        let name = name.as_ref().trim_matches(|it: char| it.is_whitespace() || "\"'\u{feff}".contains(it));
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte);
        let is_valid = (1..=253).contains(&name.len()) && name.bytes().all(is_allowed);
        InvalidConfig::require(is_valid, "cluster name", name, "1 to 253 ASCII letters, digits and -_./:")?;
        let step =
            |hash: u64, byte: u8| (hash ^ u64::from(byte.to_ascii_lowercase())).wrapping_mul(0x100_0000_01b3);
        let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325, step);
        Ok(Self::new(NAMED << HASH_BITS | (hash ^ hash >> HASH_BITS) & ((1 << HASH_BITS) - 1)))
    }

    /// Whether the ID is that of a name.
    pub const fn is_named(self) -> bool {
        self.get() >> HASH_BITS == NAMED
    }
}

const NAMED: u64 = 0x6e_616d;
const HASH_BITS: u32 = 40;
