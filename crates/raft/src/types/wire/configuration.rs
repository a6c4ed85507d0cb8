//! A format 2 configuration in bytes, and its place inside a [`Membership`].

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{NodeId, StoreId};

use super::WireError;
use super::reader::{Reader, ReaderExt};
use crate::types::entry::Membership;
use crate::types::identity::Instance;
use crate::types::membership::{Configuration, Goal, MemberRecord, Revision, Voters};

impl Configuration {
    /// The stored form. The keys are the voters, and the first voter's opaque value holds the rest.
    pub(crate) fn to_membership(&self) -> Membership {
        let votes = |node: &NodeId| self.voters.contains(*node) || self.outgoing.contains(*node);
        let voters = self.members.iter().filter(|(node, _)| votes(node));
        let mut membership =
            Membership { voters: voters.map(|(node, member)| (*node, member.metadata.clone())).collect() };
        if !self.has_instance() {
            return membership;
        }
        // A `Membership` has no field for the rest of the configuration, so the first voter's metadata carries it.
        if let Some(first) = membership.voters.values_mut().next() {
            let mut bytes = BytesMut::from(MAGIC);
            self.encode(&mut bytes);
            *first = bytes.freeze();
        }
        membership
    }

    pub(crate) fn from_membership(membership: &Membership) -> Result<Self, WireError> {
        let Some(first) = membership.voters.values().next().filter(|first| first.starts_with(MAGIC)) else {
            return Ok(Self::of_voters(membership));
        };
        let mut reader = Reader::new(first.slice(MAGIC.len()..));
        let configuration = Self::decode(&mut reader)?;
        reader.finish()?;
        Ok(configuration)
    }

    /// An upper bound on the stored size of every step from here, joint configurations included.
    pub(crate) fn stored_bytes_max(&self) -> usize {
        let member = |member: &MemberRecord| 96 + member.address.len() + 2 * member.metadata.len();
        64 + self.revision.map_or(0, |_| 12)
            + 25 * self.format_1_stores.len()
            + 8 * (self.changes.len() + self.predecessors.len())
            + self.members.values().map(member).sum::<usize>()
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(if self.revision.is_some() { REVISED } else { VERSION });
        out.put_u64_le(Instance::encode(self.instance));
        out.put_u64_le(self.version);
        put_list(out, self.members.iter(), |out, (node, member)| {
            out.put_u64_le(node.get());
            put_bytes(out, member.address.as_bytes());
            out.put_u8(member.address_is_explicit.into());
            put_bytes(out, &member.metadata);
            out.put_u8(member.goal as u8);
            put_optional(out, member.pending);
        });
        for voters in [&self.voters, &self.outgoing, &self.format_1_stores] {
            put_list(out, voters.iter(), |out, (node, store)| {
                out.put_u64_le(node.get());
                put_store(out, *store);
            });
        }
        put_list(out, &self.changes, |out, token| out.put_u64_le(*token));
        put_instances(out, &self.predecessors);
        if let Some(revision) = self.revision {
            out.put_u64_le(revision.since);
            out.put_u32_le(revision.application);
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let is_revised = match reader.u8()? {
            VERSION => false,
            REVISED => true,
            other => return Err(WireError::Version(other)),
        };
        let voters = |reader: &mut Reader| -> Result<Voters, WireError> {
            reader.list(|reader| Ok((reader.node()?, reader.store()?)))
        };
        let configuration = Self {
            instance: Instance::decode(reader.u64()?),
            version: reader.u64()?,
            members: reader.list(|reader| Ok((reader.node()?, read_member(reader)?)))?,
            voters: voters(reader)?,
            outgoing: voters(reader)?,
            format_1_stores: voters(reader)?,
            changes: reader.list(Reader::u64)?,
            predecessors: reader.instances()?,
            revision: match is_revised {
                true => Some(Revision { since: reader.u64()?, application: reader.u32()? }),
                false => None,
            },
        };
        let Self { members, voters, outgoing, .. } = &configuration;
        if voters.is_empty() || voters.keys().chain(outgoing.keys()).any(|node| !members.contains(*node)) {
            return Err(WireError::Field("voter set"));
        }
        Ok(configuration)
    }
}

fn read_member(reader: &mut Reader) -> Result<MemberRecord, WireError> {
    Ok(MemberRecord {
        address: reader.address()?,
        address_is_explicit: reader.flag("address flag")?,
        // A slice would keep the whole message alive.
        metadata: Bytes::copy_from_slice(&reader.counted_bytes()?),
        goal: reader.one_of(&[Goal::Voter, Goal::Learner, Goal::Removed], "member role")?,
        pending: reader.optional_u64("change token")?,
    })
}

pub(crate) fn put_list<B: BufMut, T>(
    out: &mut B,
    items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    put: impl Fn(&mut B, T),
) {
    let items = items.into_iter();
    out.put_u32_le(items.len() as u32);
    items.for_each(|item| put(out, item));
}

pub(crate) fn put_bytes(out: &mut impl BufMut, bytes: &[u8]) {
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(crate) fn put_optional(out: &mut impl BufMut, number: Option<u64>) {
    out.put_u8(number.is_some().into());
    out.put_u64_le(number.unwrap_or(0));
}

pub(super) fn put_store(out: &mut BytesMut, store: Option<StoreId>) {
    out.put_u8(store.is_some().into());
    if let Some(store) = store {
        out.put_u128_le(store.get());
    }
}

pub(crate) fn put_instances(out: &mut BytesMut, instances: &[Instance]) {
    put_list(out, instances, |out, instance| out.put_u64_le(instance.0.get()));
}

const MAGIC: &[u8] = b"\0\xffquorate-config";
const VERSION: u8 = 2;
/// The layout of format 2.1, which ends with the [`Revision`].
const REVISED: u8 = 3;
