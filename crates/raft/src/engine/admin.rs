//! Administrative calls, on the node that received them.
//!
//! The node polls the leader for a [`Report`] and decides from that. A change is sent as a compare-and-set on
//! the configuration's version, so resending it to any leader applies it at most once. Before that, the node greets
//! the new members, to refuse one that belongs to another cluster.

use quorate_core::{BootId, NodeId, Time};

use super::{AdminRequest, Engine, EngineOutput, Role};
use crate::envelope::Control;
use crate::error::{AdminError, Misconfiguration};
use crate::membership::{Change, Configuration, Members, Report};

#[derive(Clone, Debug, Default)]
pub(super) struct AdminCalls {
    calls: Vec<Call>,
    /// The number of the latest query.
    sequence: u64,
    next_poll: Time,
}

#[derive(Clone, Debug)]
struct Call {
    id: u64,
    request: AdminRequest,
    token: u64,
    began: Time,
    /// Reports for earlier queries are older than the call.
    first_query: u64,
    /// The latest request to the leader. Once there is one, a timeout has an unknown outcome.
    sent: Option<Control>,
    /// The new members that were greeted, and until when their answers are awaited.
    greeted: Option<(Vec<NodeId>, Time)>,
}

#[expect(clippy::large_enum_variant, reason = "it is never stored")]
enum Step {
    Wait,
    Send(Control),
    Done,
}

impl AdminCalls {
    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.calls.is_empty()).then_some(self.next_poll)
    }

    pub(super) fn poll_at(&mut self, time: Time) {
        self.next_poll = time;
    }

    pub(super) fn is_adding(&self, node: NodeId) -> bool {
        self.calls.iter().any(|call| call.is_greeting(node))
    }
}

impl Call {
    fn is_greeting(&self, node: NodeId) -> bool {
        self.sent.is_none() && self.greeted.as_ref().is_some_and(|(nodes, _)| nodes.contains(&node))
    }

    fn step(&self, report: &Report, leader: NodeId, bytes_max: usize) -> Result<Step, AdminError> {
        match self.request {
            AdminRequest::Members => Ok(Step::Done),
            AdminRequest::StepDown | AdminRequest::Snapshot => Ok(Step::Wait),
            AdminRequest::TransferLeadership(target) if target == leader => Ok(Step::Done),
            AdminRequest::TransferLeadership(target) => {
                if self.sent.is_some() || report.is_healthy_voter(target) {
                    Ok(Step::Send(Control::Transfer(target)))
                } else if report.configuration.members.contains_key(&target) {
                    Err(AdminError::CannotLead(target))
                } else {
                    Err(AdminError::UnknownMember(target))
                }
            }
            AdminRequest::Change(ref change) => self.change_step(change, report, bytes_max),
        }
    }

