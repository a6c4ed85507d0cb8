//! Administrative calls, on the node that received them.
//!
//! The node polls the leader for a [`Report`] and decides from that. A change is sent as a compare-and-set on
//! the configuration's version, so resending it to any leader applies it at most once. Before that, the node
//! greets the new members, to refuse one that belongs to another cluster.

use quorate_core::{NodeId, Time};

use super::clocks::Clocks;
use super::consensus::State;
use super::consensus::leader_transfer::{LeaderTransfer, successor};
use super::interface::CALLS_MAX;
use super::member_list::{self, MemberList};
use super::readiness::Readiness;
use super::report::report;
use super::stop_checks::StopChecks;
use super::versions::{self, Versions};
use super::{AdminRequest, Output, greeting};
use crate::types::envelope::Control;
use crate::types::error::{AdminError, Misconfiguration};
use crate::types::membership::{Change, Configuration, Members, Report};

#[derive(Clone, Debug, Default)]
pub(super) struct Admin {
    calls: Vec<Call>,
    /// The number of the latest query.
    sequence: u64,
    next_poll: Time,
}

/// The other parts that a call needs.
pub(super) struct Context<'a> {
    pub(super) transfer: &'a mut LeaderTransfer,
    pub(super) member_list: &'a MemberList,
    pub(super) readiness: &'a Readiness,
    pub(super) stop_checks: &'a StopChecks,
    pub(super) versions: &'a Versions,
    pub(super) clocks: &'a Clocks,
}

impl Context<'_> {
    fn members(&self, state: &State) -> Members {
        self.member_list.members(state, self.versions, self.stop_checks)
    }
}

#[derive(Clone, Debug)]
struct Call {
    id: u64,
    request: AdminRequest,
    /// A random number that a change writes into the configuration, by which the call recognizes its own
    /// effect.
    token: u64,
    began: Time,
    /// Reports for earlier queries are older than the call.
    first_query: u64,
    /// The latest request to the leader. Once there is one, a timeout has an unknown outcome.
    sent: Option<Control>,
    greeting: Option<Greeting>,
}

/// The hellos to the members that a change adds.
#[derive(Clone, Debug)]
struct Greeting {
    /// The nodes that have not answered.
    silent: Vec<NodeId>,
    /// Until when their answers are awaited.
    until: Time,
}

#[expect(clippy::large_enum_variant, reason = "it is never stored")]
enum Step {
    Wait,
    Send(Control),
    Done,
}

impl Call {
    fn is_greeting(&self, node: NodeId) -> bool {
        self.sent.is_none() && self.greeting.as_ref().is_some_and(|greeting| greeting.silent.contains(&node))
    }

    /// Like [`step`](Self::step), but checks the new members before a change is first sent.
    fn checked_step(
        &self,
        state: &State,
        versions: &Versions,
        report: &Report,
        leader: NodeId,
    ) -> Result<Step, AdminError> {
        let step = self.step(state, versions, report, leader)?;
        if let (Step::Send(Control::Configure(next)), None) = (&step, &self.sent) {
            versions::check_new_members(state, next)?;
        }
        Ok(step)
    }

    /// What a leader's report means for this call.
    fn step(
        &self,
        state: &State,
        versions: &Versions,
        report: &Report,
        leader: NodeId,
    ) -> Result<Step, AdminError> {
        match self.request {
            AdminRequest::Members => Ok(Step::Done),
            AdminRequest::StepDown
            | AdminRequest::Snapshot
            | AdminRequest::ReserveStop(_)
            | AdminRequest::KeepReplica => Ok(Step::Wait),
            AdminRequest::TransferLeadership(target) if target == leader => Ok(Step::Done),
            AdminRequest::TransferLeadership(target) => {
                if self.sent.is_some() || report.is_healthy_voter(target) {
                    Ok(Step::Send(Control::Transfer(target)))
                } else if report.configuration.members.contains(target) {
                    Err(AdminError::CannotLead(target))
                } else {
                    Err(AdminError::UnknownMember(target))
                }
            }
            AdminRequest::Change(ref change) => {
                self.change_step(change, report, state.config.configuration_bytes_max)
            }
            AdminRequest::CommitVersion(version) => self.commit_step(state, versions, report, version),
        }
    }

    fn commit_step(
        &self,
        state: &State,
        versions: &Versions,
        report: &Report,
        version: u32,
    ) -> Result<Step, AdminError> {
        if report.configuration.application_version() >= version {
            return Ok(Step::Done);
        }
        // A member that has just become ready may not have told the leader yet.
        let is_early = state.now.since(self.began)
            < state.config.election_timeout_max.min(state.config.proposal_timeout / 2);
        match versions.requested_configuration(state, report, version) {
            _ if versions.is_trial_pending() || report.configuration.is_joint() => Ok(Step::Wait),
            Ok(next) => Ok(Step::Send(Control::Configure(next))),
            Err(_) if is_early || self.sent.is_some() => Ok(Step::Wait),
            Err(node) => Err(AdminError::VersionNotDeclared { node, version }),
        }
    }

