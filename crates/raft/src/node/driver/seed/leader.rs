//! What a leader remembers between its decisions, and how it turns one into a request.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::NodeId;
use tokio::time::Instant;

use super::autopilot::{Condition, Member, Planner};
use super::{SeedState, agreement};
use crate::engine::{AdminRequest, Overview};
use crate::types::entry::{Index, Term};
use crate::types::membership::{Change, Report};
use crate::types::seed::{Action, Autopilot, Reason, Seed};

/// One term's observations. A new leader starts all timers again.
#[derive(Default)]
pub(super) struct Leader {
    pub(super) term: Term,
    timers: BTreeMap<NodeId, Timers>,
    /// The members at the previous decision.
    members: Option<Vec<NodeId>>,
    /// The actions that have failed or changed nothing, and since when they are not repeated.
    held: Vec<(Action, Instant)>,
    /// The voters that a recent stop check has counted on. The node that asked may be about to stop, so these
    /// keep their votes.
    counted: Vec<NodeId>,
}

/// Since when a member has been in each condition without a break.
#[derive(Clone, Copy, Default)]
struct Timers {
    keeping_up_since: Option<Instant>,
    /// It is silent, or a voter that is too slow or whose vote does not count.
    failing_since: Option<Instant>,
    silent_since: Option<Instant>,
    backlog: Option<Backlog>,
    /// When it first failed after it was last stable. A short recovery does not reset this.
    unstable_since: Option<Instant>,
}

/// The progress of a member that has not caught up.
#[derive(Clone, Copy)]
struct Backlog {
    /// The start of the current window, and the commit index and the member's lag then.
    since: Instant,
    commit: Index,
    lag: u64,
    /// It has stalled, or has ended a window further behind and without the entries from before it.
    is_too_slow: bool,
}

impl Backlog {
    fn next(previous: Option<Self>, commit: Index, lag: u64, window: Duration) -> Self {
        let new = Self { since: Instant::now(), commit, lag, is_too_slow: false };
        match previous {
            Some(old) if old.is_too_slow || old.since.elapsed() < window => old,
            Some(old) => {
                Self { is_too_slow: lag > old.lag && commit.saturating_sub(lag) < old.commit, ..new }
            }
            None => new,
        }
    }
}

impl Leader {
    pub(super) fn new(term: Term) -> Self {
        Self { term, ..Self::default() }
    }

    /// Updates each member's timers from the engine's report. `window` is the autopilot's `stable_after`.
    pub(super) fn observe(&mut self, report: &Report, overview: &Overview, window: Duration) {
        let now = Instant::now();
        let configuration = &report.configuration;
        self.counted =
            overview.counted.iter().filter(|(_, ago)| **ago < window).map(|(node, _)| *node).collect();
        self.timers.retain(|node, _| configuration.members.contains(*node));
        for node in configuration.members.keys() {
            let replica = report.replicas.get(node).filter(|replica| replica.lag.is_some());
            let timers = self.timers.entry(*node).or_default();
            let is_stalled = overview.stalled.contains(node);
            let lag = replica.filter(|replica| !replica.caught_up).and_then(|replica| replica.lag);
            timers.backlog =
                lag.map(|lag| Backlog::next(timers.backlog, overview.status.commit, lag, window));
            if let Some(backlog) = &mut timers.backlog {
                backlog.is_too_slow |= is_stalled;
            }
            let is_too_slow = timers.backlog.is_some_and(|backlog| backlog.is_too_slow);
            // A promotion that cannot finish holds up all other changes.
            let is_changing = configuration.members.get(*node).is_some_and(|member| member.pending.is_some());
            let fails = replica.is_none()
                || (is_changing && is_too_slow)
                || (configuration.voters.contains(*node) && (!report.is_healthy_voter(*node) || is_too_slow));
            let keeps_up = !fails && replica.is_some_and(|replica| replica.caught_up);
            for (since, holds) in [
                (&mut timers.keeping_up_since, keeps_up),
                (&mut timers.failing_since, fails),
                (&mut timers.silent_since, replica.is_none()),
            ] {
                *since = holds.then(|| since.unwrap_or(now));
            }
            if fails {
                timers.unstable_since.get_or_insert(now);
            } else if timers.keeping_up_since.is_some_and(|since| now - since >= window) {
                timers.unstable_since = None;
            }
        }
    }

