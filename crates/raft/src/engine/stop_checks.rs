//! Whether the other voters could do without this node.
//!
//! The node asks them anew for each check, because a leader takes an election timeout to miss a voter. Each
//! one that is ready syncs its disk and tells all others, which pass that on. So the check sees a stalled
//! disk in an idle cluster, and two followers that could not elect a leader because they do not reach each
//! other.
//!
//! A node that wants a reservation says that it is unready from before it asks. Of two, at least one
//! therefore sees the other. The leader hears it too, and makes no membership change that needs this node.
//!
//! A yes assumes that the voters stay the same until the node stops. So the leader hears of each check, also
//! a learner's, and its autopilot then postpones the changes that can wait, and leaves each voter that was
//! ready its vote.

mod survey;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use self::survey::{Survey, Voter, other_voters};
use super::Output;
use super::consensus::{State, replication};
use super::interface::CALLS_MAX;
use super::report::report;
use super::sender::Sender;
use super::status::Status;
use super::versions::Versions;
use crate::types::envelope::{Control, Obstacle, StopCheck};
use crate::types::error::AdminError;

#[derive(Clone, Debug, Default)]
pub(super) struct StopChecks {
    checks: Vec<Check>,
    next_poll: Time,
    /// Until when this node may stop without asking again.
    reserved_until: Time,
    /// A node steps down just before it stops, whether or not it has asked.
    stepping_down_until: Time,
    /// When each other voter last said that it is ready. For this node: when it last heard of any check.
    last_counted: BTreeMap<NodeId, Time>,
    /// Whether the node waits for its address to be recorded, or for its role.
    pub(super) is_unsettled: bool,
}

#[derive(Clone, Debug)]
struct Check {
    id: u64,
    number: u64,
    reservation: Duration,
    began: Time,
    survey: Survey,
}

