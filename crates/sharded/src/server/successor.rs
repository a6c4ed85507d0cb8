//! Lets the clients of a cluster follow the one that was restored from its backup.
//!
//! Raft does that for a group that it has restored itself. A restored service has a new metadata group
//! instead, and records the instances that it succeeds. So this module answers the envelope of
//! `Servers::call_pinned` for those, as Raft would.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::Shared;
use crate::state::metadata::Metadata;

/// What to do with a request.
#[derive(PartialEq, Debug)]
pub(super) enum Lineage {
    /// Pass this request to Raft's own check.
    Request(Bytes),
    /// Send this reply, which makes the client try the other servers.
    Reply(Bytes),
}

impl Shared {
    /// The instances of the metadata groups from which this service was restored, and last its own. Only a
    /// managed server tells.
    pub(super) fn lineage(&self, view: &Metadata) -> Vec<u64> {
        let Some(own) = self.config.managed.and_then(|_| self.instance()) else { return Vec::new() };
        let all = predecessors(view);
        let newest = &all[all.len().saturating_sub(PREDECESSORS_MAX)..];
        [newest, &[own]].concat()
    }

    pub(super) fn check_lineage(&self, request: Bytes) -> Lineage {
        let view = self.view.borrow();
        let is_known = view.catalog.is_some() && !self.awaits_restore(&view);
        match (self.config.managed, self.instance()) {
            (Some(_), Some(own)) => check(request, is_known.then(|| predecessors(&view)), own),
            _ => Lineage::Request(request),
        }
    }

    /// Only a forced recovery changes the instance, and that needs a restart.
    fn instance(&self) -> Option<u64> {
        if let Some(known) = self.instance.get() {
            return Some(*known);
        }
        // The text of a token is its format, the instance and the index. The instance is 0 until an entry is
        // applied.
        let token = self.metadata.read_token().to_string();
        let instance = u64::from_str_radix(token.split('-').nth(1)?, 16).ok()?;
        (instance != 0).then(|| *self.instance.get_or_init(|| instance))
    }
}

fn predecessors(view: &Metadata) -> &[u64] {
    view.restore.as_ref().map_or(&[], |restore| &restore.lineage)
}

/// `predecessors` is `None` while this node cannot tell, as before a restore.
fn check(request: Bytes, predecessors: Option<&[u64]>, own: u64) -> Lineage {
    let Some(mut head) = request.strip_prefix(&MARK).filter(|head| head.len() >= HEAD_BYTES) else {
        return Lineage::Request(request);
    };
    let current = head.get_u64_le();
    let left = [head.get_u64_le(), head.get_u64_le()];
    let follows = head.get_u8() != 0;
    if current == own || current == 0 {
        return Lineage::Request(request);
    }
    let Some(predecessors) = predecessors else {
        // Raft would answer that this is another cluster, which is final.
        return reply(REJECTED, own, "it is starting, or waits for a restore");
    };
    let is_known = predecessors.iter().any(|instance| *instance == current || left.contains(instance));
    if !is_known || left.contains(&own) {
        return Lineage::Request(request);
    }
    if follows {
        // Raft accepts a request that expects no instance, and its reply moves the client to this one.
        let mut request = BytesMut::from(request);
        request[MARK.len()..][..size_of::<u64>()].fill(0);
        return Lineage::Request(request.freeze());
    }
    reply(SUCCESSOR, own, "it has a restored copy of the cluster, so the other servers are tried first")
}

fn reply(kind: u8, own: u64, reason: &str) -> Lineage {
    let mut reply = vec![kind];
    reply.put_u64_le(own);
    reply.put_slice(reason.as_bytes());
    Lineage::Reply(reply.into())
}

const MARK: [u8; 8] = [0xff; 8];
/// Three instances and a flag.
const HEAD_BYTES: usize = 25;
const REJECTED: u8 = 2;
const SUCCESSOR: u8 = 3;
/// A client that has missed more restores than this must be restarted.
const PREDECESSORS_MAX: usize = 15;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn request(instances: [u64; 3], follows: bool) -> Bytes {
        let instances = instances.map(u64::to_le_bytes).concat();
        [&MARK[..], &instances, &[follows.into()], b"body"].concat().into()
    }

    #[test]
    fn only_the_client_of_a_predecessor_may_follow() {
        let check = |instances, follows| check(request(instances, follows), Some(&[1, 2]), 3);
        assert!(matches!(check([1, 0, 0], false), Lineage::Reply(reply) if reply[..2] == [SUCCESSOR, 3]));
        assert_eq!(check([1, 0, 0], true), Lineage::Request(request([0, 0, 0], true)));
        // An unrelated cluster's client, one that has followed, and one that has left this cluster for a
        // later one.
        for instances in [[9, 0, 0], [3, 2, 2], [4, 2, 3]] {
            assert_eq!(check(instances, true), Lineage::Request(request(instances, true)));
        }
    }

    #[test]
    fn no_client_is_refused_for_good_before_the_restore() {
        assert!(
            matches!(check(request([1, 0, 0], false), None, 3), Lineage::Reply(reply) if reply[0] == REJECTED)
        );
        assert_eq!(check(request([3, 0, 0], false), None, 3), Lineage::Request(request([3, 0, 0], false)));
    }

    proptest! {
        #[test]
        fn a_request_for_no_predecessor_is_unchanged(bytes in prop::collection::vec(2..=u8::MAX, 0..40)) {
            let request = Bytes::from([&MARK[..], &bytes].concat());
            prop_assert_eq!(check(request.clone(), Some(&[1]), 3), Lineage::Request(request));
        }
    }
}
