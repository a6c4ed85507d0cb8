//! Creates an engine from recovered state and a state machine.

use std::sync::Arc;

use super::compat::format_1;
use super::compat::owner::check_owner;
use super::consensus::{Consensus, State};
use super::parts::Parts;
use super::repair::record_quarantine;
use super::setup::Setup;
use super::tasks::Task;
use super::{AnyApplier, Applier, BootId, Engine, Event, Snapshots, Time};
use crate::storage::{Recovered, Storage};
use crate::types::config::{Config, Draws};
use crate::types::error::{Misconfiguration, StartError};
use crate::types::identity::Identity;
use crate::types::state_machine::StateMachine;

impl Engine {
    /// Creates a node from what [`Storage::recover`] has returned, and resumes after the state machine's
    /// checkpoint. Also returns the [`Snapshots`] of `storage`.
    ///
    /// # Errors
    ///
    /// * [`StartError::Config`] for an invalid config.
    /// * [`StartError::Storage`] for inconsistent state.
    /// * [`StartError::Misconfigured`] if the storage belongs to another node or to a fenced cluster, or is in
    ///   format 1. Also if the state machine's checkpoint does not fit the log, or if its application version
    ///   is older than the log's.
    pub fn new<S: StateMachine>(
        config: Config,
        recovered: Recovered,
        storage: &dyn Storage,
        applier: &mut Applier<S>,
        draws: Draws,
        now: Time,
    ) -> Result<(Self, Snapshots), StartError> {
        let applier = applier.as_any();
        let setup = Setup::new(applier, storage);
        Self::with_setup(config, recovered, storage, applier, setup, draws, now)
    }

    /// [`new`](Self::new) without the state machine's type.
    pub(crate) fn with_setup(
        config: Config,
        recovered: Recovered,
        storage: &dyn Storage,
        applier: &mut AnyApplier,
        setup: Setup,
        Draws { boot, seed }: Draws,
        now: Time,
    ) -> Result<(Self, Snapshots), StartError> {
        Self::check_storage(&config, &recovered)?;
        config.check()?;
        applier.state.session_bytes_max = config.session_bytes_max;
        let snapshots = Snapshots::new(storage.snapshot_files(), boot, config.snapshot_part_bytes);
        let mut engine = Self::from_log(config, recovered, Arc::new(setup), boot, seed, now)?;
        engine.parts.versions.check_own(&engine.state)?;
        engine.parts.verification.start(&engine.state);
        engine.resume(applier)?;
        applier.keep_files_in(storage.snapshot_files());
        Ok((engine, snapshots))
    }

    /// Refuses a storage that this node must not touch.
    pub(crate) fn check_storage(config: &Config, recovered: &Recovered) -> Result<(), Misconfiguration> {
        check_owner(recovered, config.node)?;
        if format_1::is_format_1(recovered) { Err(Misconfiguration::Format1) } else { Ok(()) }
    }

    /// The part of a start that needs no state machine. It runs again when a corrupt log is replaced.
    pub(super) fn from_log(
        config: Config,
        recovered: Recovered,
        setup: Arc<Setup>,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, StartError> {
        let is_empty = recovered.latest_membership().is_none();
        let has_log = recovered.last > 0;
        let mut state = State::new(config, recovered, setup.driver, boot, seed, now)?;
        let consensus = Consensus::new(&mut state);
        let mut parts = Parts::new(&state, setup, has_log);
        if state.identity().disputed {
            parts.repairs.activate();
        }
        if state.identity().fenced {
            return Err(match state.is_newly_recovered() {
                true => Misconfiguration::RecoveryAbandoned.into(),
                false => Misconfiguration::Fenced.into(),
            });
        }
        if is_empty && state.identity().restored {
            return Err(Misconfiguration::RestoreInterrupted.into());
        }
        if Identity::read(state.hard()).is_none() {
            let mut identity = state.identity();
            // A storage may come back empty under its old ID, so an empty one always becomes a new store.
            if is_empty {
                identity.salt = state.unique();
            }
            state.write_identity(identity);
        }
        state.publish_addresses();
        for (node, address) in state.config.addresses.clone() {
            state.set_address(node, 0, &address);
        }
        Ok(Self { state, consensus, parts })
    }

    /// Checks that the state machine belongs to the log, and continues after its checkpoint or in quarantine.
    fn resume(&mut self, applier: &mut AnyApplier) -> Result<(), Misconfiguration> {
        let applied = applier.applied();
        let lineage = self.lineage();
        let state = &mut self.state;
        let snapshot = self.consensus.applying.dispatched();
        let has_data = applied.index > 0 || applier.state.damage.is_some();
        let is_from_backup = state.is_newly_recovered() && snapshot == state.log.last();
        if is_from_backup && has_data && applier.state.instance() != state.identity().instance {
            return Err(Misconfiguration::RestoreOverStateMachine);
        }
        if applier.is_on_disk() && !has_data && snapshot == 0 && state.log.last() > 0 {
            // A new database replays the whole log. An empty log stays in quarantine, which binds it to its
            // cluster.
            record_quarantine(state, false);
        }
        let is_behind = applied.index < snapshot;
        let is_related = applier.state.instance().is_none_or(|instance| lineage.contains(&instance));
        let fits_log = is_behind || state.log.contains(applied) || state.identity().quarantined;
        if !is_related || !applier.bind(state.disk()) || !fits_log {
            return Err(Misconfiguration::ForeignStateMachine { applied, last: state.log.last_id() });
        }
        match applier.state.damage.clone() {
            cause if state.identity().quarantined => {
                // The other cause of a recorded quarantine is a replaced log.
                let is_replaced = state.configuration().is_replaced(state.node(), state.store());
                if has_data && cause.is_none() && state.log.contains(applied) && !is_replaced {
                    state.outbox.push(Task::KeepState);
                }
                self.quarantine(
                    cause.unwrap_or_else(|| "its state was not rebuilt before it stopped".to_owned()),
                );
                self.parts.repairs.note_quarantined_database(applied.index);
            }
            // If the stored snapshot has no data, its restore leads to the quarantine.
            Some(cause) if snapshot > 0 => state.event(Event::Damaged { cause }),
            Some(cause) => self.quarantine(cause),
            None if is_behind => {}
            None => {
                state.outbox.cancel_restore();
                state.log.set_commit(applied.index);
                self.consensus.applying.resume(applied.index);
                if applied.index > snapshot {
                    self.consensus.snapshots.resume(state);
                }
            }
        }
        Ok(())
    }
}
