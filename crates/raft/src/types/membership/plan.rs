//! Derives the next configuration from the committed one, so any leader can finish a change.

use quorate_core::{NodeId, StoreId};

use super::{Configuration, Goal, Report};

impl Report {
    /// The next step towards the members' goals, if one is possible now.
    pub(crate) fn next_configuration(
        &self,
        may_promote_disk: impl Fn(NodeId) -> bool,
    ) -> Option<Configuration> {
        let current = &self.configuration;
        let mut next = if current.is_joint() {
            Configuration { outgoing: Default::default(), ..current.clone() }
        } else {
            let replaced = self.with_replaced_disks(may_promote_disk);
            let changes = current.members.values().filter_map(|member| self.with_change(member.pending?));
            // A joint configuration cannot be cancelled, so its new majority must be keeping up.
            let works = |next: &Configuration| next.has_quorum(|node| self.caught_up_store(node));
            let mut next = replaced.into_iter().chain(changes).find(works)?;
            // Replacing one store needs joint consensus too: the old disk may be mounted again.
            if next.voters != current.voters {
                next.outgoing = current.voters.clone();
            }
            next
        };
        if !next.is_joint() {
            next.members.retain(|_, member| member.goal != Goal::Removed || member.pending.is_some());
        }
        Some(next)
    }

    fn caught_up_store(&self, node: NodeId) -> Option<StoreId> {
        self.replicas.get(&node).filter(|replica| replica.caught_up).map(|replica| replica.store)
    }

    /// Moves each voter's vote to the store on which it has caught up. `None` if that changes nothing.
    fn with_replaced_disks(&self, may_promote: impl Fn(NodeId) -> bool) -> Option<Configuration> {
        let mut next = self.configuration.clone();
        for (node, bound) in next.voters.iter_mut() {
            match self.caught_up_store(*node) {
                Some(store) if may_promote(*node) => *bound = Some(store),
                _ => {}
            }
        }
        (next.voters != self.configuration.voters).then_some(next)
    }

    /// `None` while a new voter of the change is still catching up.
    fn with_change(&self, token: u64) -> Option<Configuration> {
        let mut next = self.configuration.clone();
        for (node, member) in next.members.iter_mut().filter(|(_, member)| member.pending == Some(token)) {
            member.pending = None;
            if member.goal != Goal::Voter {
                next.voters.remove(*node);
            } else {
                *next.voters.get_or_insert_with(*node, || None) = Some(self.caught_up_store(*node)?);
            }
        }
        Some(next)
    }
}
