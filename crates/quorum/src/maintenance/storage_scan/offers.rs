//! Answers a former replica that asks whether this node has the records that it is about to delete.

use std::collections::BTreeMap;

use quorate_core::NodeId;
use quorate_storage::Key;

use crate::replication::context::metadata::Leftovers;
use crate::replication::context::{Asker, Ctx};
use crate::replication::replica::Job;
use crate::types::envelope::exchange::Exchange;

/// At most one open offer of each peer: its number, the records that are still being read, and the lacking keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offers(BTreeMap<NodeId, (u64, usize, Vec<Key>)>);

impl Offers {
    /// Returns the comparisons for the replica. An offer that this node cannot vouch for is dropped, and comes again.
    pub(crate) fn received(
        &mut self,
        cx: &Ctx,
        from: NodeId,
        number: u64,
        digests: Vec<(Key, u128)>,
    ) -> Vec<(Key, Job)> {
        let may_hold =
            cx.standing.leftovers != Leftovers::Everything && digests.iter().all(|(key, _)| cx.owns(key).1);
        if !may_hold || digests.is_empty() || self.0.contains_key(&from) {
            return Vec::new();
        }
        self.0.insert(from, (number, digests.len(), Vec::new()));
        digests
            .into_iter()
            .map(|(key, digest)| (key, Job::Compare { asker: Asker::Peer(from), digest }))
            .collect()
    }

    pub(crate) fn compared(&mut self, cx: &mut Ctx, peer: NodeId, lacking: Option<Key>) {
        let Some((number, reading, mut keys)) = self.0.remove(&peer) else { return };
        keys.extend(lacking);
        if reading > 1 {
            self.0.insert(peer, (number, reading - 1, keys));
        } else {
            cx.send_when_durable(0, peer, Exchange::Lacks { number, keys });
        }
    }
}
