//! Creates an engine from recovered state, and attaches its state machine.

use super::compat::format_1;
use super::consensus::state::Driver;
use super::consensus::{Consensus, State};
use super::parts::Parts;
use super::repair::record_quarantine;
use super::tasks::Task;
use super::verification::Verification;
use super::versions::Versions;
use super::vocabularies::Vocabularies;
use super::{AnyApplier, Applier, BootId, Engine, Event, Snapshots, Time};
use crate::storage::{Recovered, Storage};
use crate::types::config::Config;
use crate::types::error::{ConfigError, Misconfiguration, StartError};
use crate::types::identity::Identity;
use crate::types::state_machine::StateMachine;

impl Engine {
    /// Creates a node from its recovered state.
    ///
    /// `boot` must be new at each start. `seed` randomizes the timeouts and must differ between nodes.
    ///
    /// # Errors
    ///
    /// [`StartError::Config`] for an invalid config or inconsistent state, and [`StartError::Misconfigured`]
    /// for state that belongs to another node or to a fenced cluster, or that is in format 1.
    pub fn new(
        config: Config,
        recovered: Recovered,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, StartError> {
        Identity::check_owner(&recovered, config.node)?;
        if format_1::is_format_1(&recovered) {
            return Err(Misconfiguration::Format1.into());
        }
        let is_empty = recovered.latest_membership().is_none();
        config.check().map_err(ConfigError::from)?;
        let has_log = recovered.last > 0;
        let mut state = State::new(config, recovered, boot, seed, now)?;
        let consensus = Consensus::new(&mut state);
        let mut parts = Parts::new(&state, has_log);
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

    /// Turns on streamed snapshots and on-disk state machines. Call it before any other method.
    ///
    /// The engine resumes after the state machine's checkpoint. The driver must then carry out the state
    /// machine's outputs with `applier`, and [`EngineOutput::Snapshot`](super::EngineOutput::Snapshot) with
    /// the returned value.
    ///
    /// # Errors
    ///
    /// [`Misconfiguration`] if the checkpoint is ahead of the log or from another cluster, or if the state
    /// machine's application version is older than the log's.
    pub fn attach<S: StateMachine>(
        &mut self,
        applier: &mut Applier<S>,
        storage: &dyn Storage,
    ) -> Result<Snapshots, Misconfiguration> {
        self.attach_any(applier.as_any(), storage)
    }

    pub(crate) fn attach_any(
        &mut self,
        applier: &mut AnyApplier,
        storage: &dyn Storage,
    ) -> Result<Snapshots, Misconfiguration> {
        let database_bytes = applier.size_bytes();
        let facts = &applier.state.facts;
        let Self { state, parts, .. } = self;
        let files = storage.snapshot_files();
        state.driver = Driver {
            runs_snapshot_tasks: true,
            has_snapshot_files: files.is_some(),
            is_on_disk: facts.is_on_disk,
            database_bytes,
            releases_entries: false,
        };
        // `Parts::inherit` must keep each of these settings when a corrupt log is replaced.
        parts.versions = Versions::new(state, facts.application_version, facts.vocabulary.is_some());
        parts.transcoder = facts.transcoder;
        parts.vocabularies = Vocabularies::new(facts.vocabulary.clone());
        parts.verification = Verification::new(applier.state.has_digest, facts.type_layout.is_some());
        parts.conversion.is_bincode = facts.is_bincode;
        parts.proposals.has_typed_commands = facts.is_bincode.is_some();
        if applier.uses_time() {
            parts.clocks.enable();
        }
        parts.versions.check_own(state)?;
        parts.verification.start(state);
        self.resume(applier)?;
        applier.keep_files_in(files.clone());
        Ok(Snapshots::new(files, self.state.boot, self.state.config.snapshot_part_bytes))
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
