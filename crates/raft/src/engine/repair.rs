//! Repairs damage from the peers.
//!
//! | Corrupt | Repair |
//! |---|---|
//! | a snapshot | the node writes another |
//! | the state | [`quarantine`], then a leader's snapshot |
//! | the log | a leader's [`confirmation`], then an empty store |
//!
//! Between the failure of its log and its replacement, the engine is *suspended*: it is empty, writes
//! nothing, and takes no part in Raft. It still exchanges hellos, by which the nodes find each other and
//! notice a lost majority.

mod confirmation;
mod quarantine;
mod steps;
mod suspension;

use quorate_core::{NodeId, Time};

use self::confirmation::Confirmations;
use self::quarantine::Quarantine;
pub(super) use self::quarantine::{record_quarantine, report_lifetime};
use self::suspension::Suspension;
use super::consensus::State;
use crate::types::entry::Index;
use crate::types::envelope::Envelope;

#[derive(Clone, Debug, Default)]
pub(super) struct Repairs {
    /// Whether the driver can replace a corrupt log.
    can_replace_log: bool,
    /// Allocated at the first sign of damage, here or on a peer.
    work: Option<Box<Work>>,
}

#[derive(Clone, Debug, Default)]
struct Work {
    /// When to repeat this node's requests.
    deadline: Time,
    quarantine: Quarantine,
    confirmations: Confirmations,
    /// What is wrong with this node's log.
    log_damage: Option<String>,
    /// The last entry that an abandoned segment may hold, until it is committed.
    abandoned_through: Option<Index>,
    suspension: Option<Suspension>,
    /// The index of the stored snapshot, if that is corrupt.
    corrupt_snapshot: Option<Index>,
    /// Whether the snapshot is being written again under the same index.
    is_rewriting_snapshot: bool,
    /// The applied index of a database that was in quarantine at the start.
    database: Index,
}

impl Repairs {
    pub(super) fn new(can_replace_log: bool) -> Self {
        Self { can_replace_log, work: None }
    }

    fn work(&mut self) -> &mut Work {
        self.work.get_or_insert_default()
    }

    /// Notes the first sign of damage, after which the timer of the repairs can run.
    pub(super) fn activate(&mut self) {
        self.work();
    }

    #[inline]
    pub(super) fn is_quarantined(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.quarantine.is_active())
    }

    /// While a quarantined node waits for a snapshot: the lowest index that it accepts.
    pub(super) fn rebuild_from(&self) -> Option<Index> {
        self.work.as_ref()?.quarantine.rebuild_from
    }

    pub(super) fn has_damaged_log(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.log_damage.is_some())
    }

    /// Whether this node asks to replace its corrupt log.
    fn is_replacing_log(&self) -> bool {
        self.can_replace_log && self.has_damaged_log()
    }

    /// Whether a peer could safely be given this node's snapshot.
    pub(super) fn is_snapshot_usable(&self) -> bool {
        self.work.as_ref().is_none_or(|work| !work.quarantine.is_active() && !work.is_rewriting_snapshot)
    }

    /// The snapshot that was to replace a corrupt one has failed.
    pub(super) fn abort_rewrite(&mut self) {
        if let Some(work) = &mut self.work {
            work.is_rewriting_snapshot = false;
        }
    }

    /// The node has started in quarantine, with a database that has applied this index.
    pub(super) fn note_quarantined_database(&mut self, applied: Index) {
        self.work().database = applied;
    }

    /// Counts an election timeout. Returns false while a quarantined node should let another node win.
    pub(super) fn allows_campaign(&mut self, state: &State) -> bool {
        !self.is_quarantined() || self.work().quarantine.may_campaign(state)
    }

    /// Whether the engine handles a message. A suspended one handles few, but notes each sender as a node to
    /// ask.
    #[inline]
    pub(super) fn admits(&mut self, state: &State, from: NodeId, envelope: &Envelope) -> bool {
        self.suspension().is_none_or(|suspension| suspension.admit(state, from, envelope))
    }

    #[inline]
    fn suspension(&mut self) -> Option<&mut Suspension> {
        self.work.as_mut()?.suspension.as_mut()
    }

    /// A leader's snapshot is installed. If a restart would restore it too, the quarantine need not survive
    /// one.
    pub(super) fn state_replaced(&mut self, state: &mut State, index: Index) {
        let Some(work) = &mut self.work else { return };
        if work.quarantine.rebuild_from.take().is_some_and(|floor| index >= floor && index > work.database) {
            // Within one write, the hard state would come first.
            state.seal_write();
            record_quarantine(state, false);
        }
    }
}