impl StopChecks {
    #[inline]
    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.checks.is_empty()).then_some(self.next_poll)
    }

    /// Keeps the reasons why the peers must not rely on this process. The checks end with the engine that
    /// this one replaces.
    pub(super) fn inherit(&mut self, old: &Self) {
        let Self {
            checks: _,
            next_poll: _,
            last_counted: _,
            reserved_until,
            stepping_down_until,
            is_unsettled,
        } = *old;
        self.reserved_until = reserved_until;
        self.stepping_down_until = stepping_down_until;
        // The seed task reports only changes.
        self.is_unsettled = is_unsettled;
    }

    /// Whether this node has a reservation.
    #[inline]
    pub(super) fn is_reserved(&self, state: &State) -> bool {
        state.now < self.reserved_until
    }

    pub(super) fn stepping_down(&mut self, state: &State) {
        self.stepping_down_until = state.now + state.config.election_timeout_max;
    }

    /// Whether this node has a reservation, or is asking for one.
    #[inline]
    pub(super) fn may_stop(&self, state: &State) -> bool {
        self.is_reserved(state) || self.checks.iter().any(Check::reserves)
    }

    /// For each node that an answer may have counted on: how long ago that check has certainly ended.
    #[cfg_attr(not(feature = "driver"), allow(dead_code))]
    pub(super) fn counted(&self, state: &State) -> BTreeMap<NodeId, Duration> {
        let longest = state.config.election_timeout_max.saturating_mul(2);
        self.last_counted.iter().map(|(node, at)| (*node, state.now.since(*at + longest))).collect()
    }

    pub(super) fn request(
        &mut self,
        state: &mut State,
        versions: &Versions,
        id: u64,
        reservation: Duration,
        is_removed: bool,
    ) {
        if self.checks.len() >= CALLS_MAX {
            return state.outbox.push(Output::AdminDone { id, result: Err(AdminError::Overloaded) });
        }
        let check = Check {
            id,
            number: state.unique(),
            reservation,
            began: state.now,
            survey: Survey::new(state.log.commit()),
        };
        let known = if is_removed { Some(Ok(())) } else { result_by_role(state) };
        match known {
            // The leader could be about to promote this learner.
            Some(Ok(())) if !is_removed && state.leader().is_some() => {}
            Some(result) => return self.finish(state, versions, &check, result),
            None => {}
        }
        if self.checks.is_empty() {
            self.next_poll = state.now + state.config.election_timeout_min;
        }
        self.last_counted.insert(state.node(), state.now);
        check.ask(state);
        self.checks.push(check);
    }

    pub(super) fn check_deadline(&mut self, state: &mut State, versions: &Versions) {
        if self.deadline().is_none_or(|deadline| deadline > state.now) {
            return;
        }
        self.next_poll = state.now + state.config.election_timeout_min;
        for check in std::mem::take(&mut self.checks) {
            let end = check.began + state.config.election_timeout_max.saturating_mul(2);
            if end <= state.now {
                let result = result_by_role(state).unwrap_or_else(|| check.survey.result(state));
                self.finish(state, versions, &check, result);
            } else {
                self.next_poll = self.next_poll.min(end);
                check.ask(state);
                self.checks.push(check);
            }
        }
    }

    #[cold]
    pub(super) fn received(
        &mut self,
        state: &mut State,
        versions: &Versions,
        own: &Status,
        sender: &Sender,
        number: u64,
        step: StopCheck,
    ) {
        let from = sender.node;
        let at = self.checks.iter().position(|check| check.number == number);
        if matches!(step, StopCheck::Ready { .. }) {
            self.last_counted.retain(|node, _| state.configuration().members.contains(*node));
            self.last_counted.insert(from, state.now);
        }
        match (step, at.map(|at| &mut self.checks[at].survey)) {
            (StopCheck::Request { reserves }, _) => {
                self.last_counted.insert(state.node(), state.now);
                if reserves {
                    replication::peer_is_absent(state, from);
                }
                self.reply(state, own, from, number);
            }
            (StopCheck::Absent, _) => replication::peer_is_absent(state, from),
            (StopCheck::Ready { origin, .. }, _) if origin != state.node() => {
                state.send_control(origin, Control::StopCheck(number, StopCheck::Heard(from)));
            }
            (StopCheck::Ready { leader, version, commit, last, applied, .. }, Some(survey)) => {
                survey.require(from, commit, applied);
                survey.answered(
                    from,
                    Ok(Voter { store: sender.store, term: sender.term, leader, version, last, applied }),
                );
            }
            (StopCheck::Unready(obstacle), Some(survey)) => survey.answered(from, Err(obstacle)),
            (StopCheck::Heard(node), Some(survey)) => survey.delivered(node, from),
            (_, None) => {}
        }
        let Some(at) = at else { return };
        let result = match result_by_role(state) {
            Some(_) if !self.checks[at].survey.has_leader(state) => return,
            Some(result) => {
                let check = self.checks.remove(at);
                return self.finish(state, versions, &check, result);
            }
            None => self.checks[at].survey.result(state),
        };
        // The lower ID goes first.
        let yields = step == StopCheck::Unready(Obstacle::Reserving)
            && from < state.node()
            && self.checks[at].reserves();
        if result.is_ok() || yields {
            let check = self.checks.remove(at);
            self.finish(state, versions, &check, result.map_err(|_| format!("node {from} is about to stop")));
        }
    }

    /// Answers a check. A yes starts its reservation.
    fn finish(&mut self, state: &mut State, versions: &Versions, check: &Check, result: Result<(), String>) {
        let result = match result {
            Ok(()) => {
                self.reserved_until = self.reserved_until.max(state.now + check.reservation);
                Ok(report(state, versions, self.is_reserved(state)).members(state.leader()))
            }
            Err(reason) => Err(AdminError::UnsafeToStop(reason)),
        };
        state.outbox.push(Output::AdminDone { id: check.id, result });
    }

    /// Answers another node's check. A ready node answers only after a sync, which shows that its disk works.
    fn reply(&self, state: &mut State, own: &Status, origin: NodeId, number: u64) {
        let version = state.configuration().version;
        let is_healthy = own.is_caught_up() && !own.has_damaged_log;
        let obstacle = match own.leader {
            _ if state.now < self.reserved_until.max(self.stepping_down_until) => Obstacle::Stopping,
            _ if self.checks.iter().any(Check::reserves) => Obstacle::Reserving,
            None => Obstacle::Unhealthy,
            Some(_) if !is_healthy || self.is_unsettled => Obstacle::Unhealthy,
            Some(_) if version > own.commit => Obstacle::Changing,
            Some(leader) => {
                state.rewrite_hard_state();
                let mut receivers = other_voters(state);
                receivers.insert(origin);
                let ready = StopCheck::Ready {
                    origin,
                    leader,
                    version,
                    commit: own.commit,
                    last: own.last.index,
                    applied: own.applied,
                };
                for to in receivers {
                    state.outbox.push_after_sync(state.control(to, Control::StopCheck(number, ready)));
                }
                return;
            }
        };
        state.send_control(origin, Control::StopCheck(number, StopCheck::Unready(obstacle)));
    }
}

impl Check {
    fn reserves(&self) -> bool {
        !self.reservation.is_zero()
    }

    fn ask(&self, state: &mut State) {
        for voter in other_voters(state) {
            state.send_control(
                voter,
                Control::StopCheck(self.number, StopCheck::Request { reserves: self.reserves() }),
            );
        }
    }
}

/// The answer, if it does not depend on the other voters. A learner gets no vote before it has stored the
/// pending change.
fn result_by_role(state: &State) -> Option<Result<(), String>> {
    let current = state.configuration();
    let votes = state.has_vote_in(current) || state.has_vote_in(state.log.committed_configuration());
    let is_changing = current.members.get(state.node()).is_some_and(|own| own.pending.is_some());
    let other = |node| if node == state.node() { None } else { *current.voters.get(node)? };
    let reason = match votes {
        false if is_changing => "this node is in an unfinished membership change",
        false => return Some(Ok(())),
        true if !current.is_joint() && !current.has_quorum(other) => {
            "the other voters are too few for a majority; add one"
        }
        true => return None,
    };
    Some(Err(reason.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_log_does_not_make_a_node_look_available() {
        let until = Time::from_millis(5);
        let old = StopChecks { is_unsettled: true, stepping_down_until: until, ..StopChecks::default() };
        let mut new = StopChecks::default();
        new.inherit(&old);
        assert!(new.is_unsettled);
        assert_eq!(new.stepping_down_until, until);
    }
}
