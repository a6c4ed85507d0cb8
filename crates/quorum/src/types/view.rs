//! Cluster membership and the replicas of a key.

mod member;
mod plan;
mod strategy;

pub use member::{Member, Zone};
pub(crate) use plan::{Plan, PlannedView};
pub use strategy::{Placed, Strategy, ZonedRendezvous};

use bytes::{BufMut, BytesMut};
use quorate_core::NodeId;
use quorate_storage::Key;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{NONE, Reader, ReaderExt};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The cluster membership at one epoch.
///
/// [`View::new`] gives a cluster's first view. `Store::add_node` and the other
/// [procedures](crate::procedure::Procedure) build all later ones, and the members vote on each.
///
/// A membership change takes two steps, so that the quorums of consecutive views overlap:
///
/// 1. The joint view lists the new members as [`next`](Self::next). Operations meet their level among both the
///    old and the new replicas.
/// 2. The view that completes the change follows once all new members have caught up. Former replicas then
///    delete their copies.
///
/// ```
/// use quorate_quorum::view::Member;
/// use quorate_quorum::{NodeId, View};
///
/// let view = View::new(3, [1, 2, 3].map(Member::from));
/// assert!(view.is_member(NodeId::new(3)));
/// assert_eq!(view.next, None);
/// ```
#[doc(alias = "membership")]
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(deny_unknown_fields))]
pub struct View {
    /// The view's version, starting at 1. A procedure skips some numbers.
    pub epoch: u64,
    /// The replication factor. With fewer members than this, each member holds all keys.
    #[doc(alias = "replication factor")]
    pub replicas: u8,
    /// The members, sorted by node ID.
    pub members: Vec<Member>,
    /// The new members, during a membership change.
    pub next: Option<Vec<Member>>,
}

impl View {
    /// The maximum number of members.
    pub const MEMBERS_MAX: usize = 1024;
    /// The maximum replication factor.
    pub const REPLICAS_MAX: u8 = 15;

    /// The maximum epoch.
    pub const EPOCH_MAX: u64 = 1 << 62;

    /// Creates a cluster's initial view, with epoch 1 and replication factor `replicas`.
    pub fn new(replicas: u8, members: impl IntoIterator<Item = Member>) -> Self {
        let mut members: Vec<_> = members.into_iter().collect();
        members.sort_unstable();
        Self { epoch: 1, replicas, members, next: None }
    }

    /// Returns the view that starts a change. `next` is the full new member list.
    pub(crate) fn joint(&self, next: impl IntoIterator<Item = Member>) -> Self {
        let mut next: Vec<_> = next.into_iter().collect();
        next.sort_unstable();
        Self { epoch: self.epoch.saturating_add(1), next: Some(next), ..self.clone() }
    }

    /// Returns the view that completes the change. If none is in progress, only the epoch advances.
    pub(crate) fn complete(&self) -> Self {
        let members = self.next.clone().unwrap_or_else(|| self.members.clone());
        Self { epoch: self.epoch.saturating_add(1), replicas: self.replicas, members, next: None }
    }

    /// Returns the view that cancels the change in progress and keeps the current members.
    pub(crate) fn abort(&self) -> Self {
        Self { epoch: self.epoch.saturating_add(1), next: None, ..self.clone() }
    }

    /// Whether this view may follow `old`. Of a view that is not the very next, only the
    /// replication factor can be checked.
    pub(crate) fn may_follow(&self, old: &Self) -> bool {
        let shares = old.members == self.members || old.next.as_ref() == Some(&self.members);
        old.epoch == 0 || (self.replicas == old.replicas && (shares || self.epoch != old.epoch + 1))
    }

