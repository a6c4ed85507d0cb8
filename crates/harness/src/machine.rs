//! The user's state machine and values, with their types erased so that two versions can share a run.

use std::any::Any;
use std::fmt::Debug;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_core::schema::Dropped;
use quorate_raft::client::{self, Queryable};
use quorate_raft::state_machine::Command;
use quorate_raft::state_machine::SnapshotWriter;
use quorate_raft::{ApplyContext, StateMachine};
use quorate_transport::codec::{Codec, SelfDescribing};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::panics::While;
use crate::report::text::{short, sorted};

/// A state machine that the harness can test. It is implemented for each type that meets the bounds.
///
/// Derive `Clone`, `PartialEq` and `Debug` for the state, `PartialEq` and `Debug` for the command, and
/// `Debug` for the response, query and answer. `PartialEq` decides whether replicas agree, so it must ignore
/// any cache in the state.
pub trait Machine:
    client::Service
    + StateMachine<Command: PartialEq + Debug, Response: Debug>
    + Queryable<Query: Debug, Answer: Debug>
    + Clone
    + PartialEq
    + Debug
{
}

impl<S> Machine for S where
    S: client::Service
        + StateMachine<Command: PartialEq + Debug, Response: Debug>
        + Queryable<Query: Debug, Answer: Debug>
        + Clone
        + PartialEq
        + Debug
{
}

/// A command, query, response or answer, as it is sent and as it is shown.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) bytes: Bytes,
    pub(crate) text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CallKind {
    Command,
    Query,
}

/// A [`Machine`] of any type. An error says which value does not encode or decode.
pub(crate) trait State: Debug + Send + Sync {
    fn copy(&self) -> Box<dyn State>;
    fn equals(&self, other: &dyn State) -> bool;
    fn version(&self) -> u32;
    /// Returns one response for each command.
    fn run_batch(&mut self, commands: &[(&Value, ApplyContext)]) -> Result<Vec<Value>, String>;
    fn run_query(&self, query: &Value) -> Result<Value, String>;
    fn run_migration(&mut self, versions: RangeInclusive<u32>, context: ApplyContext);
    /// Replaces this state with a snapshot of `other`.
    fn restore_snapshot_of(&mut self, other: &dyn State) -> Result<Dropped, String>;
    fn snapshot_view(&self) -> SnapshotWriter;
    fn as_any(&self) -> &dyn Any;

    fn run_command(&mut self, command: &Value, context: ApplyContext) -> Result<Value, String> {
        Ok(self.run_batch(&[(command, context)])?.swap_remove(0))
    }
}

impl Value {
    pub(crate) fn of<T: Serialize + Debug>(value: &T) -> Result<Self, String> {
        let text = sorted(&format!("{value:?}"));
        let bytes = CODEC.encode(value).map_err(|error| format!("{text} does not encode: {error}"))?;
        Ok(Self { bytes, text })
    }

    pub(crate) fn of_command<C: Command + Debug>(command: &C) -> Result<Self, String> {
        let text = sorted(&format!("{command:?}"));
        // The user did not write the wrapper of a serde command.
        let inner = text.strip_prefix("Typed(").and_then(|rest| rest.strip_suffix(')'));
        let text = inner.unwrap_or(&text).to_owned();
        let bytes = command.encode();
        Ok(Self { bytes: bytes.map_err(|error| format!("{text} does not encode: {error}"))?, text })
    }
}

impl<S: Machine> State for S {
    fn copy(&self) -> Box<dyn State> {
        Box::new(self.clone())
    }

    fn equals(&self, other: &dyn State) -> bool {
        other.as_any().downcast_ref() == Some(self)
    }

    fn version(&self) -> u32 {
        self.application_version()
    }

    fn run_batch(&mut self, commands: &[(&Value, ApplyContext)]) -> Result<Vec<Value>, String> {
        let _while = While(|| {
            let what =
                Vec::from_iter(commands.iter().map(|(command, context)| {
                    format!("{} at index {}", short(&command.text), context.index())
                }));
            format!("the harness applies {}", what.join(", and in the same batch "))
        });
        let batch =
            commands.iter().map(|(command, _)| decode_command(&command.bytes)).collect::<Result<_, _>>()?;
        let responses = self.apply_with(batch, &Vec::from_iter(commands.iter().map(|(_, context)| *context)));
        match responses.len() == commands.len() {
            true => responses.iter().map(Value::of).collect(),
            false => {
                Err(format!("apply returned {} responses for {} commands", responses.len(), commands.len()))
            }
        }
    }

    fn run_query(&self, query: &Value) -> Result<Value, String> {
        let _while = While(|| format!("the harness runs the query {}", short(&query.text)));
        Value::of(&self.query(decode(&query.bytes)?))
    }

    fn run_migration(&mut self, versions: RangeInclusive<u32>, context: ApplyContext) {
        let _while = While(|| {
            format!(
                "the harness tries the migration to version {} at index {}",
                context.application_version(),
                context.index()
            )
        });
        self.migrate(versions, &context);
    }

    fn restore_snapshot_of(&mut self, other: &dyn State) -> Result<Dropped, String> {
        let snapshot = other.snapshot_view();
        let mut dropped = Dropped::new(self.schema());
        dropped.is_upgrade = self.version() > other.version();
        dropped.author = snapshot.author().cloned().map(Box::new);
        let bytes = snapshot.into_bytes().map_err(|error| error.to_string())?;
        (S::hooks().restore_noting)(self, &mut &bytes[..], &mut dropped)
            .map_err(|error| error.to_string())?;
        Ok(dropped)
    }

    fn snapshot_view(&self) -> SnapshotWriter {
        self.snapshot_writer()
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    CODEC.decode(bytes).map_err(|error| error.to_string())
}

pub(crate) fn decode_command<C: Command>(bytes: &Bytes) -> Result<C, String> {
    C::decode(bytes.clone()).map_err(|error| error.to_string())
}

/// Whether both decode to the same `T`. The order of a map or set may differ.
pub(crate) fn same_as<T: Serialize + DeserializeOwned>(one: &[u8], other: &[u8]) -> bool {
    one == other
        || matches!((decode::<T>(one), decode(other)), (Ok(one), Ok(other)) if CODEC.equal(&one, &other).unwrap_or(false))
}

pub(crate) const CODEC: SelfDescribing = SelfDescribing::new();
