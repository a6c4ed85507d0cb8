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

use std::collections::BTreeSet;

use quorate_core::{BootId, NodeId, Time};

use self::confirmation::Confirmations;
use self::quarantine::{NOT_YET, Quarantine, memory};
use super::handshake::Sender;
use super::state::{Attachment, State};
use super::tasks::{Damage, HealStep, Task};
use super::{Engine, Event, membership, replication};
use crate::entry::{EntryPayload, Index};
use crate::envelope::{Contents, Control, Envelope, LogState, Repair};
use crate::error::Misconfiguration;
use crate::storage::Recovered;

/// Allocated at the first sign of damage, here or on a peer.
#[derive(Clone, Debug, Default)]
pub(super) struct Repairs {
    /// When to repeat this node's requests.
    deadline: Time,
    quarantine: Quarantine,
    confirmations: Confirmations,
    log_damage: Option<String>,
    suspension: Option<Suspension>,
}

#[derive(Clone, Debug)]
struct Suspension {
    /// The nodes that are known to be of this cluster.
    peers: BTreeSet<NodeId>,
    /// When to give up, unless a member says that a majority may return.
    until: Time,
    /// Until then the group is confirmed, and only another group of the log can be in the way.
    confirmed_until: Time,
}

impl Engine {
    pub(super) fn has_damaged_log(&self) -> bool {
        self.repairs.as_ref().is_some_and(|repairs| repairs.log_damage.is_some())
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.repairs.as_ref().is_some_and(|repairs| repairs.suspension.is_some())
    }

    #[inline]
    pub(super) fn repair_deadline(&self) -> Option<Time> {
        let (repairs, state) = (self.repairs.as_ref()?, &self.state);
        let is_healing = state.attachment.heals && repairs.log_damage.is_some();
        (is_healing || state.is_quarantined() || self.snapshots.required() > state.log.snapshot().index)
            .then_some(repairs.deadline)
    }

    #[cold]
    pub(super) fn damage_found(&mut self, damage: Damage) {
        let (state, repairs) = (&mut self.state, self.repairs.get_or_insert_default());
        match damage {
            Damage::LogReplaced(recovered) => {
                (repairs.log_damage, repairs.suspension) = (None, None);
                self.restart(*recovered);
                self.state.event(Event::LogSetAside);
            }
            _ if repairs.suspension.is_some() => return,
            Damage::LogFailed(cause) => self.suspend(cause),
            Damage::State(cause) => self.quarantine(cause),
            Damage::Snapshot(index, cause) => {
                let newest = state.log.snapshot().index;
                // A follower resumes a download by the index, so other bytes need another index.
                if index >= newest && self.snapshots.required() <= newest {
                    self.snapshots.require(newest + 1);
                    state.event(Event::Damaged { cause });
                }
            }
            Damage::Log(damage) => {
                let was_damaged = std::mem::replace(&mut repairs.log_damage, damage.clone()).is_some();
                let Some(cause) = damage.filter(|_| !was_damaged) else { return };
                // The node then never needs to read the entries.
                self.snapshots.require_without_log(state.log.commit());
                state.event(Event::Damaged { cause });
            }
        }
        self.wake(true);
    }

    pub(super) fn quarantine(&mut self, cause: String) {
        if self.state.rebuild_from.is_none() {
            self.repairs.get_or_insert_default().quarantine.begin(&mut self.state, &mut self.applying, cause);
            self.snapshots.abort();
            self.verification.forget_digest();
        }
    }

    /// Ends a quarantine once the state is rebuilt. Until then, this node applies no proposal.
    #[cold]
    pub(super) fn flush_quarantine(&mut self) {
        self.proposals.overtaken(&mut self.state, Index::MAX);
        self.repairs.get_or_insert_default().quarantine.end_if_rebuilt(&mut self.state, &self.applying);
    }

    /// Counts an election timeout.
    pub(super) fn quarantine_allows_campaign(&mut self) -> bool {
        !self.state.is_quarantined()
            || self.repairs.get_or_insert_default().quarantine.may_campaign(&self.state)
    }

    fn suspend(&mut self, cause: String) {
        if self.state.identity().instance.is_none() {
            return self.state.stop(Misconfiguration::Unrepairable { damage: cause });
        }
        self.quarantine(cause.clone());
        let (state, repairs) = (&mut self.state, self.repairs.get_or_insert_default());
        let until = state.now + state.config.change_timeout;
        repairs.suspension = Some(Suspension {
            peers: state.peers().into_iter().collect(),
            until,
            confirmed_until: Time::ZERO,
        });
        repairs.log_damage = Some(cause.clone());
        let hard_state = state.identity().replacement(state.unique());
        self.restart(Recovered { hard_state, ..Recovered::default() });
        self.state.outbox.push(Task::Heal(HealStep::Suspend));
        self.state.event(Event::LeaderChanged { term: 0, leader: None });
        self.state.event(Event::Quarantined { cause });
    }

