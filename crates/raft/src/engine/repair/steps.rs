//! The steps of a repair, which involve the engine's other parts.

use quorate_core::{BootId, Time};

use super::quarantine::{NOT_YET, RESTORING, record_quarantine, report_lifetime};
use super::suspension::Suspension;
use crate::engine::consensus::replication;
use crate::engine::sender::Sender;
use crate::engine::sleep::Wake;
use crate::engine::tasks::{HealStep, Task};
use crate::engine::{Engine, Event};
use crate::storage::{Damage, Recovered};
use crate::types::entry::{EntryPayload, Index};
use crate::types::envelope::{Control, LogState, Repair};
use crate::types::error::Misconfiguration;
use crate::types::membership::VoterAddresses;

impl Engine {
    /// Whether this node refuses users' calls, because replicas differ with no quorum on either side.
    #[inline]
    pub(crate) fn is_disputed(&self) -> bool {
        self.state.identity().disputed
    }

    #[inline]
    pub(in crate::engine) fn repair_deadline(&self) -> Option<Time> {
        let repairs = &self.parts.repairs;
        let work = repairs.work.as_ref()?;
        let needs_snapshot = self.consensus.snapshots.required() > self.state.log.snapshot().index;
        (repairs.is_replacing_log() || needs_snapshot || repairs.is_quarantined() || self.is_disputed())
            .then_some(work.deadline)
    }

    /// Starts the repair for what the storage or the state machine has reported.
    #[cold]
    pub(in crate::engine) fn damage_found(&mut self, damage: Damage) {
        let state = &mut self.state;
        let work = self.parts.repairs.work();
        match damage {
            Damage::LogReplaced(recovered) => {
                work.log_damage = None;
                work.suspension = None;
                self.restart(*recovered);
                self.state.event(Event::LogSetAside);
            }
            _ if work.suspension.is_some() => return,
            Damage::LogFailed(cause, recorded) => {
                let voters = recorded.unwrap_or_else(|| state.configuration().voter_addresses());
                self.suspend(cause, &voters);
            }
            Damage::NotHealable(cause) => {
                self.parts.repairs.can_replace_log = false;
                state.event(Event::Damaged { cause });
            }
            Damage::State(cause) => self.quarantine(cause),
            Damage::Snapshot(index, cause) => {
                let newest = state.log.snapshot().index;
                if index >= newest {
                    work.corrupt_snapshot = Some(newest);
                }
                // A follower resumes a download by the index, so other bytes need another index.
                if index >= newest && self.consensus.snapshots.required() <= newest {
                    self.consensus.snapshots.require(newest + 1);
                    state.event(Event::Damaged { cause });
                }
            }
            Damage::Log(damage) => {
                let was_damaged = work.log_damage.is_some();
                work.log_damage.clone_from(&damage);
                match damage {
                    Some(cause) if !was_damaged => state.event(Event::Damaged { cause }),
                    _ => {}
                }
                match work.abandoned_through.take_if(|last| *last <= state.log.commit()) {
                    Some(last) => self.consensus.snapshots.require_without_log(last),
                    // Each tick repeats the report, which must not keep the group awake.
                    None if was_damaged => return,
                    None => {}
                }
            }
            Damage::SegmentAbandoned => {
                // The node then never needs to read the entries.
                work.abandoned_through = Some(state.log.last()).filter(|last| *last > state.log.commit());
                self.consensus.snapshots.require_without_log(state.log.commit());
            }
        }
        self.wake(Wake::AndTellLeader);
    }

    /// Takes the state out of use, unless it waits for its rebuild already.
    pub(in crate::engine) fn quarantine(&mut self, cause: String) {
        let Self { state, consensus, parts } = self;
        if parts.repairs.rebuild_from().is_none() {
            parts.repairs.work().quarantine.begin(state, &mut consensus.applying, cause);
            parts.repairs.abort_rewrite();
            consensus.snapshots.abort();
            parts.verification.pause(state);
        }
    }

