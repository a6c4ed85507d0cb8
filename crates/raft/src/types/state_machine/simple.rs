//! `SerdeStateMachine`, and the snapshots, digests and migration trials that serde gives it.

use std::ops::RangeInclusive;
use std::{io, panic, thread};

use bytes::Bytes;
use quorate_core::Schema;
use quorate_core::schema::Dropped;
use quorate_transport::codec::{Codec, CodecError, SelfDescribing};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::hooks::MachineHooks;
use super::{APPLYING, ApplyContext, ResponseCodec, RestoreError, SnapshotWriter, StateMachine, Unencodable};
use crate::types::typed::{self, Typed};

/// A [`StateMachine`] for state that derives serde. It needs no snapshot code, and has sessions, time and
/// divergence checks.
///
/// The state, commands and responses are stored with the names of their fields and variants, so the types may
/// gain fields and variants later; see
/// [changing the state machine](crate::manual::changing_the_state_machine). Applies wait while the state is
/// encoded, so this suits states of up to some tens of megabytes. If the state does not decode from its own
/// snapshot, the node keeps its log and emits [`Event::SnapshotFailed`](crate::status::Event::SnapshotFailed).
///
/// ```
/// use quorate_raft::{ApplyContext, SerdeStateMachine};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Counter {
///     total: u64,
/// }
///
/// impl SerdeStateMachine for Counter {
///     type Command = u64;
///     type Response = u64;
///
///     fn apply(&mut self, amount: u64, _: &ApplyContext) -> u64 {
///         self.total = self.total.saturating_add(amount);
///         self.total
///     }
/// }
///
/// assert_eq!(Counter { total: 1 }.apply(2, &ApplyContext::default()), 3);
/// ```
#[doc(alias("simple state machine", "FSM"))]
pub trait SerdeStateMachine: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The command type.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command.
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// Applies a committed command. It must be deterministic, so take the time from `context`.
    fn apply(&mut self, command: Self::Command, context: &ApplyContext) -> Self::Response;

    /// What happens to the fields that the state, a command or a query lacks. By default, the node stops at
    /// a stored one instead of losing it, and refuses a call with one. Set it to declare
    /// [removed](Schema::removed) fields.
    const SCHEMA: Schema = Schema::exact();

    /// The version of this program's commands and state. Raise it with each change of the types or of
    /// `apply`. The cluster commits the lowest of its members' versions, which `apply` reads from its
    /// context.
    const APPLICATION_VERSION: u32 = 0;

    /// Whether a client's credential must allow administration to propose `command`. By default, writing is
    /// enough.
    fn is_administrative(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// The lowest [`APPLICATION_VERSION`](Self::APPLICATION_VERSION) that can apply `command`. A proposal is
    /// refused until the cluster has that version.
    fn required_version(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// Converts the state when the cluster's version rises through `versions`. All nodes call it at the same
    /// log entry, so it must be deterministic. A new cluster rises from version 0.
    ///
    /// A node first tries it on a copy, so it must have no effect outside the state.
    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) {
        let _ = (versions, context);
    }
}

impl<T: SerdeStateMachine> StateMachine for T {
    type Command = Typed<T::Command>;
    type Response = T::Response;

    fn apply(&mut self, batch: Vec<Self::Command>) -> Vec<T::Response> {
        let context = vec![ApplyContext::default(); batch.len()];
        self.apply_with(batch, &context)
    }

    fn apply_with(&mut self, batch: Vec<Self::Command>, context: &[ApplyContext]) -> Vec<T::Response> {
        let apply = |(Typed(command), context): (Self::Command, &ApplyContext)| {
            APPLYING.set(context.index);
            SerdeStateMachine::apply(self, command, context)
        };
        batch.into_iter().zip(context).map(apply).collect()
    }

    fn snapshot(&self) -> Bytes {
        self.snapshot_writer().into_bytes().expect("the state does not encode")
    }

    fn snapshot_writer(&self) -> SnapshotWriter {
        match at_any_depth(|codec| codec.encode_with_author(self, T::APPLICATION_VERSION, T::SCHEMA)) {
            Ok((bytes, author)) => checked::<T>(Ok(bytes)).written_by(author),
            Err(error) => checked::<T>(Err(error)),
        }
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        *self = at_any_depth(|codec| codec.decode_stored(&snapshot))
            .map_err(|error| RestoreError(typed::explain(&error, &snapshot)))?;
        Ok(())
    }