    fn change_step(&self, change: &Change, report: &Report, bytes_max: usize) -> Result<Step, AdminError> {
        let committed = &report.configuration;
        if committed.changes.contains(&self.token) {
            return change.result(committed).map_or(Ok(Step::Wait), |result| result.map(|()| Step::Done));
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

fn may_have_dropped_token(committed: &Configuration, sent: &Configuration) -> bool {
    committed.changes.len() >= Change::TOKENS_KEPT && !sent.changes.contains(&committed.changes[0])
}

impl Engine {
    pub(super) fn admin_requested(&mut self, id: u64, request: AdminRequest) {
        if let AdminRequest::Snapshot = request {
            return self.snapshot_requested(id);
        }
        if self.admin.calls.len() >= CALLS_MAX {
            return self.answer_admin(id, Err(AdminError::Overloaded));
        }
        let mut sent = None;
        if let AdminRequest::StepDown = request {
            if self.leader != Some(self.config.node) {
                return self.answer_admin(id, Ok(self.members()));
            }
            let Some(successor) = self.successor() else {
                return self.answer_admin(id, Err(AdminError::NoSuccessor));
            };
            if let Some(leader) = self.leader_state() {
                leader.next_handover = Time::ZERO;
            }
            self.begin_handover(successor);
            sent = Some(Control::Transfer(successor));
        }
        let (token, first_query) = (self.unique(), self.admin.sequence + 1);
        self.admin.calls.push(Call { id, request, token, began: self.now, first_query, sent, greeted: None });
        self.admin.poll_at(self.now);
    }

    pub(super) fn poll_admin(&mut self) {
        if self.admin.deadline().is_none_or(|deadline| deadline > self.now) {
            return;
        }
        self.admin.poll_at(self.now + self.config.heartbeat_interval);
        for call in std::mem::take(&mut self.admin.calls) {
            match self.local_result(&call) {
                Some(result) => self.answer_admin(call.id, result),
                None => self.admin.calls.push(call),
            }
        }
        if self.admin.calls.is_empty() || self.identity.instance.is_none() {
            return;
        }
        // No leader contacts a node that was removed while its request was in flight.
        let is_in_doubt = self.admin.calls.iter().any(|call| call.sent.is_some());
        let asked =
            if self.leader.is_none() && is_in_doubt { self.peers() } else { Vec::from_iter(self.leader) };
        self.admin.sequence += 1;
        for node in asked {
            self.send_control(node, Control::Query { boot: self.boot, sequence: self.admin.sequence });
        }
    }

    /// The answer that this node can give without a report.
    fn local_result(&self, call: &Call) -> Option<Result<Members, AdminError>> {
        let format_1 = self.log.last() > 0 && self.identity.instance.is_none();
        let follows = self.leader.is_some_and(|leader| leader != self.config.node);
        let committed = self.configuration_at(self.commit);
        let timeout = match &call.request {
            AdminRequest::Members if format_1 => return Some(Ok(self.members())),
            AdminRequest::StepDown if follows => return Some(Ok(self.members())),
            AdminRequest::StepDown => self.config.election_timeout_max,
            _ if call.sent.is_none() && self.leader.is_none() && self.is_removed() => {
                return Some(Err(AdminError::Misconfigured(self.not_member())));
            }
            // A node that removed itself may never hear from a leader again.
            AdminRequest::Change(change)
                if self.leader.is_none() && committed.changes.contains(&call.token) =>
            {
                match change.result(committed) {
                    Some(result) => return Some(result.map(|()| self.members())),
                    None => self.config.change_timeout,
                }
            }
            AdminRequest::Change(_) if call.sent.is_some() => self.config.change_timeout,
            _ => self.config.proposal_timeout,
        };
        (self.now.since(call.began) >= timeout).then(|| match self.problem() {
            _ if call.sent.is_some() => Err(AdminError::TimedOut),
            Some(problem) => Err(AdminError::Misconfigured(problem)),
            None if format_1 => Err(AdminError::NotUpgraded),
            None => Err(AdminError::NoLeader),
        })
    }

    pub(super) fn query_received(&mut self, from: NodeId, boot: BootId, sequence: u64) {
        let Role::Leader(leader) = &self.role else { return };
        // A new leader would report peers as unreachable that have had no time to answer.
        let knows_peers = leader.peers.values().all(|peer| peer.heard.is_some())
            || self.now.since(leader.elected) >= self.config.election_timeout_min;
        if knows_peers && self.commit >= leader.first && !self.configuration_at(self.commit).is_format_1() {
            self.send_control(from, Control::Report { boot, sequence, report: self.report() });
        }
    }

    pub(super) fn report_received(&mut self, leader: NodeId, sequence: u64, report: &Report) {
        for mut call in std::mem::take(&mut self.admin.calls) {
            let step = (sequence >= call.first_query)
                .then(|| call.step(report, leader, self.config.configuration_bytes_max));
            let checked = |step| match &step {
                Step::Send(Control::Configure(next)) if call.sent.is_none() => {
                    self.check_new_members(next).map(|()| step)
                }
                _ => Ok(step),
            };
            match step.unwrap_or(Ok(Step::Wait)).and_then(checked) {
                Ok(Step::Wait) => self.admin.calls.push(call),
                // The report proves that no earlier request of this call can still take effect.
                Ok(Step::Send(Control::Configure(next)))
                    if self.is_removed() && call.sent.as_ref() != Some(&Control::Configure(next.clone())) =>
                {
                    self.answer_admin(call.id, Err(AdminError::Misconfigured(self.not_member())));
                }
                Ok(Step::Send(_)) if self.leader != Some(leader) => self.admin.calls.push(call),
                Ok(Step::Send(Control::Configure(next))) if self.must_greet(&mut call, report, &next) => {
                    let nodes = call.greeted.clone().unwrap_or_default().0;
                    self.admin.calls.push(call);
                    for node in nodes {
                        let address = next.members.get(&node).map_or("", |member| &member.address);
                        self.set_address(node, next.version, address);
                        self.send_hello(node, false);
                    }
                }
                Ok(Step::Send(control)) => {
                    call.sent = Some(control.clone());
                    self.admin.calls.push(call);
                    self.send_control(leader, control);
                }
                Ok(Step::Done) => {
                    self.answer_admin(call.id, Ok(self.mark_duplicates(report.members(Some(leader)))))
                }
                Err(error) => self.answer_admin(call.id, Err(error)),
            }
        }
    }

    /// Whether to wait for new members to answer a hello. One that is not running yet is added all the same.
    fn must_greet(&self, call: &mut Call, report: &Report, next: &Configuration) -> bool {
        let is_new =
            |node: &NodeId| *node != self.config.node && !report.configuration.members.contains_key(node);
        let silent =
            next.members.keys().copied().filter(|node| is_new(node) && self.recent_hello(*node).is_none());
        let until = (self.now + self.config.election_timeout_max)
            .min(call.began + self.config.proposal_timeout.mul_f32(0.9));
        let (nodes, until) = call.greeted.get_or_insert((Vec::new(), until));
        *nodes = silent.collect();
        call.sent.is_none() && !nodes.is_empty() && self.now < *until
    }

    /// Refuses the changes that would add a node of an unrelated cluster.
    pub(super) fn refuse_to_add(&mut self, peer: NodeId) {
        for call in std::mem::take(&mut self.admin.calls) {
            if call.is_greeting(peer) {
                self.answer_admin(
                    call.id,
                    Err(AdminError::Misconfigured(Misconfiguration::ForeignCluster { peer })),
                );
            } else {
                self.admin.calls.push(call);
            }
        }
    }

    fn answer_admin(&mut self, id: u64, result: Result<Members, AdminError>) {
        self.outbox.push(EngineOutput::AdminDone { id, result });
    }
}

pub(super) const CALLS_MAX: usize = 256;
