//! Connects the two state machines to Raft.

use std::sync::Arc;

use bytes::Bytes;
use quorate_raft::{RestoreError, StateMachine, Typed};
use quorate_transport::{Bincode, Codec};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Host;
use crate::metadata::{self, Metadata, Rejection};
use crate::range::{self, Range, Span};

pub(super) struct RangeMachine {
    pub(super) range: Range,
    partition: u64,
    host: Arc<dyn Host>,
}

impl RangeMachine {
    /// The first range starts with all keys. Each later one gets its keys through its log.
    pub(super) fn new(partition: u64, host: Arc<dyn Host>) -> Self {
        Self {
            range: Range { span: (partition == 1).then(Span::default), ..Range::default() },
            partition,
            host,
        }
    }
}

impl StateMachine for RangeMachine {
    type Command = Typed<range::Command>;
    type Response = usize;

    fn apply(&mut self, batch: Vec<Self::Command>) -> Vec<usize> {
        batch.into_iter().map(|command| self.host.apply(self.partition, &mut self.range, command.0)).collect()
    }

    fn snapshot(&self) -> Bytes {
        encode(&self.range)
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        decode(&snapshot).map(|range| self.range = range)
    }
}

// `SerdeStateMachine` would stamp each command with the wall clock, which keeps a simulation from replaying.
impl StateMachine for Metadata {
    type Command = Typed<metadata::Command>;
    type Response = Result<(), Rejection>;

    fn apply(&mut self, batch: Vec<Self::Command>) -> Vec<Self::Response> {
        batch.into_iter().map(|command| Metadata::apply(self, command.0)).collect()
    }

    fn snapshot(&self) -> Bytes {
        encode(self)
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        decode(&snapshot).map(|metadata| *self = metadata)
    }
}

fn encode(state: &impl Serialize) -> Bytes {
    CODEC.encode(&(SNAPSHOT_VERSION, state)).expect("a range splits long before it reaches 256 MiB")
}

fn decode<T: DeserializeOwned>(snapshot: &[u8]) -> Result<T, RestoreError> {
    match snapshot {
        [SNAPSHOT_VERSION, state @ ..] => {
            CODEC.decode(state).map_err(|error| RestoreError(error.to_string()))
        }
        _ => Err(RestoreError(format!("its format version is not {SNAPSHOT_VERSION}"))),
    }
}

const SNAPSHOT_VERSION: u8 = 1;
const CODEC: Bincode = Bincode { limit: Bincode::LIMIT_MAX };
