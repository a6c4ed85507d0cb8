use bytes::Bytes;
use quorate_transport::{Bincode, Codec};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ApplyContext, CommandError, ResponseCodec, RestoreError, SnapshotWriter, StateMachine};
use crate::typed::Typed;

/// A [`StateMachine`] for state that derives serde. It needs no snapshot code, and has sessions and time.
///
/// The state, commands and responses are encoded with bincode, so the limits of [`Typed`] apply to all three. To
/// change the state's fields later, start with an enum of versions. A state that does not decode from its own snapshot
/// stops the node before the log is compacted. Applies wait while the state is encoded, so this suits states of up to
/// some tens of megabytes. One that encodes to more than 256 MiB stops the node.
///
/// ```
/// use quorate_raft::{ApplyContext, SerdeStateMachine};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Counter(u64);
///
/// impl SerdeStateMachine for Counter {
///     type Command = u64;
///     type Response = u64;
///
///     fn apply(&mut self, amount: u64, _: &ApplyContext) -> u64 {
///         self.0 = self.0.saturating_add(amount);
///         self.0
///     }
/// }
///
/// assert_eq!(Counter(1).apply(2, &ApplyContext::default()), 3);
/// ```
#[doc(alias("simple state machine", "FSM"))]
pub trait SerdeStateMachine: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The command type.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command.
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// Applies a committed command. It must be deterministic, so take the time from `context`.
    fn apply(&mut self, command: Self::Command, context: &ApplyContext) -> Self::Response;
}

impl<T: SerdeStateMachine> StateMachine for T {
    type Command = Typed<T::Command>;
    type Response = T::Response;

    fn apply(&mut self, batch: Vec<Self::Command>) -> Vec<T::Response> {
        let context = vec![ApplyContext::default(); batch.len()];
        self.apply_with(batch, &context)
    }

    fn apply_with(&mut self, batch: Vec<Self::Command>, context: &[ApplyContext]) -> Vec<T::Response> {
        let apply = |(Typed(command), context)| SerdeStateMachine::apply(self, command, context);
        batch.into_iter().zip(context).map(apply).collect()
    }

    fn snapshot(&self) -> Bytes {
        self.snapshot_writer().into_bytes().expect("the state does not encode")
    }

    fn snapshot_writer(&self) -> SnapshotWriter {
        let encoded = encode(self);
        SnapshotWriter::new(move |out| {
            let checked = encoded.and_then(|bytes| decode::<T>(bytes.clone()).map(|_| bytes));
            out.write_all(&checked.map_err(|CommandError(cause)| {
                std::io::Error::other(format!(
                    "the state does not decode from its own snapshot ({cause}); avoid serde's \
                     skip_serializing_if, flatten, tag and untagged"
                ))
            })?)
        })
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        *self = decode(snapshot).map_err(|CommandError(cause)| RestoreError(cause))?;
        Ok(())
    }

    fn uses_time(&self) -> bool {
        true
    }

    fn response_codec(&self) -> Option<ResponseCodec<T::Response>> {
        Some(ResponseCodec::new(encode, decode))
    }
}

fn encode<T: Serialize>(value: &T) -> Result<Bytes, CommandError> {
    BINCODE.encode_complete(value).map_err(|error| CommandError(error.to_string()))
}

fn decode<T: DeserializeOwned>(bytes: Bytes) -> Result<T, CommandError> {
    BINCODE.decode(&bytes).map_err(|error| CommandError(error.to_string()))
}

const BINCODE: Bincode = Bincode { limit: Bincode::LIMIT_MAX };
