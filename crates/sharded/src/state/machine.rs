//! Connects the two state machines to Raft. They write the self-describing encoding, and also read the
//! example store's.

use std::io::Read;
use std::ops::{Deref, RangeInclusive};

use bytes::Bytes;
use quorate_core::schema::Dropped;
use quorate_raft::state_machine::hooks::{CommandHooks, MachineHooks, Names};
use quorate_raft::state_machine::{Command, CommandError, RestoreError, Schema, SnapshotWriter, Typed};
use quorate_raft::{ApplyContext, SerdeStateMachine, StateMachine};
use quorate_transport::codec::SelfDescribing;

use crate::Shard;
use crate::state::compat::{RELEASED_SNAPSHOT, ReadsReleased};
use crate::state::metadata::Metadata;
use crate::state::range::{FIRST_SNAPSHOT, Range};
use crate::types::codec::{decode, encode};

pub(crate) trait Stored: ReadsReleased {
    /// Reads the snapshot with which a split starts a group.
    fn first_snapshot(_: &[u8], _: &mut Dropped) -> Result<Self, String> {
        Err(FOREIGN.into())
    }

    /// A hash of the parts that all replicas encode alike.
    fn digest(&self) -> Option<u64> {
        None
    }
}

impl Stored for Metadata {}

impl<S: Shard> Stored for Range<S> {
    fn first_snapshot(bytes: &[u8], dropped: &mut Dropped) -> Result<Self, String> {
        Self::founded(bytes, dropped)
    }

    fn digest(&self) -> Option<u64> {
        SelfDescribing::new().digest(&(&self.keys, self.epoch, &self.contents.state)).ok()
    }
}

pub(crate) struct Machine<T> {
    state: T,
    /// The application version that the replica declares.
    pub(crate) version: u32,
    /// How many snapshots it has restored. Each may have taken the state back.
    pub(crate) restores: u64,
    /// Sees the state after each change.
    observer: Box<dyn FnMut(&T) + Send + Sync>,
}

pub(crate) struct Entry<T: Stored>(pub(crate) Typed<T::Command>);

impl<T: Stored> Entry<T> {
    pub(crate) fn new(command: T::Command) -> Self {
        Self(Typed(command))
    }
}

impl<T: Stored> Machine<T> {
    pub(crate) fn new(state: T, observer: impl FnMut(&T) + Send + Sync + 'static) -> Self {
        Self { state, version: T::APPLICATION_VERSION, restores: 0, observer: Box::new(observer) }
    }
}

impl<T> Deref for Machine<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.state
    }
}

impl<T: Stored> StateMachine for Machine<T> {
    type Command = Entry<T>;
    type Response = T::Response;

    fn apply(&mut self, batch: Vec<Entry<T>>) -> Vec<T::Response> {
        let context = vec![ApplyContext::default(); batch.len()];
        self.apply_with(batch, &context)
    }

    fn apply_with(&mut self, batch: Vec<Entry<T>>, context: &[ApplyContext]) -> Vec<T::Response> {
        let responses = self.state.apply_with(batch.into_iter().map(|entry| entry.0).collect(), context);
        (self.observer)(&self.state);
        responses
    }

    fn snapshot(&self) -> Bytes {
        self.snapshot_writer().into_bytes().expect("a node calls `snapshot_writer`")
    }

    fn snapshot_writer(&self) -> SnapshotWriter {
        self.state.snapshot_writer()
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.restore_noting(&mut &snapshot[..], &mut Dropped::default())
    }

    fn uses_time(&self) -> bool {
        true
    }

    fn application_version(&self) -> u32 {
        self.version
    }

    fn required_version(Entry(Typed(command)): &Entry<T>) -> u32 {
        <T as SerdeStateMachine>::required_version(command)
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) {
        SerdeStateMachine::migrate(&mut self.state, versions, context);
    }

    fn try_migrate(
        &self,
        versions: RangeInclusive<u32>,
        context: &ApplyContext,
    ) -> Option<Result<(), String>> {
        self.state.try_migrate(versions, context)
    }

    fn schema(&self) -> Schema {
        T::SCHEMA
    }

    fn state_digest(&self) -> Option<u64> {
        self.state.digest()
    }

    fn hooks() -> MachineHooks<Self> {
        MachineHooks {
            restore_noting: Self::restore_noting,
            type_layout: |machine| (T::hooks().type_layout)(&machine.state),
            program_version: |machine| machine.version.max(T::APPLICATION_VERSION),
            ..MachineHooks::PLAIN
        }
    }
}

impl<T: Stored> Machine<T> {
    fn restore_noting(&mut self, snapshot: &mut dyn Read, dropped: &mut Dropped) -> Result<(), RestoreError> {
        let mut first = Vec::new();
        snapshot.take(PREFIX_BYTES).read_to_end(&mut first)?;
        match &first[..] {
            [RELEASED_SNAPSHOT, ..] => {
                snapshot.read_to_end(&mut first)?;
                self.state = T::released_snapshot(&first[1..]).map_err(RestoreError)?;
            }
            [FIRST_SNAPSHOT, ..] => {
                snapshot.read_to_end(&mut first)?;
                self.state = T::first_snapshot(&first[1..], dropped).map_err(RestoreError)?;
            }
            prefix if SelfDescribing::has_prefix(prefix) => {
                (T::hooks().restore_noting)(&mut self.state, &mut prefix.chain(snapshot), dropped)?
            }
            _ => return Err(RestoreError(FOREIGN.into())),
        }
        self.restores += 1;
        (self.observer)(&self.state);
        Ok(())
    }
}

const PREFIX_BYTES: u64 = 8;
const FOREIGN: &str = "it was not written by quorate-sharded";

impl<T: Stored> Command for Entry<T> {
    fn encode(&self) -> Result<Bytes, CommandError> {
        encode(&self.0).map_err(CommandError)
    }

    fn decode(bytes: Bytes) -> Result<Self, CommandError> {
        Self::decode_slice(&bytes)
    }

    fn decode_slice(bytes: &[u8]) -> Result<Self, CommandError> {
        let command =
            if SelfDescribing::has_prefix(bytes) { decode(bytes) } else { T::released_command(bytes) };
        command.map(Self::new).map_err(CommandError)
    }

    const HOOKS: CommandHooks<Self> = CommandHooks {
        names: Some(Names {
            decode_noting: |bytes, dropped| match SelfDescribing::has_prefix(bytes) {
                true => (Self::NAMES.decode_noting)(bytes, dropped).map(Self),
                false => Self::decode_slice(bytes),
            },
            shapes: Self::NAMES.shapes,
            transcode: Self::NAMES.transcode,
        }),
        ..CommandHooks::PLAIN
    };
}

impl<T: Stored> Entry<T> {
    const NAMES: Names<Typed<T::Command>> =
        Typed::<T::Command>::HOOKS.names.expect("a typed command has names");
}
