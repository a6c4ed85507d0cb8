//! Compares the number of voters that each member asks for, so that one node's setting cannot change the
//! cluster.

use super::Task;
use super::introduction::Introduction;
use crate::engine::Overview;
use crate::node::logging::log;
use crate::types::seed::{Disagreement, Seed};

impl Task {
    /// Reports the members that differ from this node. A leader hears all members, and a follower hears its
    /// leader.
    pub(super) fn update_disagreements(&self, overview: &Overview) {
        if self.seed.autopilot.is_none() {
            return;
        }
        let state = &mut *self.shared.lock();
        let ours = self.seed.voters();
        let mut current = Vec::new();
        for (node, introduction) in state.recent(self.seed.interval) {
            let theirs = wanted_voters(introduction, &self.seed);
            if theirs != ours && overview.members.contains(&node) {
                current.push(Disagreement { node, theirs, ours });
            }
        }
        for disagreement in current.iter().filter(|it| !state.disagreements.contains(it)) {
            log!(warn, self.config, "{disagreement}");
        }
        #[cfg(feature = "metrics")]
        metrics::gauge!("quorate_raft_disagreements", "node" => self.config.node.to_string(), "group" => self.config.group.to_string())
            .set(current.len() as f64);
        state.disagreements = current;
    }
}

/// The number of voters that a peer asks for.
pub(super) fn wanted_voters(theirs: &Introduction, own: &Seed) -> usize {
    // A node without the autopilot sends only `size`, which says nothing if `voters`
    // overrides it.
    let assumed = own.autopilot.and_then(|autopilot| autopilot.voters).unwrap_or(theirs.size.into());
    theirs.voters.map_or(assumed, usize::from)
}

/// The number of voters to keep: the nearest to the `current` one that lies between the members' wishes.
///
/// `None` stands for a member whose wish is not known. It could be any higher number.
pub(super) fn target(current: usize, own: usize, others: impl Iterator<Item = Option<usize>>) -> usize {
    let mut lowest = own;
    let mut highest = own;
    for wanted in others {
        lowest = lowest.min(wanted.unwrap_or(own));
        highest = highest.max(wanted.unwrap_or(usize::MAX));
    }
    current.clamp(lowest, highest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::seed::Autopilot;

    #[test]
    fn the_voters_change_only_as_far_as_all_members_want() {
        for (current, own, others, expected) in [
            (3, 1, [Some(3), Some(3)], 3),
            (3, 1, [Some(1), None], 3),
            (3, 1, [Some(1), Some(1)], 1),
            (1, 3, [Some(1), Some(3)], 1),
            (1, 5, [Some(3), None], 3),
            (7, 3, [Some(5), Some(3)], 5),
        ] {
            assert_eq!(target(current, own, others.into_iter()), expected, "{current} {own} {others:?}");
        }
    }

    #[test]
    fn an_older_release_is_compared_by_its_size_unless_that_is_overridden() {
        let older = Introduction { size: 3, ..Introduction::default() };
        let seed = Seed::new("a", 1).with_autopilot(Autopilot::default());
        assert_eq!(wanted_voters(&older, &seed), 3);
        let seed = seed.with_autopilot(Autopilot::default().with_voters(5));
        assert_eq!(wanted_voters(&older, &seed), 5);
        assert_eq!(wanted_voters(&Introduction { voters: Some(3), ..older }, &seed), 3);
    }
}