    /// Chooses the next action. New addresses and new members come first, and then the autopilot's steps.
    pub(super) fn decide(
        &mut self,
        id: NodeId,
        seed: &Seed,
        report: &Report,
        state: &mut SeedState,
    ) -> Option<(Action, Reason)> {
        let settings = seed.autopilot.unwrap_or_default();
        let members = &report.configuration.members;
        // A wish to join from before a removal must not undo it. A node that still wants to join says so
        // again.
        let previous = self.members.replace(members.keys().copied().collect());
        for (node, heard) in &mut state.heard {
            heard.introduction.wants_to_join &=
                previous.as_ref().is_some_and(|members| !members.contains(node));
        }
        let is_voter = |node: &&NodeId| {
            report.configuration.voters.contains(**node)
                || members.get(**node).is_some_and(|it| it.pending.is_some())
        };
        let is_restored = seed.autopilot.is_none() && !report.configuration.predecessors.is_empty();
        let is_short = members.keys().filter(is_voter).count() < seed.size;
        let is_stuck = |node: &&NodeId| {
            let silent = self.timers.get(node).and_then(|timers| timers.silent_since);
            is_voter(node)
                && !report.configuration.voters.contains(**node)
                && silent.is_some_and(|since| since.elapsed() >= settings.stable_after)
        };
        let mut steps = Vec::new();
        for (node, theirs) in state.recent(seed.interval).chain([(id, &state.own)]) {
            let address = theirs.address.clone();
            match members.get(node) {
                _ if address.is_empty() => {}
                Some(member) if member.address != address => {
                    steps.push((Action::SetAddress(node, address), Reason::Moved))
                }
                None if theirs.wants_to_join && seed.autopilot.is_some() => {
                    steps.push((Action::Add(node, address), Reason::Joined))
                }
                None if theirs.wants_to_join && is_restored && theirs.instance.is_none() => match is_short {
                    true => steps.push((Action::AddVoter(node, address), Reason::Restored)),
                    // A joiner that has died before it got its vote makes room.
                    false => steps.extend(
                        members.keys().find(is_stuck).map(|it| (Action::Remove(*it), Reason::Restored)),
                    ),
                },
                _ => {}
            }
        }
        let members =
            Vec::from_iter(members.keys().map(|node| self.member(*node, id, &settings, report, state)));
        let planner =
            Planner { leader: id, target: self.target(id, seed, &members, state), members: &members };
        if seed.autopilot.is_none() {
            state.settled = members.iter().map(|member| member.id).collect();
        } else if !report.configuration.is_joint() {
            state.settled = planner.settled().collect();
            steps.extend(planner.steps().into_iter().filter(|step| match step {
                (Action::Demote(voter), Reason::TooManyVoters) => self.may_demote(*voter, &members),
                (_, Reason::Zones | Reason::Priority) => self.counted.is_empty(),
                (Action::Swap { voter, .. }, _) => !self.counted.contains(voter),
                _ => true,
            }));
        }
        self.held.retain(|(action, since)| match action {
            Action::Keep(_) => steps.iter().any(|step| step.0 == *action),
            // The member is unhealthy until then.
            Action::SetAddress(..) => since.elapsed() < settings.stable_after.min(2 * seed.interval),
            _ => since.elapsed() < settings.stable_after,
        });
        steps.into_iter().find(|(action, _)| self.held.iter().all(|(held, _)| held != action))
    }

