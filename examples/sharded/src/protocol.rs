//! The calls between clients and nodes, and among nodes.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_partition::{Catalog, Delta, Redirect};
use quorate_transport::{ProtocolId, Rpc};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::metadata::{self, Metadata, Rejection};
use crate::range::{self, Page, Span};

/// A linearizable read of the first page of a span.
pub(crate) const READ: Rpc<(Target, Span), Routed<Page>> = Rpc::new(protocol(0));
/// A [`range::Command::Write`]. It returns how many keys were written, which is at least one.
pub(crate) const WRITE: Rpc<(Target, Vec<Write>), Routed<usize>> = Rpc::new(protocol(1));
/// The changes to the map since a version, with the nodes' addresses.
pub(crate) const MAP: Rpc<u64, (Encoded<Delta>, BTreeMap<u64, String>)> = Rpc::new(protocol(2));
/// A linearizable read of the metadata.
pub(crate) const METADATA: Rpc<(), Metadata> = Rpc::new(protocol(3));
/// A proposal to the metadata group.
pub(crate) const ADMIN: Rpc<metadata::Command, Result<(), Rejection>> = Rpc::new(protocol(4));
/// The ranges that the node leads.
pub(crate) const REPORT: Rpc<Detail, Vec<Report>> = Rpc::new(protocol(5));
/// A part of a split, merge or move, for the group with the given ID. Only an export returns a page.
pub(crate) const ACTION: Rpc<(u64, Action), Option<Page>> = Rpc::new(protocol(6));

/// A key with its new value, or with none for a deletion.
pub(crate) type Write = (Bytes, Option<Bytes>);

pub(crate) type Routed<T> = Result<T, Encoded<Redirect>>;

/// The range that a request is for.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) partition: u64,
    pub(crate) epoch: u64,
    /// Whether a follower serves the request instead of naming the leader, which the client may not reach.
    pub(crate) forward: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Action {
    Apply(range::Command),
    Export {
        transfer: u64,
        start: Bytes,
    },
    /// Changes the group's members as the metadata requires now.
    Reconfigure,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Detail {
    Sizes,
    /// Also runs the hot spot detector, which gives each piece of advice once.
    Advice,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) partition: u64,
    pub(crate) epoch: u64,
    pub(crate) bytes: u64,
    pub(crate) split_at: Option<Vec<u8>>,
    pub(crate) is_cold: bool,
}

/// Lets serde carry a type of `quorate-partition` in that type's own versioned encoding.
#[derive(Clone, Debug)]
pub struct Encoded<T>(pub(crate) T);

macro_rules! encoded {
    ($($type:ty),*) => {$(
        impl Serialize for Encoded<$type> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_bytes(&self.0.encode())
            }
        }

        impl<'de> Deserialize<'de> for Encoded<$type> {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <$type>::decode(&Bytes::deserialize(deserializer)?).map(Self).map_err(D::Error::custom)
            }
        }
    )*};
}

encoded!(Catalog, quorate_partition::Command, Delta, Redirect);

const fn protocol(number: u16) -> ProtocolId {
    ProtocolId::new(ProtocolId::USER.get() + number)
}
