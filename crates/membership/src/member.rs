use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::NodeId;

use crate::metadata::decode;

/// A node in the cluster. Clones share the address and metadata.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Member {
    pub(crate) id: NodeId,
    pub(crate) address: Arc<str>,
    /// The metadata as sent: plain or keyed.
    pub(crate) encoded: Bytes,
    metadata: Bytes,
}

impl Member {
    pub(crate) fn new(id: NodeId, address: Arc<str>, metadata: Bytes) -> Self {
        let plain =
            decode(&metadata).map_or_else(|| metadata.clone(), |(plain, _)| metadata.slice_ref(plain));
        Self { id, address, encoded: metadata, metadata: plain }
    }

    /// The node's ID, which stays the same across restarts and addresses.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The address that the node's transport advertises.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The bytes that the node published without a key, such as its zone or its service ports.
    pub fn metadata(&self) -> &Bytes {
        &self.metadata
    }

    /// The value that the node published under a [key](crate::Membership::claim_key).
    pub fn value(&self, key: &str) -> Option<&[u8]> {
        let (_, entries) = decode(&self.encoded)?;
        entries.into_iter().find(|[name, _]| *name == key.as_bytes()).map(|[_, value]| value)
    }
}

/// `3@10.0.0.3:7946`: ID and address.
impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.id, self.address)
    }
}

/// A snapshot of the members, ordered by ID. It includes the local node and members that are only suspected.
///
/// It dereferences to a slice. Clones share the list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Members(Arc<[Member]>);

impl Members {
    pub(crate) fn new(mut members: Vec<Member>) -> Self {
        members.sort_by_key(Member::id);
        Self(members.into())
    }

    /// Looks up a member in O(log n) time.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.binary_search_by_key(&id, Member::id).ok().map(|index| &self[index])
    }

    /// The members' IDs, for example to build a hash ring.
    pub fn ids(&self) -> Vec<NodeId> {
        self.iter().map(Member::id).collect()
    }
}

impl Deref for Members {
    type Target = [Member];

    fn deref(&self) -> &[Member] {
        &self.0
    }
}

impl IntoIterator for Members {
    type Item = Member;
    type IntoIter = std::vec::IntoIter<Member>;

    fn into_iter(self) -> Self::IntoIter {
        Vec::from(&*self).into_iter()
    }
}

impl<'a> IntoIterator for &'a Members {
    type Item = &'a Member;
    type IntoIter = std::slice::Iter<'a, Member>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// A change in this node's view of another node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A node joined, or returned after it failed or left.
    Joined(Member),
    /// A member restarted, or changed its metadata. A restart may change its address.
    Updated(Member),
    /// A member missed a probe. It stays a member until it fails.
    Suspected(Member),
    /// A suspected member refuted the suspicion.
    Recovered(Member),
    /// A member did not refute a suspicion in time, and was removed.
    #[doc(alias("dead", "down"))]
    Failed(Member),
    /// A member left gracefully, or a member or failed node was [removed](crate::Membership::remove) by
    /// force.
    Left(Member),
    /// Another process uses the local node's ID. The cluster ignores this one until the other fails or
    /// leaves.
    #[doc(alias = "duplicate")]
    #[non_exhaustive]
    Conflict {
        /// The other process's address. It is not known if the transport refused this process.
        address: Option<String>,
    },
    /// The subscriber fell behind and lost events. Read [`Membership::members`](crate::Membership::members)
    /// again.
    #[non_exhaustive]
    Lagged {
        /// The number of lost events.
        count: u64,
    },
}
