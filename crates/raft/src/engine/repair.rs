//! Repairs damage from the peers.
//!
//! | Corrupt | Repair |
//! |---|---|
//! | a snapshot | the node writes another |
//! | the state | [`quarantine`], then a leader's snapshot |
//! | the log | a leader's [`confirmation`], then an empty store |
//!
//! Between the failure of its log and its replacement, the engine is *suspended*: it is empty, writes nothing, and takes no
//! part in Raft. It still exchanges hellos, by which the nodes find each other and notice a lost majority.

mod confirmation;
mod quarantine;
mod suspension;

use quorate_core::{BootId, NodeId, Time};

use self::confirmation::Confirmations;
use self::quarantine::{NOT_YET, Quarantine, RESTORING, memory};
use self::suspension::Suspension;
use super::handshake::Sender;
use super::state::Attachment;
use super::tasks::{HealStep, Task};
use super::{Engine, Event, membership, replication};
use crate::storage::{Damage, Recovered};
use crate::types::entry::{EntryPayload, Index};
use crate::types::envelope::{Control, Dispute, Envelope, LogState, Repair};
use crate::types::error::Misconfiguration;
use crate::types::membership::VoterAddresses;

/// Allocated at the first sign of damage, here or on a peer.
#[derive(Clone, Debug, Default)]
pub(super) struct Repairs {
    /// When to repeat this node's requests.
    deadline: Time,
    quarantine: Quarantine,
    confirmations: Confirmations,
    log_damage: Option<String>,
    /// The last entry that an abandoned segment may hold, until it is committed.
    abandoned_through: Option<Index>,
    /// Until when the leader's report of a dispute holds.
    disputed_until: Option<Time>,
    suspension: Option<Suspension>,
    corrupt_snapshot: Option<Index>,
    /// The applied index of a database that was in quarantine at the start.
    pub(super) database: Index,
}

impl Engine {
    pub(super) fn has_damaged_log(&self) -> bool {
        self.repairs.as_ref().is_some_and(|repairs| repairs.log_damage.is_some())
    }

    /// Whether replicas are known to differ, with no quorum on either side.
    pub(super) fn is_disputed(&self) -> bool {
        self.repairs.as_ref().is_some_and(|repairs| {
            repairs.disputed_until.is_some() || self.verification.has_found_dispute(&self.state)
        })
    }

    /// The leader has found a dispute. It repeats the report while that lasts.
    pub(super) fn dispute_reported(&mut self) {
        self.repairs.get_or_insert_default().disputed_until = Some(self.state.now + memory(&self.state));
    }

    pub(super) fn forget_dispute(&mut self) {
        if let Some(repairs) = &mut self.repairs {
            repairs.disputed_until = None;
        }
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.repairs.as_ref().is_some_and(|repairs| repairs.suspension.is_some())
    }

    #[inline]
    pub(super) fn repair_deadline(&self) -> Option<Time> {
        let repairs = self.repairs.as_ref()?;
        let state = &self.state;
        let is_healing = state.attachment.heals && repairs.log_damage.is_some();
        let needs_snapshot = self.snapshots.required() > state.log.snapshot().index;
        (is_healing || needs_snapshot || state.is_quarantined() || self.is_disputed())
            .then_some(repairs.deadline)
    }

    #[cold]
    pub(super) fn damage_found(&mut self, damage: Damage) {
        let state = &mut self.state;
        let repairs = self.repairs.get_or_insert_default();
        match damage {
            Damage::LogReplaced(recovered) => {
                repairs.log_damage = None;
                repairs.suspension = None;
                self.restart(*recovered);
                self.state.event(Event::LogSetAside);
            }
            _ if repairs.suspension.is_some() => return,
            Damage::LogFailed(cause, recorded) => {
                let voters = recorded.unwrap_or_else(|| state.configuration().voter_addresses());
                self.suspend(cause, &voters);
            }
            Damage::NotHealable(cause) => {
                state.attachment.heals = false;
                state.event(Event::Damaged { cause });
            }
            Damage::State(cause) => self.quarantine(cause),
            Damage::Snapshot(index, cause) => {
                let newest = state.log.snapshot().index;
                if index >= newest {
                    repairs.corrupt_snapshot = Some(newest);
                }
                // A follower resumes a download by the index, so other bytes need another index.
                if index >= newest && self.snapshots.required() <= newest {
                    self.snapshots.require(newest + 1);
                    state.event(Event::Damaged { cause });
                }
            }
            Damage::Log(damage) => {
                let was_damaged = std::mem::replace(&mut repairs.log_damage, damage.clone()).is_some();
                if let Some(cause) = damage.filter(|_| !was_damaged) {
                    state.event(Event::Damaged { cause });
                }
                match repairs.abandoned_through.take_if(|last| *last <= state.log.commit()) {
                    Some(last) => self.snapshots.require_without_log(last),
                    // Each tick repeats the report, which must not keep the group awake.
                    None if was_damaged => return,
                    None => {}
                }
            }
            Damage::SegmentAbandoned => {
                // The node then never needs to read the entries.
                repairs.abandoned_through = Some(state.log.last()).filter(|last| *last > state.log.commit());
                self.snapshots.require_without_log(state.log.commit());
            }
        }
        self.wake(true);
    }

