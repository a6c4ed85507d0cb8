//! The adapter for a state machine in memory.

use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::panic::AssertUnwindSafe;

use quorate_core::schema::Dropped;

use super::error::ApplyError;
use super::machine::{AnyMachine, TypedMachine};
#[cfg(feature = "driver")]
use super::replicated::ApplyState;
#[cfg(feature = "driver")]
use super::slot::{Answers, Slot};
use crate::engine::compat::bincode::convert_responses;
#[cfg(feature = "driver")]
use crate::engine::interface::Committed;
use crate::engine::panics::caught;
use crate::types::entry::Index;
use crate::types::state_machine::interceptor::Interceptor;
use crate::types::state_machine::ledger::Ledger;
use crate::types::state_machine::{ApplyContext, ResponseCodec, SnapshotWriter, StateMachine};

pub(super) struct InMemory<S: StateMachine> {
    pub(super) inner: S,
    pub(super) codec: Option<ResponseCodec<S::Response>>,
    pub(super) interceptor: AssertUnwindSafe<Option<Box<dyn Interceptor<S>>>>,
}

impl<S: StateMachine> TypedMachine<S> for InMemory<S> {
    fn as_any(&mut self) -> &mut dyn AnyMachine {
        self
    }

    fn codec(&self) -> Option<&ResponseCodec<S::Response>> {
        self.codec.as_ref()
    }

    fn apply(
        &mut self,
        commands: Vec<S::Command>,
        contexts: &[ApplyContext],
    ) -> Result<Vec<S::Response>, ApplyError> {
        Ok(match &*self.interceptor {
            Some(interceptor) => interceptor.apply(&mut self.inner, commands, contexts),
            None => self.inner.apply_with(commands, contexts),
        })
    }
}

impl<S: StateMachine> AnyMachine for InMemory<S> {
    #[cfg(feature = "driver")]
    fn state(&self) -> &(dyn std::any::Any + Sync) {
        &self.inner
    }

    #[cfg(feature = "driver")]
    fn apply_to_slots(
        &mut self,
        state: &mut ApplyState,
        batch: Vec<Committed>,
        slots: Vec<Option<Slot>>,
    ) -> Result<Answers, ApplyError> {
        super::batch::apply_to_slots(self, state, batch, slots)
    }

    fn snapshot_without_history(&self) -> Option<io::Result<SnapshotWriter>> {
        (S::hooks().snapshot_without_history)(&self.inner)
    }

    fn convert_responses(&self, ledger: &mut Ledger) {
        convert_responses(self.codec.as_ref(), ledger);
    }

    fn digest(&mut self) -> io::Result<Option<u64>> {
        Ok(self.inner.state_digest())
    }

    fn snapshot(&mut self) -> io::Result<SnapshotWriter> {
        Ok(self.inner.snapshot_writer())
    }

    fn restore(&mut self, snapshot: &mut dyn Read, dropped: &mut Dropped) -> Result<(), ApplyError> {
        (S::hooks().restore_noting)(&mut self.inner, snapshot, dropped).map_err(ApplyError::machine)
    }

    fn note_restored(&self, index: Index) {
        if let Some(interceptor) = &*self.interceptor {
            interceptor.restored(&self.inner, index);
        }
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) -> io::Result<()> {
        match &*self.interceptor {
            Some(interceptor) => interceptor.migrate(&mut self.inner, versions, context),
            None => self.inner.migrate(versions, context),
        }
        Ok(())
    }

    /// A trial bypasses the interceptor.
    fn try_migrate(
        &mut self,
        versions: RangeInclusive<u32>,
        context: &ApplyContext,
    ) -> Result<Result<(), String>, ApplyError> {
        let machine = &mut self.inner;
        match caught(|| machine.try_migrate(versions.clone(), context)) {
            Ok(Some(tried)) => Ok(tried),
            Err(panic) => Ok(Err(panic)),
            Ok(None) => {
                let before = machine.snapshot_writer().into_bytes().map_err(ApplyError::database)?;
                let tried = caught(|| machine.migrate(versions, context));
                machine.restore_from(&mut &before[..]).map_err(ApplyError::machine)?;
                Ok(tried)
            }
        }
    }
}
