//! Keyspaces and their consistency modes.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use quorate_storage::MergeFn;

/// The consistency mode of a keyspace, which cannot change.
///
/// Modes do not mix, because a plain write could bypass a compare-and-set. Records and requests carry their
/// mode, and replicas reject a mismatch.
#[doc(alias("consistency mode", "consistency model"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
pub enum Manner {
    /// Concurrent writes are kept as siblings until a client that has read them writes again. An acknowledged
    /// write survives as long as one replica that holds it does; at level `ONE` there may be only one.
    Causal,
    /// Last-writer-wins by hybrid logical clock. Records are small, and one of two concurrent writes is lost.
    ///
    /// Of two writes whose levels overlap, such as two at `QUORUM`, the one that begins after the other was
    /// acknowledged wins or fails, whatever the clocks say. The clocks order all other writes, including
    /// sloppy ones. A node refuses writes while its clock seems wrong by more than
    /// [`Config::drift_max`](crate::Config::drift_max).
    ///
    /// A write takes one round trip, and a second one if replicas hold a later timestamp. So a write in
    /// flight can appear twice: a client reads it, overwrites it, and sees it again. If that matters, use a
    /// [`Register`](Self::Register) or a session. A session's write always takes two round trips, because it
    /// asks for the timestamps first.
    LastWriter,
    /// A linearizable register, read and written without consensus (Attiya, Bar-Noy, Dolev 1995).
    Register,
    /// A linearizable register with compare-and-set (Rystsov 2018, "CASPaxos").
    Consensus,
}

impl Manner {
    pub(crate) const fn to_u8(self) -> u8 {
        match self {
            Self::Causal => 1,
            Self::LastWriter => 2,
            Self::Register => 3,
            Self::Consensus => 4,
        }
    }

    pub(crate) const fn from_u8(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Causal,
            2 => Self::LastWriter,
            3 => Self::Register,
            4 => Self::Consensus,
            _ => return None,
        })
    }
}

impl fmt::Display for Manner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Causal => "causal",
            Self::LastWriter => "last-writer",
            Self::Register => "register",
            Self::Consensus => "consensus",
        })
    }
}

/// What a typed merge function returns for values that it cannot merge. Its address identifies it. A panic
/// would do too, but may abort the process.
static UNMERGED: [u8; 8] = *b"unmerged";

#[cfg(feature = "typed")]
pub(crate) fn unmerged() -> Bytes {
    Bytes::from_static(&UNMERGED)
}

/// Merges two values; `None` if the function panics or declines.
pub(crate) fn try_merge(merge: MergeFn, first: &[u8], second: &[u8]) -> Option<Bytes> {
    // The function gets only shared slices, so a panic leaves no partial update.
    let result = catch_unwind(AssertUnwindSafe(|| merge(first, second))).ok()?;
    (result.as_ptr() != UNMERGED.as_ptr()).then_some(result)
}

/// What a keyspace holds: values in a consistency mode, values with a merge function, or a data type.
#[derive(Clone, Copy, Debug)]
pub struct Keyspace(pub(crate) Definition);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Definition {
    Plain(Manner),
    /// Causal, with the application's merge function over bytes.
    Merged(MergeFn),
    /// Causal, with a merge function that reads typed values.
    #[cfg(feature = "typed")]
    MergedTyped(MergeFn),
    Crdt(DataType),
}

impl Keyspace {
    /// A causal keyspace whose reads return siblings.
    pub const CAUSAL: Self = Self(Definition::Plain(Manner::Causal));
    /// A last-writer-wins keyspace.
    pub const LAST_WRITER: Self = Self(Definition::Plain(Manner::LastWriter));
    /// A linearizable register.
    pub const REGISTER: Self = Self(Definition::Plain(Manner::Register));
    /// A linearizable register with compare-and-set.
    pub const CONSENSUS: Self = Self(Definition::Plain(Manner::Consensus));

    /// A keyspace in which each key holds an observed-remove [set](crate::crdt).
    #[doc(alias("CRDT", "OR-set", "ORSWOT"))]
    pub const SET: Self = Self(Definition::Crdt(DataType::Set));
    /// A keyspace in which each key holds an observed-remove [map](crate::crdt).
    #[doc(alias = "OR-map")]
    pub const MAP: Self = Self(Definition::Crdt(DataType::Map));
    /// A keyspace in which each key holds a [counter](crate::crdt).
    pub const COUNTER: Self = Self(Definition::Crdt(DataType::Counter));

    /// A causal keyspace whose siblings are combined by `merge`. For serde values, use `merged_as`.
    pub const fn merged(merge: MergeFn) -> Self {
        Self(Definition::Merged(merge))
    }

    /// The consistency mode. Sets, maps and counters are causal.
    pub const fn manner(&self) -> Manner {
        self.kind().manner()
    }

    /// The function that merges siblings into one value. Without one, readers get all siblings.
    pub(crate) const fn merge(&self) -> Option<MergeFn> {
        match self.0 {
            Definition::Merged(merge) => Some(merge),
            #[cfg(feature = "typed")]
            Definition::MergedTyped(merge) => Some(merge),
            Definition::Plain(_) | Definition::Crdt(_) => None,
        }
    }

    pub(crate) const fn data_type(&self) -> Option<DataType> {
        if let Definition::Crdt(data_type) = self.0 { Some(data_type) } else { None }
    }

    pub(crate) const fn kind(&self) -> Kind {
        match self.0 {
            Definition::Plain(manner) => Kind::Plain(manner),
            Definition::Merged(_) => Kind::Plain(Manner::Causal),
            #[cfg(feature = "typed")]
            Definition::MergedTyped(_) => Kind::Plain(Manner::Causal),
            Definition::Crdt(data_type) => Kind::Crdt(data_type),
        }
    }
}

/// What the keys of a keyspace hold, if the replicas know how to change it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DataType {
    Set,
    Map,
    Counter,
}

impl DataType {
    pub(crate) const ALL: [Self; 3] = [Self::Set, Self::Map, Self::Counter];

    /// Continues the numbers of the consistency modes.
    pub(crate) const fn to_u8(self) -> u8 {
        match self {
            Self::Set => 5,
            Self::Map => 6,
            Self::Counter => 7,
        }
    }

    pub(crate) fn from_u8(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|data_type| data_type.to_u8() == byte)
    }
}

/// What all users of a keyspace must agree on: its consistency mode, or its data type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Plain(Manner),
    Crdt(DataType),
}

impl Kind {
    pub(crate) const fn manner(self) -> Manner {
        match self {
            Self::Plain(manner) => manner,
            Self::Crdt(_) => Manner::Causal,
        }
    }

    pub(crate) const fn to_u8(self) -> u8 {
        match self {
            Self::Plain(manner) => manner.to_u8(),
            Self::Crdt(data_type) => data_type.to_u8(),
        }
    }

    pub(crate) fn from_u8(byte: u8) -> Option<Self> {
        Manner::from_u8(byte).map(Self::Plain).or(DataType::from_u8(byte).map(Self::Crdt))
    }
}