    /// Checks that the view is well formed. The error is the rule that it breaks.
    pub(crate) fn validate(&self) -> Result<(), &'static str> {
        if self.epoch == 0 || self.epoch > Self::EPOCH_MAX {
            return Err("epoch must be between 1 and 2^62");
        }
        if self.replicas == 0 || self.replicas > Self::REPLICAS_MAX {
            return Err("replicas must be between 1 and 15");
        }
        for members in [Some(&self.members), self.next.as_ref()].into_iter().flatten() {
            if members.is_empty() || members.len() > Self::MEMBERS_MAX {
                return Err("there must be between 1 and 1024 members");
            }
            if members.windows(2).any(|pair| pair[0].node >= pair[1].node) {
                return Err("members must be sorted by node ID, without duplicates");
            }
        }
        Ok(())
    }

    /// Looks up a node among the current members, then among the joining ones.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        let find = |members: &'_ Vec<Member>| members.binary_search_by_key(&node, |member| member.node).ok();
        match find(&self.members) {
            Some(at) => self.members.get(at),
            None => self.next.as_ref().and_then(|next| next.get(find(next)?)),
        }
    }

    /// Whether the node is a current member. Joining nodes are not.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.members.binary_search_by_key(&node, |member| member.node).is_ok()
    }

    /// The IDs of current and joining members, sorted and without duplicates.
    pub fn nodes(&self) -> Vec<NodeId> {
        let mut nodes: Vec<_> =
            self.members.iter().chain(self.next.iter().flatten()).map(|member| member.node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// The replicas of a key. `next_replicas` is the replication factor among the new members.
    pub(crate) fn owners(&self, strategy: &dyn Strategy, key: &Key, next_replicas: u8) -> Owners {
        let place = |members: &[Member], replicas: u8| {
            if members.len() <= usize::from(replicas) {
                // All members are replicas, whatever the strategy. The first replica rotates by key.
                let mut owners = members.to_vec();
                let turn = xxh3_64_with_seed(&key.bytes, u64::from(key.keyspace.get()));
                owners.rotate_left((turn % members.len().max(1) as u64) as usize);
                return owners;
            }
            let mut nodes = Vec::with_capacity(usize::from(replicas));
            strategy.place(key, members, usize::from(replicas), &mut nodes);
            let found = |node: NodeId| {
                let at = members.binary_search_by_key(&node, |member| member.node).ok()?;
                members.get(at).copied()
            };
            let mut owners: Vec<Member> = Vec::with_capacity(nodes.len());
            for owner in nodes.into_iter().filter_map(found) {
                // The application's strategy may return invalid nodes.
                if owners.len() < usize::from(replicas) && !owners.contains(&owner) {
                    owners.push(owner);
                }
            }
            owners
        };
        let next = self.next.as_deref().map(|next| place(next, next_replicas));
        Owners { current: place(&self.members, self.replicas), next }
    }
}

/// A key's preference list: its replicas, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Owners {
    /// The current replicas.
    pub(crate) current: Vec<Member>,
    /// The new replicas, during a membership change.
    pub(crate) next: Option<Vec<Member>>,
}

impl Owners {
    /// The replica sets that must each meet the consistency level: one, or two during a change.
    pub(crate) fn sets(&self) -> impl Iterator<Item = &[Member]> {
        [Some(&self.current), self.next.as_ref()].into_iter().flatten().map(Vec::as_slice)
    }

    /// The current replicas followed by the new ones, without duplicates.
    pub(crate) fn all(&self) -> Vec<Member> {
        let mut all = self.current.clone();
        all.extend(self.next.iter().flatten().filter(|member| !self.has_current(member.node)));
        all
    }

    /// Whether the node is a current or new replica.
    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.sets().any(|set| set.iter().any(|member| member.node == node))
    }

    /// Whether the node is a current replica.
    pub(crate) fn has_current(&self, node: NodeId) -> bool {
        self.current.iter().any(|member| member.node == node)
    }
}

/// Writes the epoch, the replication factor, the members and the next members. The maximum count stands for
/// no next members.
pub(crate) fn put_view(view: &View, head: &mut BytesMut) {
    head.put_u64_le(view.epoch);
    head.put_u8(view.replicas);
    put_members(&view.members, head);
    match &view.next {
        Some(next) => put_members(next, head),
        None => head.put_u32_le(NONE),
    }
}

fn put_members(members: &[Member], head: &mut BytesMut) {
    head.put_u32_le(members.len() as u32);
    for member in members {
        head.put_u64_le(member.node.get());
        head.put_u64_le(member.host);
        head.put_u32_le(member.zone.get());
    }
}

pub(crate) fn read_view(reader: &mut Reader) -> Result<View, WireError> {
    let epoch = reader.u64()?;
    let replicas = reader.u8()?;
    let count = reader.count(MEMBER_BYTES)?;
    let members = read_members(reader, count)?;
    let next = match reader.optional_length()? {
        Some(count) => {
            let count = reader.room_for(count, MEMBER_BYTES)?;
            Some(read_members(reader, count)?)
        }
        None => None,
    };
    let view = View { epoch, replicas, members, next };
    view.validate().map_err(|_| WireError::Field("view"))?;
    Ok(view)
}

fn read_members(reader: &mut Reader, count: usize) -> Result<Vec<Member>, WireError> {
    (0..count)
        .map(|_| {
            let node = NodeId::new(reader.u64()?);
            Ok(Member { node, host: reader.u64()?, zone: Zone::new(reader.u32()?) })
        })
        .collect()
}

const MEMBER_BYTES: usize = 20;