    pub(super) fn quarantine(&mut self, cause: String) {
        if self.state.rebuild_from.is_none() {
            self.repairs.get_or_insert_default().quarantine.begin(&mut self.state, &mut self.applying, cause);
            self.snapshots.abort();
            self.verification.forget_digest(&mut self.state);
        }
    }

    /// Ends a quarantine once the state is rebuilt. Until then, this node applies no proposal.
    #[cold]
    pub(super) fn flush_quarantine(&mut self) {
        self.proposals.overtaken(&mut self.state, Index::MAX);
        self.repairs.get_or_insert_default().quarantine.end_if_rebuilt(&mut self.state, &self.applying);
    }

    /// A leader's snapshot is installed. If a restart would restore it too, the quarantine need not survive one.
    pub(super) fn state_replaced(&mut self, index: Index) {
        let state = &mut self.state;
        let database = self.repairs.as_ref().map_or(0, |repairs| repairs.database);
        state.dissent.clear();
        if state.rebuild_from.take().is_some_and(|floor| index >= floor && index > database) {
            // Within one write, the hard state would come first.
            state.seal_write();
            state.record_quarantine(false);
        }
    }

    /// A leader that can commit nothing cannot get a newer index for its snapshot. A new term makes the downloads start again.
    pub(super) fn finish_rewrite(&mut self) {
        if std::mem::take(&mut self.state.is_rewriting_snapshot) {
            self.repairs.get_or_insert_default().corrupt_snapshot = None;
            if self.state.is_leader() {
                self.step_down();
                self.set_leader(None);
            }
        }
    }

    /// Counts an election timeout.
    pub(super) fn quarantine_allows_campaign(&mut self) -> bool {
        !self.state.is_quarantined()
            || self.repairs.get_or_insert_default().quarantine.may_campaign(&self.state)
    }

    fn suspend(&mut self, cause: String, voters: &VoterAddresses) {
        if self.state.identity().instance.is_none() {
            return self.state.stop(Misconfiguration::Unrepairable { damage: cause });
        }
        self.quarantine(cause.clone());
        let (state, repairs) = (&mut self.state, self.repairs.get_or_insert_default());
        repairs.suspension = Some(Suspension::new(state, voters.keys().copied().collect()));
        repairs.log_damage = Some(cause.clone());
        let hard_state = state.identity().replacement(state.unique());
        self.restart(Recovered { hard_state, ..Recovered::default() });
        self.state.outbox.push(Task::Heal(HealStep::Suspend));
        // If all logs are lost, no peer introduces itself. A seed gives newer addresses.
        for (&node, address) in voters {
            if self.state.config.seed.is_none() && self.state.contacts.address(node).is_empty() {
                self.state.set_address(node, 0, address);
            }
        }
        self.state.event(Event::LeaderChanged { term: 0, leader: None });
        self.state.event(Event::Quarantined { cause });
    }

    /// Continues as a new process would, with the same state machine in quarantine. Pending outputs are dropped.
    fn restart(&mut self, recovered: Recovered) {
        let state = &mut self.state;
        state.set_leader(None);
        let boot = BootId::new(state.unique());
        let seed = state.unique();
        let old = match Self::new(state.config.clone(), recovered, boot, seed, state.now) {
            Ok(new) => std::mem::replace(self, new),
            Err(error) => return state.stop(Misconfiguration::Unrepairable { damage: error.to_string() }),
        };
        self.state.attachment = Attachment { replaying: None, ..old.state.attachment };
        self.state.clocks = old.state.clocks;
        self.sleep = old.sleep;
        self.state.reserved_until = old.state.reserved_until;
        self.readiness.is_monitored = old.readiness.is_monitored;
        self.repairs
            .insert(old.repairs.unwrap_or_default())
            .quarantine
            .enforce(&mut self.state, &mut self.applying);
    }

