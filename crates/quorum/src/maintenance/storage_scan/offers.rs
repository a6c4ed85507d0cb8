//! Answers a former replica that asks whether this node has the records that it is about to delete.

use std::collections::BTreeMap;

use quorate_core::NodeId;
use quorate_storage::Key;

use crate::replication::context::standing::Leftovers;
use crate::replication::context::{Asker, Ctx};
use crate::replication::replica::Job;
use crate::types::message::exchange::Exchange;

/// At most one open offer of each peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offers(BTreeMap<NodeId, Offer>);

#[derive(Clone, Debug)]
struct Offer {
    number: u64,
    /// How many of the offered records have yet to be compared.
    reading: usize,
    /// The keys whose records differ here.
    lacking: Vec<Key>,
}

impl Offers {
    /// Returns the comparisons for the replica. An offer that this node cannot vouch for is dropped, and
    /// comes again.
    pub(crate) fn received(
        &mut self,
        cx: &Ctx,
        from: NodeId,
        number: u64,
        digests: Vec<(Key, u128)>,
    ) -> Vec<(Key, Job)> {
        let may_hold = cx.standing.leftovers != Leftovers::Everything
            && digests.iter().all(|(key, _)| cx.is_current_replica(key));
        if !may_hold || digests.is_empty() || self.0.contains_key(&from) {
            return Vec::new();
        }
        self.0.insert(from, Offer { number, reading: digests.len(), lacking: Vec::new() });
        digests
            .into_iter()
            .map(|(key, digest)| (key, Job::Compare { asker: Asker::Peer(from), digest }))
            .collect()
    }

    /// Takes the result of one comparison, and answers the offer after the last.
    pub(crate) fn compared(&mut self, cx: &mut Ctx, peer: NodeId, lacking: Option<Key>) {
        let Some(mut offer) = self.0.remove(&peer) else { return };
        offer.lacking.extend(lacking);
        if offer.reading > 1 {
            offer.reading -= 1;
            self.0.insert(peer, offer);
        } else {
            cx.send_when_durable(0, peer, Exchange::Lacks { number: offer.number, keys: offer.lacking });
        }
    }
}
