//! What an applier keeps beside the state machine, and how each entry changes that.

use bytes::Bytes;

use super::drops::Drops;
use super::error::ApplyError;
use super::facts::Facts;
use super::machine::AnyMachine;
use super::poison::Poison;
use super::session_file::SessionFile;
use crate::engine::compat::replay;
use crate::engine::stamped::{Proposal, split_stamped};
use crate::storage::StorageError;
use crate::types::entry::{EntryId, Membership};
use crate::types::error::{Misconfiguration, ProposeError};
use crate::types::identity::Instance;
use crate::types::membership::Configuration;
use crate::types::session_id::SessionId;
use crate::types::state_machine::{Checkpoint, Flush, nanos};

/// The applied index, the replicated clocks and the client sessions, and what is known about the state
/// machine.
pub(crate) struct ApplyState {
    pub(crate) facts: Facts,
    pub(super) checkpoint: Checkpoint,
    pub(super) session_file: SessionFile,
    pub(crate) session_bytes_max: usize,
    pub(super) poison: Poison,
    pub(crate) drops: Drops,
    pub(crate) has_digest: bool,
    /// The corruption that was found at the start.
    pub(crate) damage: Option<String>,
}

/// What an entry with a command payload asks of the state machine.
pub(super) enum Step {
    /// Apply the command that `payload` has from `start` on.
    Apply { payload: Bytes, start: usize, request: Option<RequestId> },
    /// The session's command was applied before. Answer with its stored response.
    Repeat(SessionId),
    /// The entry concerns only the sessions or the time.
    Answer(Result<(), ProposeError>),
}

/// A command's session and its number there, by which a retry is recognized.
pub(super) struct RequestId {
    pub(super) session: SessionId,
    pub(super) sequence: u64,
}

impl ApplyState {
    pub(super) fn load(machine: &mut dyn AnyMachine, facts: Facts) -> Result<Self, ApplyError> {
        let stored = machine.checkpoint().and_then(|checkpoint| Ok((checkpoint, machine.digest()?)));
        let mut state = Self {
            checkpoint: Checkpoint::default(),
            session_file: SessionFile::default(),
            session_bytes_max: usize::MAX,
            poison: Poison::default(),
            drops: Drops::default(),
            has_digest: true,
            damage: None,
            facts,
        };
        match stored.map_err(ApplyError::database) {
            Ok((checkpoint, digest)) => {
                state.checkpoint = checkpoint.unwrap_or_default();
                state.has_digest = digest.is_some();
            }
            Err(error) => match error.corrupt_data() {
                Some(cause) => state.damage = Some(cause.to_owned()),
                None => return Err(error),
            },
        }
        Ok(state)
    }

    #[inline]
    pub(crate) fn applied(&self) -> EntryId {
        self.checkpoint.applied
    }

    /// The cluster instance that the state belongs to. `None` while it replays entries of format 1.
    #[inline]
    pub(crate) fn instance(&self) -> Option<Instance> {
        self.checkpoint.instance
    }

    /// Advances the clocks and the sessions by one entry with a command payload.
    pub(super) fn step(&mut self, id: EntryId, payload: Bytes) -> Result<Step, ApplyError> {
        if !replay::is_stamped(&self.checkpoint, &payload) {
            return Ok(Step::Apply { payload, start: 0, request: None });
        }
        let rules = replay::ledger_rules(&self.checkpoint);
        let ledger = &mut self.checkpoint.ledger;
        if let Some((stamp, command)) = split_stamped(&payload) {
            ledger.advance(id.term, stamp, rules);
            let start = payload.len() - command.len();
            return Ok(Step::Apply { payload, start, request: None });
        }
        let (stamp, proposal) = Proposal::decode(payload).map_err(|error| ApplyError::at(id, error))?;
        ledger.advance(id.term, stamp, rules);
        self.session_file.requests += 1;
        Ok(match proposal {
            Proposal::Command(payload) | Proposal::Stamped(payload) => {
                Step::Apply { payload, start: 0, request: None }
            }
            Proposal::Once { session, sequence, command } => match ledger.admit(session, sequence) {
                Ok(true) => {
                    Step::Apply { payload: command, start: 0, request: Some(RequestId { session, sequence }) }
                }
                Ok(false) => Step::Repeat(session),
                Err(error) => Step::Answer(Err(error)),
            },
            Proposal::OpenSession { session, timeout, sessions_max } => {
                Step::Answer(ledger.open(session, nanos(timeout), sessions_max, rules))
            }
            Proposal::CloseSession(session) => {
                ledger.close(session);
                Step::Answer(Ok(()))
            }
            Proposal::ResetTime => Step::Answer(ledger.reset_time(stamp)),
        })
    }