    /// Repeats this node's requests.
    #[cold]
    pub(super) fn continue_repair(&mut self) {
        let (state, repairs) = (&mut self.state, self.repairs.get_or_insert_default());
        repairs.deadline = state.now + state.config.election_timeout_min;
        repairs.disputed_until.take_if(|until| *until <= state.now);
        if let Some(suspension) = &mut repairs.suspension {
            if let Err(reason) = suspension.ask(state) {
                let cause = repairs.log_damage.as_deref().unwrap_or_default();
                state.stop(Misconfiguration::Unrepairable { damage: format!("{reason}; here, {cause}") });
            }
            return;
        }
        if state.is_quarantined() {
            repairs.quarantine.announce(state);
        }
        if self.verification.has_found_dispute(state) {
            state
                .peers()
                .into_iter()
                .for_each(|peer| state.send_control(peer, Control::Dispute(Dispute::Open)));
        }
        let is_stuck = state.leadership().is_some_and(|leadership| leadership.quorum_needs_snapshot(state));
        if is_stuck && repairs.corrupt_snapshot == Some(self.applying.dispatched()) {
            state.is_rewriting_snapshot |= self.snapshots.rewrite(state, &self.applying);
        }
        let is_healing = state.attachment.heals && repairs.log_damage.is_some();
        let wanted = self.snapshots.required().max(repairs.quarantine.floor());
        if let Some(leadership) = state.leadership() {
            // A new leader has yet to hear which of its peers are damaged too.
            let hands_over = (is_healing || state.is_quarantined())
                && state.now.since(leadership.elected()) >= memory(state);
            if let Some(successor) = membership::successor(state).filter(|_| hands_over) {
                self.membership.transfer.begin(state, successor);
            }
            self.extend_log(wanted);
        } else if let Some(leader) = state.leader().filter(|_| state.identity().instance.is_some()) {
            if is_healing {
                state.send_control(leader, Control::Repair(Repair::LogDamaged(state.boot)));
            }
            if wanted > state.log.last() {
                state.send_control(leader, Control::Repair(Repair::Extend(wanted)));
            }
        }
    }

    fn extend_log(&mut self, index: Index) {
        if self.state.is_leader() && self.state.log.last() < index && !self.membership.transfer.is_active() {
            self.state.append_payload(EntryPayload::Blank);
        }
    }

    /// Whether a suspended engine handles a message. It notes the sender as a node to ask.
    #[cold]
    pub(super) fn admit_while_suspended(&mut self, from: NodeId, envelope: &Envelope) -> bool {
        self.repairs
            .get_or_insert_default()
            .suspension
            .as_mut()
            .is_none_or(|suspension| suspension.admit(&self.state, from, envelope))
    }

    /// All processes that the seed expects have answered, and none has this cluster's log.
    #[cfg(feature = "driver")]
    pub(crate) fn cluster_is_missing(&mut self, processes: usize) {
        if let Some(suspension) = self.repairs.as_mut().and_then(|repairs| repairs.suspension.as_mut()) {
            suspension.cluster_is_missing(&self.state, processes);
        }
    }

    #[cold]
    pub(super) fn repair_received(&mut self, sender: &Sender, message: Repair) {
        let state = &mut self.state;
        let from = sender.node;
        if sender.header.instance.is_none() || sender.header.instance != state.identity().instance {
            return;
        }
        let repairs = self.repairs.get_or_insert_default();
        let from_leader = state.leader() == Some(from) && sender.term == state.term();
        match (message, &mut repairs.suspension) {
            (Repair::Confirmed(boot), suspension)
                if boot == state.boot && (from_leader || suspension.is_some()) =>
            {
                let is_suspended = suspension.is_some();
                let valid_for = memory(state).saturating_mul(2);
                state.outbox.push(Task::Heal(HealStep::Confirmed { is_suspended, valid_for }));
            }
            (Repair::MajorityLost(boot), Some(suspension)) if boot == state.boot => {
                suspension.majority_lost(state)
            }
            (Repair::LogDamaged(boot), None) => {
                if sender.header.log == LogState::Empty {
                    repairs.quarantine.peer_announced(state, from);
                }

                // Lower IDs heal first, and a leader cannot, so a damaged one hands over to a higher ID.
                if !state.is_quarantined() && (repairs.log_damage.is_none() || from < state.node()) {
                    replication::peer_is_damaged(state, from, state.now + memory(state));
                }
                let is_confirmed = repairs.confirmations.request(state, &repairs.quarantine, sender, boot);
                if is_confirmed {
                    state.send_control(from, Control::Repair(Repair::Confirmed(boot)));
                }
                if (is_confirmed && repairs.confirmations.involve_majority(state))
                    || matches!(state.problem(), Some(Misconfiguration::MajorityLost { .. }))
                {
                    state.send_control(from, Control::Repair(Repair::MajorityLost(boot)));
                }
            }
            (Repair::Quarantined(floor), None) => {
                if floor != RESTORING {
                    repairs.quarantine.peer_announced(state, from);
                }
                replication::peer_is_damaged(state, from, state.now + memory(state));
                if state.is_leader() && floor != NOT_YET && floor <= state.log.last() {
                    self.snapshots.require(floor);
                    replication::rebuild_requested(state, from, floor);
                    self.peer_awaits_rebuild(from);
                }
            }
            (Repair::Extend(index), None) => self.extend_log(index),
            (Repair::Contradicted(index), None) if from_leader => self.contradicted(index),
            (Repair::Disputed, None) if from_leader => self.dispute_reported(),
            _ => {}
        }
    }

    pub(super) fn contradicted(&mut self, index: Index) {
        if self.state.config.quarantine && self.verification.gave_digest_at(index) {
            self.quarantine(format!("a majority has another state at entry {index}"));
            self.state.record_quarantine(true);
            self.state.outbox.push(Task::KeepState);
        }
    }
}