    /// Continues as a new process would, with the same state machine in quarantine. Pending outputs are dropped.
    fn restart(&mut self, recovered: Recovered) {
        let state = &mut self.state;
        state.set_leader(None);
        let (boot, seed) = (BootId::new(state.unique()), state.unique());
        let old = match Self::new(state.config.clone(), recovered, boot, seed, state.now) {
            Ok(new) => std::mem::replace(self, new),
            Err(error) => return state.stop(Misconfiguration::Unrepairable { damage: error.to_string() }),
        };
        self.state.attachment = Attachment { replaying: None, ..old.state.attachment };
        (self.state.clocks, self.sleep) = (old.state.clocks, old.sleep);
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
        let request = Control::Repair(Repair::LogDamaged(state.boot));
        if let Some(Suspension { peers, until, .. }) = &repairs.suspension {
            if *until <= state.now {
                let cause = repairs.log_damage.as_deref().unwrap_or_default();
                return state.stop(Misconfiguration::Unrepairable {
                    damage: format!("a group on its log has no confirmed quorum without it; {cause}"),
                });
            }
            return peers.iter().for_each(|peer| state.send_control(*peer, request.clone()));
        }
        if state.rebuild_from.is_some() {
            repairs.quarantine.announce(state);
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
                state.send_control(leader, request);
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
        let (instance, is_handled) = match &envelope.0 {
            Contents::Raft(header, _) => (header.and_then(|header| header.instance), false),
            Contents::Control(header, message) => {
                (header.instance, matches!(message.control, Control::Hello(_) | Control::Repair(_)))
            }
        };
        if let Some(Suspension { peers, .. }) = &mut self.repairs.get_or_insert_default().suspension {
            if instance == self.state.identity().instance
                && from != self.state.node()
                && peers.len() < PEERS_MAX
            {
                peers.insert(from);
            }
        }
        is_handled
    }

    #[cold]
    pub(super) fn repair_received(&mut self, sender: &Sender, message: Repair) {
        let (state, from) = (&mut self.state, sender.node);
        if sender.header.instance.is_none() || sender.header.instance != state.identity().instance {
            return;
        }
        let repairs = self.repairs.get_or_insert_default();
        let from_leader = state.leader() == Some(from) && sender.term == state.term();
        match (message, &mut repairs.suspension) {
            (Repair::Confirmed(boot), suspension)
                if boot == state.boot && (from_leader || suspension.is_some()) =>
            {
                let (is_suspended, valid_for) = (suspension.is_some(), memory(state).saturating_mul(2));
                suspension
                    .iter_mut()
                    .for_each(|suspension| suspension.confirmed_until = state.now + valid_for);
                state.outbox.push(Task::Heal(HealStep::Confirmed { is_suspended, valid_for }));
            }
            (Repair::Wait(boot), Some(suspension))
                if boot == state.boot && suspension.confirmed_until <= state.now =>
            {
                suspension.until = state.now + state.config.change_timeout
            }
            (Repair::LogDamaged(boot), None) => {
                if sender.header.log == LogState::Empty {
                    repairs.quarantine.peer_announced(state, from);
                }

                // Lower IDs heal first, and a leader cannot, so a damaged one hands over to a higher ID.
                if !state.is_quarantined() && (repairs.log_damage.is_none() || from < state.node()) {
                    replication::peer_is_damaged(state, from, state.now + memory(state));
                }
                if repairs.confirmations.request(state, &repairs.quarantine, sender, boot) {
                    state.send_control(from, Control::Repair(Repair::Confirmed(boot)));
                } else if majority_may_return(state) {
                    state.send_control(from, Control::Repair(Repair::Wait(boot)));
                }
            }
            (Repair::Quarantined(floor), None) => {
                repairs.quarantine.peer_announced(state, from);
                replication::peer_is_damaged(state, from, state.now + memory(state));
                if state.is_leader() && floor != NOT_YET && floor <= state.log.last() {
                    self.snapshots.require(floor);
                    replication::rebuild_requested(state, from, floor);
                }
            }
            (Repair::Extend(index), None) => self.extend_log(index),
            (Repair::Contradicted(index), None) if from_leader => self.contradicted(index),
            _ => {}
        }
    }

    pub(super) fn contradicted(&mut self, index: Index) {
        if self.state.config.quarantine && self.verification.gave_digest_at(index) {
            self.quarantine(format!("a majority has another state at entry {index}"));
        }
    }
}

/// Only a voter with the newest configuration can tell.
fn majority_may_return(state: &State) -> bool {
    let is_ahead =
        |peer| state.recent_hello(peer).is_some_and(|hello| hello.version > state.configuration().version);
    state.has_vote_in(state.configuration())
        && !state.peers().into_iter().any(is_ahead)
        && !matches!(state.problem(), Some(Misconfiguration::MajorityLost { .. }))
}

const PEERS_MAX: usize = 1024;
