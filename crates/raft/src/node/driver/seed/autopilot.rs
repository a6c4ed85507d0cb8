//! Chooses a leader's next change of the members. It does no I/O.

use std::cmp::Reverse;

use quorate_core::NodeId;

use crate::types::seed::{Action, Reason};

/// What the leader knows about one member, including itself.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) zone: String,
    pub(super) priority: u8,
    pub(super) is_voter: bool,
    /// It is in an unfinished change.
    pub(super) is_changing: bool,
    pub(super) condition: Condition,
}

/// From worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Condition {
    /// Silent for `remove_after`.
    Dead,
    /// Silent, or a voter that is too slow or is on another disk. That began `stable_after` ago, and the
    /// member has not been stable since.
    Unavailable,
    /// The same for a shorter time.
    Failing,
    /// It answers, but is behind or has not kept up for `stable_after` yet.
    Recovering,
    Stable,
}

pub(super) struct Planner<'a> {
    pub(super) leader: NodeId,
    pub(super) target: usize,
    pub(super) members: &'a [Member],
}

impl Planner<'_> {
    /// The possible steps, the most urgent first. The caller takes one, and skips those that have just
    /// failed.
    pub(super) fn steps(&self) -> Vec<(Action, Reason)> {
        let mut steps = Vec::new();
        let is_stuck = |member: &&Member| member.is_changing && member.condition <= Condition::Unavailable;
        steps.extend(self.learners().filter(is_stuck).map(|it| (Action::Demote(it.id), Reason::Unavailable)));
        if !self.members.iter().any(|member| member.is_changing) {
            self.adjust_voters(&mut steps);
            // A better layout is not worth a change while a voter is in trouble.
            if self.voters().all(|voter| voter.condition == Condition::Stable) {
                self.improve(&mut steps);
            }
        }
        let dead = self.members.iter().filter(|member| member.condition == Condition::Dead);
        steps.extend(dead.map(|member| match self.may_remove(member) {
            true => (Action::Remove(member.id), Reason::Dead),
            false => (Action::Keep(member.id), Reason::QuorumAtRisk),
        }));
        steps
    }

    /// The members whose role is final for now. A learner's is not while a voter is missing, or could be
    /// about to be.
    pub(super) fn settled(&self) -> impl Iterator<Item = NodeId> {
        // Plan as if each recovering member were already stable, to see whether a promotion is coming.
        let mut assumed = self.members.to_vec();
        for member in &mut assumed {
            if member.condition == Condition::Recovering {
                member.condition = Condition::Stable;
            }
        }
        let mut steps = Vec::new();
        Planner { members: &assumed, ..*self }.adjust_voters(&mut steps);
        let has_all_voters = steps.is_empty()
            && self
                .members
                .iter()
                .all(|it| !it.is_changing && (!it.is_voter || it.condition >= Condition::Recovering));
        let is_settled = move |it: &&Member| match it.is_voter {
            true => it.condition >= Condition::Recovering && !it.is_changing,
            false => it.condition == Condition::Stable && has_all_voters,
        };
        self.members.iter().filter(is_settled).map(|member| member.id)
    }

    /// Adds the steps that bring the number of available voters to the target.
    fn adjust_voters(&self, steps: &mut Vec<(Action, Reason)>) {
        let voters = Vec::from_iter(self.voters());
        if voters.len() > self.target {
            let rank = |it: &&&Member| (it.condition, Reverse(in_zone(&voters, it)), it.priority, it.id);
            let surplus = voters.iter().filter(|voter| voter.id != self.leader).min_by_key(rank);
            if let Some(voter) = surplus {
                steps.push((Action::Demote(voter.id), Reason::TooManyVoters));
            }
            return;
        }
        for voter in voters.iter().filter(|voter| voter.condition <= Condition::Unavailable) {
            let others = Vec::from_iter(self.voters().filter(|other| other.id != voter.id));
            if let Some(learner) = self.best_learner(&others) {
                steps.push((Action::Swap { voter: voter.id, learner: learner.id }, Reason::Unavailable));
            }
        }
        let mut next = voters.clone();
        while next.len() < self.target {
            let Some(learner) = self.best_learner(&next) else { break };
            next.push(learner);
        }
        // An even number survives no more failures than one fewer, and fewer failures of a zone.
        if next.len() < self.target && next.len() % 2 == 0 {
            next.pop();
        }
        let promoted = Vec::from_iter(next.iter().skip(voters.len()).map(|member| member.id));
        if !promoted.is_empty() {
            steps.push((Action::Promote(promoted), Reason::TooFewVoters));
        }
    }

    /// Each swap evens out the zones, or keeps them as even and raises a priority, so the swaps end.
    fn improve(&self, steps: &mut Vec<(Action, Reason)>) {
        let mut voters = Vec::from_iter(self.voters());
        voters.sort_by_key(|voter| (voter.id == self.leader, voter.priority));
        for reason in [Reason::Zones, Reason::Priority] {
            for voter in &voters {
                let others = Vec::from_iter(self.voters().filter(|other| other.id != voter.id));
                let is_better = |learner: &&Member| match reason {
                    Reason::Zones => in_zone(&others, learner) < in_zone(&others, voter),
                    _ => {
                        in_zone(&others, learner) == in_zone(&others, voter)
                            && learner.priority > voter.priority
                    }
                };
                if let Some(learner) = self.best_learner(&others).filter(is_better) {
                    steps.push((Action::Swap { voter: voter.id, learner: learner.id }, reason));
                }
            }
        }
        let best = voters.iter().max_by_key(|voter| (voter.priority, voter.id == self.leader));
        if let Some(best) = best.filter(|best| best.id != self.leader) {
            steps.push((Action::TransferLeadership(best.id), Reason::Priority));
        }
    }

    /// Whether a dead member may be removed. The last of three voters stays: two voters survive no failure
    /// either, and the third may still return with its data.
    fn may_remove(&self, member: &Member) -> bool {
        let remaining = self.voters().count() - 1;
        let answering = self.voters().filter(|voter| voter.condition >= Condition::Recovering).count();
        !member.is_voter || (remaining >= self.target.min(3) && answering > remaining / 2)
    }

    /// The stable learner that best complements these voters.
    fn best_learner(&self, voters: &[&Member]) -> Option<&Member> {
        let is_free =
            |it: &&Member| it.condition == Condition::Stable && voters.iter().all(|voter| voter.id != it.id);
        self.learners().filter(is_free).min_by_key(|it| (in_zone(voters, it), Reverse(it.priority), it.id))
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_voter)
    }

    fn learners(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_voter)
    }
}