    fn change_step(&self, change: &Change, report: &Report, bytes_max: usize) -> Result<Step, AdminError> {
        let committed = &report.configuration;
        if committed.changes.contains(&self.token) {
            return match change.result(committed) {
                Some(result) => result.map(|()| Step::Done),
                None => Ok(Step::Wait),
            };
        }
        if let Some(Control::Configure(sent)) = &self.sent {
            if committed.version <= sent.version {
                return Ok(Step::Send(Control::Configure(sent.clone())));
            }
            if may_have_dropped_token(committed, sent) {
                return Err(AdminError::Superseded);
            }
        }
        if committed.is_joint() {
            return Ok(Step::Wait);
        }
        let next = change.record(report, self.token)?;
        if next.stored_bytes_max() > bytes_max {
            return Err(AdminError::TooLarge { len: next.stored_bytes_max(), max: bytes_max });
        }
        Ok(Step::Send(Control::Configure(next)))
    }
}

/// Whether so many changes have followed that the configuration no longer shows if the one that was sent is
/// among them.
fn may_have_dropped_token(committed: &Configuration, sent: &Configuration) -> bool {
    committed.changes.len() >= Change::TOKENS_KEPT && !sent.changes.contains(&committed.changes[0])
}

impl Admin {
    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.calls.is_empty()).then_some(self.next_poll)
    }

    pub(super) fn poll_at(&mut self, time: Time) {
        self.next_poll = time;
    }

    pub(super) fn is_adding(&self, node: NodeId) -> bool {
        self.calls.iter().any(|call| call.is_greeting(node))
    }

    pub(super) fn request(
        &mut self,
        state: &mut State,
        context: &mut Context<'_>,
        id: u64,
        request: AdminRequest,
    ) {
        if self.calls.len() >= CALLS_MAX {
            return answer(state, id, Err(AdminError::Overloaded));
        }
        let mut sent = None;
        if let AdminRequest::StepDown = request {
            if state.leader() != Some(state.node()) {
                return answer(state, id, Ok(context.members(state)));
            }
            let Some(successor) = successor(state) else {
                return answer(state, id, Err(AdminError::NoSuccessor));
            };
            context.transfer.begin_now(state, successor);
            sent = Some(Control::Transfer(successor));
        }
        let token = state.unique();
        let first_query = self.sequence + 1;
        self.calls.push(Call { id, request, token, began: state.now, first_query, sent, greeting: None });
        self.poll_at(state.now);
    }

    /// Answers the calls that need no report or are overdue, and asks the leader for a report for the others.
    pub(super) fn poll(&mut self, state: &mut State, context: &mut Context<'_>) {
        if self.deadline().is_none_or(|deadline| deadline > state.now) {
            return;
        }
        self.poll_at(state.now + state.config.heartbeat_interval);
        for call in std::mem::take(&mut self.calls) {
            match self.local_result(state, context, &call) {
                Some(result) => answer(state, call.id, result),
                None => self.calls.push(call),
            }
        }
        if self.calls.is_empty() || state.identity().instance.is_none() {
            return;
        }
        // No leader contacts a node that was removed while its request was in flight.
        let is_in_doubt = self.calls.iter().any(|call| call.sent.is_some());
        let asked = if state.leader().is_none() && is_in_doubt {
            state.peers()
        } else {
            Vec::from_iter(state.leader())
        };
        self.sequence += 1;
        for node in asked {
            if node != state.node() {
                state.send_control(node, Control::Query { boot: state.boot, sequence: self.sequence });
            } else if let Some(report) = answer_query(state, context.versions, context.stop_checks) {
                self.report_received(state, context, node, self.sequence, &report);
            }
        }
    }

    /// The answer that this node can give without a report.
    fn local_result(
        &self,
        state: &State,
        context: &Context<'_>,
        call: &Call,
    ) -> Option<Result<Members, AdminError>> {
        let follows = state.leader().is_some_and(|leader| leader != state.node());
        let committed = state.log.committed_configuration();
        let timeout = match &call.request {
            AdminRequest::StepDown if follows => return Some(Ok(context.members(state))),
            AdminRequest::StepDown => state.config.election_timeout_max,
            _ if call.sent.is_none() && state.leader().is_none() && context.readiness.is_removed(state) => {
                return Some(Err(AdminError::Misconfigured(state.not_member())));
            }
            // A node that removed itself may never hear from a leader again.
            AdminRequest::Change(change)
                if state.leader().is_none() && committed.changes.contains(&call.token) =>
            {
                match change.result(committed) {
                    Some(result) => return Some(result.map(|()| context.members(state))),
                    None => state.config.change_timeout,
                }
            }
            AdminRequest::Change(_) if call.sent.is_some() => state.config.change_timeout,
            AdminRequest::CommitVersion(_) if state.leader().is_some() => state.config.change_timeout,
            _ => state.config.proposal_timeout,
        };
        if state.now.since(call.began) < timeout {
            return None;
        }
        Some(match state.problem() {
            _ if call.sent.is_some() => Err(AdminError::TimedOut),
            Some(problem) => Err(AdminError::Misconfigured(problem)),
            None => Err(AdminError::NoLeader),
        })
    }

    pub(super) fn report_received(
        &mut self,
        state: &mut State,
        context: &mut Context<'_>,
        leader: NodeId,
        sequence: u64,
        report: &Report,
    ) {
        for mut call in std::mem::take(&mut self.calls) {
            let step = if sequence >= call.first_query {
                call.checked_step(state, context.versions, report, leader)
            } else {
                Ok(Step::Wait)
            };
            match step {
                Ok(Step::Wait) => self.calls.push(call),
                // The report proves that no earlier request of this call can still take effect.
                Ok(Step::Send(Control::Configure(next)))
                    if context.readiness.is_removed(state)
                        && call.sent.as_ref() != Some(&Control::Configure(next.clone())) =>
                {
                    answer(state, call.id, Err(AdminError::Misconfigured(state.not_member())));
                }
                Ok(Step::Send(_)) if state.leader() != Some(leader) => self.calls.push(call),
                Ok(Step::Send(Control::Configure(next)))
                    if self.must_greet(state, &mut call, report, &next) =>
                {
                    let nodes =
                        call.greeting.as_ref().map(|greeting| greeting.silent.clone()).unwrap_or_default();
                    self.calls.push(call);
                    for node in nodes {
                        let address = next.members.get(node).map_or("", |member| &member.address);
                        state.set_address(node, next.version, address);
                        greeting::greet_new_member(state, context.versions, context.clocks, node);
                    }
                }
                Ok(Step::Send(control)) => {
                    call.sent = Some(control.clone());
                    self.calls.push(call);
                    match control {
                        Control::Configure(next) if leader == state.node() => {
                            member_list::change_requested(
                                state,
                                context.transfer,
                                context.versions,
                                context.clocks,
                                next,
                            );
                        }
                        Control::Transfer(target) if leader == state.node() => {
                            context.transfer.begin(state, target)
                        }
                        control => state.send_control(leader, control),
                    }
                }
                Ok(Step::Done) => answer(
                    state,
                    call.id,
                    Ok(context.member_list.duplicates.mark(state, report.members(Some(leader)))),
                ),
                Err(error) => answer(state, call.id, Err(error)),
            }
        }
    }

    /// Whether to wait for new members to answer a hello. One that is not running yet is added all the same.
    fn must_greet(&self, state: &State, call: &mut Call, report: &Report, next: &Configuration) -> bool {
        let is_new = |node: &NodeId| *node != state.node() && !report.configuration.members.contains(*node);
        let silent =
            next.members.keys().copied().filter(|node| is_new(node) && state.recent_hello(*node).is_none());
        let until = (state.now + state.config.election_timeout_max)
            .min(call.began + state.config.proposal_timeout.mul_f32(0.9));
        let greeting = call.greeting.get_or_insert(Greeting { silent: Vec::new(), until });
        greeting.silent = silent.collect();
        call.sent.is_none() && !greeting.silent.is_empty() && state.now < greeting.until
    }

    /// Refuses the changes that would add a node of an unrelated cluster.
    pub(super) fn refuse_to_add(&mut self, state: &mut State, peer: NodeId) {
        for call in std::mem::take(&mut self.calls) {
            if call.is_greeting(peer) {
                answer(
                    state,
                    call.id,
                    Err(AdminError::Misconfigured(Misconfiguration::ForeignCluster { peer })),
                );
            } else {
                self.calls.push(call);
            }
        }
    }
}

/// A leader's report, once it can give a true one.
pub(super) fn answer_query(state: &State, versions: &Versions, stop_checks: &StopChecks) -> Option<Report> {
    can_report(state).then(|| report(state, versions, stop_checks.is_reserved(state)))
}

/// Whether this node leads, and knows what is committed and which peers are reachable.
pub(super) fn can_report(state: &State) -> bool {
    let Some(leadership) = state.leadership() else { return false };
    // A new leader would report peers as unreachable that have had no time to answer.
    let knows_peers = leadership.peers().values().all(|peer| peer.heard.is_some())
        || state.now.since(leadership.elected()) >= state.config.election_timeout_min;
    knows_peers && leadership.has_committed_in_term(state)
}

pub(super) fn answer(state: &mut State, id: u64, result: Result<Members, AdminError>) {
    state.outbox.push(Output::AdminDone { id, result });
}