    /// The number of voters to keep.
    ///
    /// A voter has a say until it is dead, and a learner only while it answers. The old ID of a node that got
    /// a new disk is a silent learner until it is removed, and must not hold up a change of the size.
    fn target(&self, leader: NodeId, seed: &Seed, members: &[Member], state: &SeedState) -> usize {
        let wanted = |member: &Member| {
            let heard = state.heard.get(&member.id)?;
            // A member that runs may have restarted with other settings since an earlier term.
            let is_current =
                heard.at.elapsed() <= 2 * seed.interval || member.condition <= Condition::Failing;
            is_current.then(|| agreement::wanted_voters(&heard.introduction, seed))
        };
        let has_say = |member: &&Member| match member.is_voter {
            true => member.condition > Condition::Dead,
            false => member.condition > Condition::Failing,
        };
        let others = members.iter().filter(|it| it.id != leader).filter(has_say);
        let voters = members.iter().filter(|it| it.is_voter).count();
        agreement::target(voters, seed.voters(), others.map(wanted))
    }

    /// Whether a surplus voter can lose its vote without invalidating the answer to a recent stop check.
    fn may_demote(&self, voter: NodeId, members: &[Member]) -> bool {
        let is_failing = members.iter().any(|it| it.id == voter && it.condition <= Condition::Failing);
        // Neither of two voters is ever told that it may stop.
        let are_two = members.iter().filter(|it| it.is_voter).count() == 2;
        self.counted.is_empty() || are_two || (is_failing && !self.counted.contains(&voter))
    }

    /// Lets the other steps go first for a while.
    pub(super) fn hold(&mut self, action: Action) {
        self.held.push((action, Instant::now()));
    }

    fn member(
        &self,
        id: NodeId,
        leader: NodeId,
        settings: &Autopilot,
        report: &Report,
        state: &SeedState,
    ) -> Member {
        let Timers { keeping_up_since, failing_since, silent_since, unstable_since, .. } =
            self.timers.get(&id).copied().unwrap_or_default();
        let lasts =
            |since: Option<Instant>, time: Duration| since.is_some_and(|since| since.elapsed() >= time);
        let condition = match failing_since {
            _ if lasts(silent_since, settings.remove_after) => Condition::Dead,
            Some(_) if lasts(unstable_since, settings.stable_after) => Condition::Unavailable,
            Some(_) => Condition::Failing,
            None if lasts(keeping_up_since, settings.stable_after) => Condition::Stable,
            None => Condition::Recovering,
        };
        let introduction = if id == leader {
            Some(&state.own)
        } else {
            state.heard.get(&id).map(|heard| &heard.introduction)
        };
        Member {
            id,
            zone: introduction.map(|introduction| introduction.zone.clone()).unwrap_or_default(),
            priority: introduction.map_or(0, |introduction| introduction.priority),
            is_voter: report.configuration.voters.contains(id),
            is_changing: report.configuration.members.get(id).is_some_and(|member| member.pending.is_some()),
            condition,
        }
    }
}

/// The request for an action that was chosen at this version of the configuration, unless it changes nothing.
pub(super) fn request(action: &Action, version: u64) -> Option<AdminRequest> {
    // A new process often gets the address of a dead member.
    let change = Change::new().if_version(version).allow_shared_addresses();
    Some(AdminRequest::Change(match action {
        Action::Add(node, address) => change.add_learner(*node, address),
        Action::AddVoter(node, address) => change.add_voter(*node, address),
        Action::SetAddress(node, address) => change.set_address(*node, address),
        Action::Promote(nodes) => nodes.iter().fold(change, |change, node| change.add_voter(*node, "")),
        Action::Demote(node) => change.add_learner(*node, ""),
        Action::Swap { voter, learner } => change.add_learner(*voter, "").add_voter(*learner, ""),
        Action::Remove(node) => change.remove(*node),
        Action::TransferLeadership(node) => return Some(AdminRequest::TransferLeadership(*node)),
        Action::Keep(_) => return None,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_member_that_falls_further_behind_is_too_slow() {
        let window = Duration::from_secs(10);
        // It is far away; it is catching up; it gets half of the entries.
        for (before, after, is_too_slow) in [(5, 9, false), (900, 500, false), (200, 250, true)] {
            let first = Backlog::next(None, 1000, before, window);
            tokio::time::sleep(window).await;
            assert_eq!(Backlog::next(Some(first), 1100, after, window).is_too_slow, is_too_slow);
        }
    }
}