    fn schema(&self) -> Schema {
        T::SCHEMA
    }

    fn uses_time(&self) -> bool {
        true
    }

    fn response_codec(&self) -> Option<ResponseCodec<T::Response>> {
        Some(ResponseCodec {
            encode: typed::encode,
            reads_bincode: true,
            decode: |bytes| typed::decode_request(&bytes, T::SCHEMA),
        })
    }

    fn application_version(&self) -> u32 {
        T::APPLICATION_VERSION
    }

    fn is_administrative(Typed(command): &Self::Command) -> bool {
        <T as SerdeStateMachine>::is_administrative(command)
    }

    fn required_version(Typed(command): &Self::Command) -> u32 {
        <T as SerdeStateMachine>::required_version(command)
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) {
        SerdeStateMachine::migrate(self, versions, context);
    }

    fn try_migrate(
        &self,
        versions: RangeInclusive<u32>,
        context: &ApplyContext,
    ) -> Option<Result<(), String>> {
        let tried = at_any_depth(|codec| {
            let mut state: T = match codec.encode(self) {
                Err(too_deep @ CodecError::TooDeep { .. }) => return Err(too_deep),
                // The migration may be the fix for a state that has no encoding.
                Err(_) => return Ok(()),
                Ok(bytes) => codec.decode(&bytes)?,
            };
            SerdeStateMachine::migrate(&mut state, versions.clone(), context);
            codec.decode::<T>(&codec.encode(&state)?).map(drop)
        });
        Some(tried.map_err(|error| format!("the state cannot be stored: {}", typed::cause(&error))))
    }

    fn state_digest(&self) -> Option<u64> {
        at_any_depth(|codec| codec.digest(self)).ok()
    }

    fn hooks() -> MachineHooks<Self> {
        MachineHooks { restore_noting, type_layout, ..MachineHooks::PLAIN }
    }
}

fn restore_noting<T: SerdeStateMachine>(
    state: &mut T,
    snapshot: &mut dyn io::Read,
    dropped: &mut Dropped,
) -> Result<(), RestoreError> {
    let mut bytes = Vec::new();
    snapshot.read_to_end(&mut bytes)?;
    dropped.read_by(T::APPLICATION_VERSION);
    let decode = |codec: SelfDescribing| {
        let mut found = dropped.clone();
        codec.decode_noting(&bytes, &mut found).map(|state| (state, found))
    };
    (*state, *dropped) =
        at_any_depth(decode).map_err(|error| RestoreError(typed::explain(&error, &bytes)))?;
    Ok(())
}

fn type_layout<T: SerdeStateMachine>(_: &T) -> Option<u64> {
    // A type may panic when it is inspected. A build that would then abort can avoid that with a lenient
    // schema.
    (cfg!(panic = "unwind") || T::SCHEMA.is_exact())
        .then(|| SelfDescribing::layout::<T>(T::APPLICATION_VERSION))
}

/// Writes an encoded state only if it decodes, because the log is compacted afterwards.
fn checked<T: DeserializeOwned>(encoded: Result<Bytes, CodecError>) -> SnapshotWriter {
    SnapshotWriter::new(move |out| {
        let unencodable = |what, error| {
            io::Error::other(Unencodable(format!("the state {what} ({})", typed::cause(&error))))
        };
        let bytes = encoded.map_err(|error| unencodable("does not encode", error))?;
        at_any_depth(|codec| codec.decode_stored::<T>(&bytes).map(drop))
            .map_err(|error| unencodable("does not decode from its own snapshot", error))?;
        out.write_all(&bytes)
    })
}

/// Repeats `work` on a large stack if the state is too deep for an ordinary one. Commands can build a state
/// that is much deeper than any of them.
fn at_any_depth<R: Send>(
    work: impl Fn(SelfDescribing) -> Result<R, CodecError> + Sync,
) -> Result<R, CodecError> {
    match work(SelfDescribing::new()) {
        Err(too_deep @ CodecError::TooDeep { .. }) => thread::scope(|scope| {
            let deep = || work(SelfDescribing::new().depth_max(DEPTH_MAX));
            let thread = thread::Builder::new().stack_size(DEEP_STACK_BYTES).spawn_scoped(scope, deep);
            thread.map_err(|_| too_deep)?.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
        }),
        result => result,
    }
}

const DEPTH_MAX: usize = 32_768;
/// Only the pages in use take memory.
const DEEP_STACK_BYTES: usize = 256 << 20;