/// How many of the voters are in the member's zone. Nodes without a zone count as one.
fn in_zone(voters: &[&Member], member: &Member) -> usize {
    voters.iter().filter(|voter| voter.zone == member.zone).count()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Carries out steps until none is left, and checks that each keeps a majority.
    fn settle(leader: &mut NodeId, target: usize, members: &mut Vec<Member>) {
        for _ in 0..100 {
            let steps = Planner { leader: *leader, target, members }.steps();
            let Some((action, _)) = steps.into_iter().find(|step| !matches!(step.0, Action::Keep(_))) else {
                return;
            };
            let (promoted, demoted) = match action {
                Action::Promote(nodes) => (nodes, None),
                Action::Demote(node) => (vec![], Some(node)),
                Action::Swap { voter, learner } => (vec![learner], Some(voter)),
                Action::Remove(node) => {
                    (vec![], members.iter().position(|it| it.id == node).map(|at| members.remove(at).id))
                }
                Action::TransferLeadership(node) => (vec![std::mem::replace(leader, node)], None),
                other => panic!("{other:?}"),
            };
            for member in members.iter_mut() {
                member.is_voter =
                    (member.is_voter || promoted.contains(&member.id)) && demoted != Some(member.id);
            }
            assert!(has_majority(members), "{members:?}");
            if demoted == Some(*leader) {
                *leader = members.iter().find(|it| it.is_voter).unwrap().id;
            }
        }
        panic!("the steps do not end: {members:?}");
    }

    fn has_majority(members: &[Member]) -> bool {
        let voters = members.iter().filter(|it| it.is_voter);
        2 * voters.clone().filter(|it| it.condition == Condition::Stable).count() > voters.count()
    }

    proptest! {
        #[test]
        fn steps_keep_a_majority_and_end_in_the_best_layout(
            nodes in prop::collection::vec((0..4u8, 0..3u8, any::<bool>(), prop::bool::weighted(0.2)), 1..10),
            target in 1..=7usize,
        ) {
            let member = |(id, (zone, priority, is_voter, is_dead)): (u64, (u8, u8, bool, bool))| Member {
                id: id.into(),
                zone: zone.to_string(),
                priority,
                is_voter: is_voter || id == 0,
                is_changing: false,
                condition: if is_dead && id > 0 { Condition::Dead } else { Condition::Stable },
            };
            let mut members = Vec::from_iter((0..).zip(nodes).map(member));
            let mut leader = NodeId::new(0);
            prop_assume!(has_majority(&members));
            let alive = Vec::from_iter(members.iter().filter(|it| it.condition == Condition::Stable).cloned());
            settle(&mut leader, target, &mut members);

            let voters = Vec::from_iter(members.iter().filter(|it| it.is_voter));
            if alive.len() >= target {
                let zones = |members: &[&Member]| BTreeSet::from_iter(members.iter().map(|it| it.zone.clone())).len();
                prop_assert_eq!((members.len(), voters.len()), (alive.len(), target));
                prop_assert_eq!(zones(&voters), zones(&Vec::from_iter(&alive)).min(target));
                let priority = members.iter().find(|it| it.id == leader).map(|it| it.priority);
                prop_assert_eq!(priority, alive.iter().map(|it| it.priority).max());
            } else {
                prop_assert!(members.len() == alive.len() || voters.len() <= 3);
            }
        }
    }
}