    /// Ends a quarantine once the state is rebuilt. Until then, this node applies no proposal.
    #[cold]
    pub(in crate::engine) fn flush_quarantine(&mut self) {
        let Self { state, consensus, parts } = self;
        parts.proposals.overtaken(state, Index::MAX);
        parts.repairs.work().quarantine.end_if_rebuilt(state, &consensus.applying);
        if !parts.repairs.is_quarantined() {
            parts.verification.resume();
        }
    }

    /// A leader that can commit nothing cannot get a newer index for its snapshot. A new term makes the
    /// downloads start again.
    pub(in crate::engine) fn finish_rewrite(&mut self) {
        let Self { state, consensus, parts } = self;
        let Some(work) = parts.repairs.work.as_mut().filter(|work| work.is_rewriting_snapshot) else {
            return;
        };
        work.is_rewriting_snapshot = false;
        work.corrupt_snapshot = None;
        if state.is_leader() {
            consensus.resign(state, parts);
        }
    }

    /// Continues without the log, which has failed.
    fn suspend(&mut self, cause: String, voters: &VoterAddresses) {
        if self.state.identity().instance.is_none() {
            return self.state.stop(Misconfiguration::Unrepairable { damage: cause });
        }
        self.quarantine(cause.clone());
        let state = &mut self.state;
        let work = self.parts.repairs.work();
        work.suspension = Some(Suspension::new(state, voters.keys().copied().collect()));
        work.log_damage = Some(cause.clone());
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

    /// Continues as a new process would, with the same state machine in quarantine. Pending outputs are
    /// dropped.
    fn restart(&mut self, recovered: Recovered) {
        debug_assert!(self.parts.repairs.is_quarantined(), "a state is out of use while its log is replaced");
        let state = &mut self.state;
        let leader = state.leader();
        if state.set_leader(None) {
            self.parts.clocks.leader_changed(leader, state.now);
        }
        let boot = BootId::new(state.unique());
        let seed = state.unique();
        let old = match Self::from_log(
            state.config.clone(),
            recovered,
            self.parts.setup.clone(),
            boot,
            seed,
            state.now,
        ) {
            Ok(new) => std::mem::replace(self, new),
            Err(error) => return state.stop(Misconfiguration::Unrepairable { damage: error.to_string() }),
        };
        self.state.driver = old.state.driver;
        self.parts.inherit(old.parts);
        self.parts.repairs.abort_rewrite();
        self.parts.repairs.work().quarantine.enforce(&mut self.state, &mut self.consensus.applying);
    }

    /// Repeats this node's requests.
    #[cold]
    pub(in crate::engine) fn continue_repair(&mut self) {
        let is_healing = self.parts.repairs.is_replacing_log();
        let state = &mut self.state;
        let work = self.parts.repairs.work();
        work.deadline = state.now + state.config.election_timeout_min;
        if let Some(suspension) = &mut work.suspension {
            debug_assert!(work.quarantine.is_active(), "a state is not rebuilt before its log");
            if let Err(reason) = suspension.ask(state) {
                let cause = work.log_damage.as_deref().unwrap_or_default();
                state.stop(Misconfiguration::Unrepairable { damage: format!("{reason}; here, {cause}") });
            }
            return;
        }
        if work.quarantine.is_active() {
            work.quarantine.announce(state);
        }
        if state.identity().disputed {
            self.parts.verification.continue_dispute(state);
        }
        let is_stuck = state.leadership().is_some_and(|leadership| leadership.quorum_needs_snapshot(state));
        if is_stuck && work.corrupt_snapshot == Some(self.consensus.applying.dispatched()) {
            work.is_rewriting_snapshot |= self.consensus.snapshots.rewrite(state, &self.consensus.applying);
        }

        let wanted = self.consensus.snapshots.required().max(work.quarantine.floor());
        if let Some(leadership) = state.leadership() {
            // A new leader has yet to hear which of its peers are damaged too.
            let hands_over = (is_healing || work.quarantine.is_active())
                && state.now.since(leadership.elected()) >= report_lifetime(state);
            if hands_over {
                self.consensus.transfer.begin_to_any(state);
            }
            self.extend_log(wanted);
        } else if let Some(leader) = state.leader() {
            if is_healing {
                state.send_control(leader, Control::Repair(Repair::LogDamaged(state.boot)));
            }
            if wanted > state.log.last() {
                state.send_control(leader, Control::Repair(Repair::Extend(wanted)));
            }
        }
    }

    /// On a leader: appends a blank entry if the log ends before `index`, because a snapshot that covers it
    /// is needed.
    fn extend_log(&mut self, index: Index) {
        if self.state.is_leader() && self.state.log.last() < index && !self.consensus.transfer.is_active() {
            self.state.append_payload(EntryPayload::Blank);
        }
    }

    /// All processes that the seed expects have answered, and none has this cluster's log.
    #[cfg(feature = "driver")]
    pub(crate) fn cluster_is_missing(&mut self, processes: usize) {
        if let Some(suspension) = self.parts.repairs.suspension() {
            suspension.cluster_is_missing(&self.state, processes);
        }
    }

    #[cold]
    pub(in crate::engine) fn repair_received(&mut self, sender: &Sender, message: Repair) {
        let state = &mut self.state;
        let from = sender.node;
        if sender.header.instance.is_none() || sender.header.instance != state.identity().instance {
            return;
        }
        let work = self.parts.repairs.work();
        let from_leader = state.leader() == Some(from) && sender.term == state.term();
        match (message, &mut work.suspension) {
            (Repair::Confirmed(boot), suspension)
                if boot == state.boot && (from_leader || suspension.is_some()) =>
            {
                let is_suspended = suspension.is_some();
                let valid_for = report_lifetime(state).saturating_mul(2);
                state.outbox.push(Task::Heal(HealStep::Confirmed { is_suspended, valid_for }));
            }
            (Repair::MajorityLost(boot), Some(suspension)) if boot == state.boot => {
                suspension.majority_lost(state)
            }
            (Repair::LogDamaged(boot), None) => {
                if sender.header.log == LogState::Empty {
                    work.quarantine.peer_announced(state, from);
                }

                // Lower IDs heal first, and a leader cannot, so a damaged one hands over to a higher ID.
                if !work.quarantine.is_active() && (work.log_damage.is_none() || from < state.node()) {
                    replication::peer_is_damaged(state, from, state.now + report_lifetime(state));
                }
                let is_confirmed = work.confirmations.request(state, &work.quarantine, sender, boot);
                if is_confirmed {
                    state.send_control(from, Control::Repair(Repair::Confirmed(boot)));
                }
                if (is_confirmed && work.confirmations.involve_majority(state))
                    || matches!(state.problem(), Some(Misconfiguration::MajorityLost { .. }))
                {
                    state.send_control(from, Control::Repair(Repair::MajorityLost(boot)));
                }
            }
            (Repair::Quarantined(floor), None) => {
                if floor != RESTORING {
                    work.quarantine.peer_announced(state, from);
                }
                replication::peer_is_damaged(state, from, state.now + report_lifetime(state));
                if state.is_leader() && floor != NOT_YET && floor <= state.log.last() {
                    self.consensus.snapshots.require(floor);
                    replication::rebuild_requested(state, &self.parts, from, floor);
                    self.peer_awaits_rebuild(from);
                }
            }
            (Repair::Extend(index), None) => self.extend_log(index),
            (Repair::Contradicted(index), None) if from_leader => self.contradicted(index),
            _ => {}
        }
    }

    /// A quorum has another digest than the one that this node gave at `index`.
    pub(in crate::engine) fn contradicted(&mut self, index: Index) {
        if self.parts.verification.gave_digest_at(index) {
            self.quarantine(format!("a majority has another state at entry {index}"));
            record_quarantine(&mut self.state, true);
            self.state.outbox.push(Task::KeepState);
        }
    }
}
