//! Identifiers. A process incarnation ([`BootId`]) is distinct from its durable state ([`StoreId`]).

use core::fmt;
use core::hash::Hasher;

use crate::Fingerprint;
use crate::text::{self, pad};

macro_rules! identity {
    ($(#[$doc:meta])* $name:ident($int:ty), radix $radix:tt) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name($int);

        impl $name {
            /// Creates an ID from its numeric value.
            pub const fn new(id: $int) -> Self {
                Self(id)
            }

            /// Returns the numeric value.
            pub const fn get(self) -> $int {
                self.0
            }
        }

        impl From<$int> for $name {
            fn from(id: $int) -> Self {
                Self(id)
            }
        }

        #[doc = concat!("Formats in base ", $radix, ". Width, fill and flags work as for integers.")]
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                if $radix == 16 { text::hex(f, &self.0.to_be_bytes()) } else { fmt::Display::fmt(&self.0, f) }
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                pad(f, format_args!("{}({self})", stringify!($name)))
            }
        }

        crate::numeric_id!($name($int), radix $radix, label "");
    };
}

identity! {
    /// The operator-assigned ID of a cluster member. It stays the same across restarts and machines.
    ///
    /// ```
    /// use quorate_core::NodeId;
    ///
    /// let node = NodeId::new(3);
    /// assert_eq!(node.get(), 3);
    /// assert_eq!(node.to_string(), "3");
    /// ```
    NodeId(u64), radix 10
}
identity! {
    /// The operator-assigned ID of a cluster. The network handshake rejects peers with a different ID.
    ///
    /// Give each deployment, such as staging and production, its own ID. Prefer `ClusterId::from_name`, which
    /// also ties stored data to its cluster.
    ///
    /// ```
    /// use quorate_core::ClusterId;
    ///
    /// let (staging, production) = (ClusterId::new(0x51), ClusterId::new(0xc1));
    /// assert_ne!(staging, production);
    /// assert_eq!(production.to_string(), "00000000000000c1");
    /// ```
    ClusterId(u64), radix 16
}
identity! {
    /// A process incarnation ID, new at each start. It fences stale connections, calls and completions.
    ///
    /// Generate it with the operating system's RNG. To identify a node's durable state, use [`StoreId`].
    ///
    /// ```
    /// use quorate_core::BootId;
    ///
    /// // A write that completes after a restart carries the previous incarnation.
    /// let (previous, current) = (BootId::new(0x9f3a), BootId::new(0x41c7));
    /// let mut completions = vec![(previous, "write 8"), (current, "write 1")];
    /// completions.retain(|(boot, _)| *boot == current);
    /// assert_eq!(completions, [(current, "write 1")]);
    /// ```
    #[doc(alias("incarnation"))]
    BootId(u64), radix 16
}
identity! {
    /// The ID of a node's durable state. It is generated at random with that state and lasts until it is
    /// wiped.
    ///
    /// Votes, replica acknowledgements and logical-clock actors are bound to it. A restarted node is
    /// therefore the same voter, and a node with a wiped disk is not.
    ///
    /// ```
    /// use quorate_core::StoreId;
    ///
    /// let created = StoreId::new(0x5eed); // Use 128 random bits in production.
    /// let on_disk = created.get().to_le_bytes();
    ///
    /// // A restart reads the ID back with the rest of the state.
    /// assert_eq!(StoreId::new(u128::from_le_bytes(on_disk)), created);
    /// ```
    #[doc(alias("disk id", "storage id"))]
    StoreId(u128), radix 16
}

impl NodeId {
    /// Derives an ID from a name that no other node has, such as the host name. Case and surrounding white
    /// space do not matter.
    ///
    /// The ID has 48 bits, and is the same in every release. Two of 1,000 names collide with a chance of 2 in
    /// a billion.
    ///
    /// ```
    /// use quorate_core::NodeId;
    ///
    /// assert_eq!(NodeId::from_name("db-0"), NodeId::from_name("DB-0\n"));
    /// assert_eq!(NodeId::from_name("db-0").get(), 41_448_534_490_885);
    /// ```
    #[doc(alias("hostname"))]
    pub fn from_name(name: &str) -> Self {
        let mut hash = Fingerprint::default();
        name.trim().bytes().for_each(|byte| hash.write_u8(byte.to_ascii_lowercase()));
        Self(hash.finish() >> 16)
    }
}