    /// Adopts a configuration's format and application version, and converts the state to them.
    pub(super) fn configure(
        &mut self,
        machine: &mut dyn AnyMachine,
        id: EntryId,
        membership: &Membership,
    ) -> Result<(), ApplyError> {
        let configuration = configuration(membership)?;
        self.checkpoint.instance = configuration.instance;
        let Some(revision) = configuration.revision else { return Ok(()) };
        let ledger = &mut self.checkpoint.ledger;
        if ledger.application.is_none() {
            machine.convert_responses(ledger);
        }
        let from = ledger.application.unwrap_or(0);
        let to = revision.application;
        // A state from a backup can be ahead of its new cluster.
        ledger.application = Some(from.max(to));
        self.check_version()?;
        if from < to {
            self.migrate(machine, from + 1..=to, id.index)?;
        }
        Ok(())
    }

    pub(super) fn check_version(&self) -> Result<(), Misconfiguration> {
        let own = self.facts.application_version;
        let cluster = self.checkpoint.ledger.application.unwrap_or(0);
        if own < cluster {
            return Err(Misconfiguration::ApplicationTooOld { own, cluster });
        }
        Ok(())
    }

    /// Ends a batch. `earlier` is the instance that the state had before the batch.
    pub(super) fn end_batch(
        &mut self,
        machine: &mut dyn AnyMachine,
        earlier: Option<Instance>,
    ) -> Result<(), ApplyError> {
        // Only the log knows a recovered cluster's predecessors, and it may be lost.
        let must_sync = earlier.is_some() && earlier != self.instance();
        self.commit(machine, must_sync)?;
        self.poison.passed(self.applied().index)?;
        Ok(())
    }

    /// Stores the checkpoint in the database of a state machine on disk.
    pub(super) fn commit(&mut self, machine: &mut dyn AnyMachine, sync: bool) -> Result<(), ApplyError> {
        if !self.facts.is_on_disk {
            return Ok(());
        }
        if !self.store_sessions_if_due(machine)? {
            machine.commit(&self.checkpoint, sync).map_err(ApplyError::database)?;
        }
        Ok(())
    }

    /// Like a commit with `sync`, which may finish in the background.
    pub(super) fn start_flush(&mut self, machine: &mut dyn AnyMachine) -> Result<Flush, ApplyError> {
        if !self.facts.is_on_disk || self.store_sessions_if_due(machine)? {
            return Ok(Flush::done());
        }
        machine.start_flush(&self.checkpoint).map_err(ApplyError::database)
    }

    /// Returns whether it has written a new file of idle sessions, and has then committed durably.
    fn store_sessions_if_due(&mut self, machine: &mut dyn AnyMachine) -> Result<bool, ApplyError> {
        let index = self.applied().index;
        self.session_file.load(&mut self.checkpoint.ledger)?;
        if !self.session_file.store_if_due(&mut self.checkpoint.ledger, index)? {
            return Ok(false);
        }
        // The older file is needed until no checkpoint on disk names it.
        machine.commit(&self.checkpoint, true).map_err(ApplyError::database)?;
        self.session_file.remove_others(index)?;
        Ok(true)
    }
}

pub(super) fn configuration(membership: &Membership) -> Result<Configuration, StorageError> {
    Configuration::from_membership(membership)
        .map_err(|error| StorageError::Damaged(format!("a configuration: {error}")))
}
