//! The sites that can serve this site's keys.

use std::collections::BTreeSet;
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
        // This site has no link to itself, and holds all keys.
        let holders = |prefix: &[u8]| {
            working.iter().filter(|site| links.get(site).is_none_or(|it| it.contains(prefix))).count()
        };
        let prefixes = BTreeSet::from_iter(links.values().flat_map(|scope| scope.iter()));
        let fewest = prefixes.into_iter().map(|prefix| holders(prefix)).min().unwrap_or(working.len());
        fewest.checked_sub(1).ok_or_else(|| "some keys would be on no working site".to_owned())
    }
}
