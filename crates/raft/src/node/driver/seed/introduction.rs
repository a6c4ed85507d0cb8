//! What two nodes with a seed tell each other in a call and its response. [Design](crate::manual::design) has
//! the layout.

#[cfg(test)]
mod frozen;

use bytes::{BufMut, Bytes};
use quorate_core::NodeId;
use quorate_core::wire::{Error, Reader};

use super::failure::Failure;
use crate::types::identity::Instance;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Introduction {
    pub(super) size: u8,
    pub(super) priority: u8,
    /// The cluster whose log the node has on disk.
    pub(super) instance: Option<Instance>,
    pub(super) has_seen_cluster: bool,
    pub(super) wants_to_join: bool,
    /// In a leader's response: the autopilot has no vote to give to the caller.
    pub(super) settles_caller: bool,
    /// A hash of the nodes with which it would form a cluster, or zero.
    pub(super) view: u64,
    /// Empty until the node knows it.
    pub(super) address: String,
    pub(super) zone: String,
    pub(super) leader: Option<(NodeId, String)>,
    /// The number of voters that the node's autopilot would keep.
    pub(super) voters: Option<u8>,
    /// Why the node is stopping.
    pub(super) failure: Option<Failure>,
}

impl Introduction {
    pub(super) fn encode(&self) -> Bytes {
        let flags = u8::from(self.has_seen_cluster)
            | u8::from(self.wants_to_join) << 1
            | u8::from(self.leader.is_some()) << 2
            | u8::from(self.settles_caller) << 3
            | u8::from(self.voters.is_some()) << 4
            | u8::from(self.failure.is_some()) << 5;
        let (leader, leader_address) = self.leader.clone().unwrap_or_default();
        let mut out = vec![VERSION, flags, self.size, self.priority];
        out.put_u64_le(Instance::encode(self.instance));
        out.put_u64_le(self.view);
        out.put_u64_le(leader.get());
        for text in [&self.address, &self.zone, &leader_address] {
            out.put_u16_le(text.len() as u16);
            out.put_slice(text.as_bytes());
        }
        out.extend(self.voters);
        out.extend(self.failure.map(|failure| failure as u8));
        out.into()
    }

    /// Ignores unknown flags and trailing bytes, which a later release may add.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::<_, Error>::new(bytes);
        let [VERSION, flags, size, priority] = reader.array()? else { return Err(Error::Field("version")) };
        let instance = Instance::decode(reader.u64()?);
        let view = reader.u64()?;
        let leader = reader.u64()?;
        let mut text = || {
            let len = reader.u16()?;
            let text = std::str::from_utf8(reader.bytes(len.into())?).ok();
            text.filter(|text| crate::types::membership::is_valid_address(text))
                .map(str::to_owned)
                .ok_or(Error::Field("text"))
        };
        let address = text()?;
        let zone = text()?;
        let leader_address = text()?;
        let voters = if flags & 16 != 0 { Some(reader.u8()?) } else { None };
        let failure = if flags & 32 != 0 { Some(Failure::decode(reader.u8()?)) } else { None };
        let leader = (flags & 4 != 0).then(|| (leader.into(), leader_address));
        let has_seen_cluster = flags & 1 != 0;
        let wants_to_join = flags & 2 != 0;
        let settles_caller = flags & 8 != 0;
        Ok(Self {
            size,
            priority,
            instance,
            has_seen_cluster,
            wants_to_join,
            settles_caller,
            view,
            address,
            zone,
            leader,
            voters,
            failure,
        })
    }

    /// Whether the two nodes could belong to one cluster. An empty node fits any.
    pub(super) fn is_related(&self, other: &Self) -> bool {
        self.instance.zip(other.instance).is_none_or(|(ours, theirs)| ours == theirs)
    }
}

impl quorate_driver::seed::Introduction for Introduction {
    fn size(&self) -> usize {
        self.size.into()
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn has_seen_cluster(&self) -> bool {
        self.has_seen_cluster
    }
}

const VERSION: u8 = 1;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample(number: u64, text: &str) -> Introduction {
        Introduction {
            size: 3,
            priority: 4,
            instance: Instance::decode(number),
            has_seen_cluster: true,
            wants_to_join: false,
            settles_caller: true,
            view: 6,
            address: text.to_owned(),
            zone: "z".to_owned(),
            leader: Some((7.into(), "l".to_owned())),
            voters: None,
            failure: None,
        }
    }

    #[test]
    fn version_1_is_frozen() {
        let bytes =
            b"\x01\x0d\x03\x04\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x01\0a\x01\0z\x01\0l";
        assert_eq!(sample(5, "a").encode(), &bytes[..]);
    }

    proptest! {
        #[test]
        fn it_round_trips_and_damage_causes_no_panic(number: u64, voters: Option<u8>, failure: Option<u8>, text in "\\PC{0,40}", at: prop::sample::Index, byte: u8) {
            let introduction = Introduction { voters, failure: failure.map(Failure::decode), ..sample(number, &text) };
            let mut bytes = introduction.encode().to_vec();
            prop_assert_eq!(Introduction::decode(&bytes), Ok(introduction));
            let at = at.index(bytes.len());
            prop_assert!(Introduction::decode(&bytes[..at]).is_err());
            bytes[at] = byte;
            let _ = Introduction::decode(&bytes);
        }
    }
}
