//! The sites that can serve this site's keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_storage::internal::driver::stop_checks::Redundancy;

use super::Node;

impl Redundancy for Node {
    fn peers(&self) -> Vec<NodeId> {
        self.cx.config.links.keys().copied().collect()
    }

    fn catch_up_max(&self) -> Duration {
        self.cx.config.idle.saturating_add(self.cx.config.resend_after).saturating_mul(2)
    }

    fn epoch(&self) -> [u64; 2] {
        [0; 2]
    }

    fn is_current(&self, peer: NodeId, since: Time) -> bool {
        self.cx.config.links.contains_key(&peer) && self.puller.has_caught_up(peer, since)
    }

    fn spare(&self, working: &BTreeSet<NodeId>) -> Result<usize, String> {
        let links = &self.cx.config.links;
        let incoming = BTreeMap::from_iter(
            self.puller.places().filter_map(|(site, place)| Some((site, &place.as_ref()?.scope))),
        );
        // This site has no link to itself, and holds all keys.
        let receives = |site, prefix: &[u8]| links.get(site).is_none_or(|scope| scope.contains(prefix));
        let holds = |site, prefix: &[u8]| {
            receives(site, prefix) || incoming.get(site).is_some_and(|scope| scope.contains(prefix))
        };
        let sent = BTreeSet::from_iter(links.values().flat_map(|scope| scope.iter()));
        let received = BTreeSet::from_iter(incoming.values().flat_map(|scope| scope.iter()));
        let sent = sent.iter().map(|prefix| working.iter().filter(|site| receives(*site, prefix)).count());
        let received =
            received.iter().map(|prefix| working.iter().filter(|site| holds(*site, prefix)).count());
        let fewest = sent.chain(received).min().unwrap_or(working.len());
        fewest.checked_sub(1).ok_or_else(|| "some keys would be on no working site".to_owned())
    }
}
