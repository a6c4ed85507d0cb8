//! The simulated application: a few registers, in memory or in a database.

use std::hash::{Hash, Hasher};
use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_core::{Fingerprint, Rng};
use quorate_raft::state_machine::Checkpoint;
use quorate_raft::state_machine::hooks::MachineHooks;
use quorate_raft::state_machine::{
    CommandError, DiskStateMachine, ResponseCodec, RestoreError, SnapshotWriter,
};
use quorate_raft::storage::{EntryId, Index};
use quorate_raft::{ApplyContext, StateMachine};

use super::clients::{OperationId, REGISTERS};
use super::programs::Command;

/// A node's replicated state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Machine {
    /// The last entry that was applied.
    pub last: EntryId,
    pub(super) state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct State {
    /// A hash of all commands with their indexes and times, in order.
    pub(super) history: u64,
    /// Which operation wrote each register last; zero for none.
    registers: [u64; REGISTERS],
    /// The application version that it was migrated to.
    pub(super) version: u32,
}

/// One call of the application's `apply`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Execution {
    /// The operation that the command belongs to.
    pub operation: OperationId,
    /// Its index and time.
    pub context: ApplyContext,
    pub(super) history: u64,
}

/// How many bytes are added to a snapshot, so that it takes several messages and files.
#[derive(Clone, Copy, Debug)]
pub(super) struct Padding {
    pub(super) max: usize,
    /// If so, a newer snapshot may be shorter than the one that it replaces.
    pub(super) varies: bool,
}

/// The state machine. A command writes its operation's register, and the response is its index.
pub(super) struct Registers {
    pub(super) state: State,
    padding: Padding,
    on_disk: bool,
    /// The program's application version.
    pub(super) version: u32,
    pub(super) shared: Shared,
}

/// What the host sees of a state machine that an `Applier` owns.
#[derive(Clone, Default)]
pub(super) struct Shared(Arc<Mutex<Observed>>);

#[derive(Default)]
pub(super) struct Observed {
    pub(super) executions: Vec<Execution>,
    /// A call that does not fit the program's or the state's version.
    pub(super) wrong_version: Option<String>,
    /// The last synced commit and those after it. A crash keeps any one of them.
    commits: Vec<Database>,
    /// The next restore fails after it has deleted the checkpoint.
    pub(super) interrupts_restore: bool,
}

/// The contents of a database: the state and its checkpoint, or `None` if it is new.
pub(super) type Database = Option<(State, Bytes)>;

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, Observed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The database as a crash leaves it.
    pub(super) fn crash(&self, rng: &mut Rng) -> Database {
        let commits = &self.lock().commits;
        let kept = [0, commits.len() - 1, rng.index(commits.len())][rng.index(3)];
        commits[kept].clone()
    }
}

impl State {
    /// The operation that wrote last what this one reads.
    pub(super) fn read(&self, operation: OperationId) -> Option<OperationId> {
        let written = self.registers[operation.register()];
        (written > 0).then_some(OperationId(written))
    }

    fn encode(&self, Padding { max, varies }: Padding) -> Bytes {
        let padding = if varies { (self.history % (max as u64 + 1)) as usize } else { max };
        let mut bytes = BytesMut::with_capacity(HEAD + padding);
        bytes.put_u64(self.history);
        bytes.put_u32(self.version);
        self.registers.iter().for_each(|written| bytes.put_u64(*written));
        // The period is a prime, so that chunks in the wrong place differ.
        bytes.extend((0..padding).map(|place| (self.history as u8).wrapping_add((place % 251) as u8)));
        bytes.freeze()
    }

    /// `None` if a byte is wrong.
    fn decode(bytes: &[u8], padding: Padding) -> Option<Self> {
        let mut head = bytes.get(..HEAD)?;
        let state = Self {
            history: head.get_u64(),
            version: head.get_u32(),
            registers: std::array::from_fn(|_| head.get_u64()),
        };
        (state.encode(padding) == bytes).then_some(state)
    }
}

impl Registers {
    pub(super) fn new(padding: Padding, on_disk: bool, version: u32, database: Database) -> Self {
        let state = database.as_ref().map_or_else(State::default, |(state, _)| *state);
        let shared = Shared::default();
        shared.lock().commits.push(database);
        Self { state, padding, on_disk, version, shared }
    }
}

impl StateMachine for Registers {
    type Command = Command;
    type Response = Index;

    fn apply(&mut self, _: Vec<Command>) -> Vec<Index> {
        unreachable!("commands come with their context")
    }

    fn apply_with(&mut self, batch: Vec<Command>, contexts: &[ApplyContext]) -> Vec<Index> {
        let mut observed = self.shared.lock();
        for (command, &context) in batch.iter().zip(contexts) {
            let operation = OperationId::of(&command.0).expect("a command names its operation");
            let mut hash = Fingerprint::default();
            (self.state.history, context.index(), context.time()).hash(&mut hash);
            (context.lease_clock(), context.application_version(), &command.0).hash(&mut hash);
            let (needed, version) = (command.version(), self.state.version);
            if needed > version || version > self.version || version != context.application_version() {
                observed.wrong_version =
                    Some(format!("a command of version {needed} in {version}, {context:?}"));
            }
            self.state.history = hash.finish();
            self.state.registers[operation.register()] = operation.0;
            observed.executions.push(Execution { operation, context, history: self.state.history });
        }
        contexts.iter().map(ApplyContext::index).collect()
    }

    fn snapshot(&self) -> Bytes {
        self.state.encode(self.padding)
    }

    fn snapshot_writer(&self) -> SnapshotWriter {
        let (state, padding) = (self.state, self.padding);
        if state.history % 4 == 0 {
            return state.encode(padding).into();
        }
        SnapshotWriter::new(move |out| out.write_all(&state.encode(padding)))
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.state = State::decode(&snapshot, self.padding).ok_or(RestoreError("garbage".to_owned()))?;
        Ok(())
    }

    fn response_codec(&self) -> Option<ResponseCodec<Index>> {
        Some(ResponseCodec::new(
            |index| Ok(Bytes::copy_from_slice(&index.to_le_bytes())),
            |bytes| {
                bytes[..].try_into().map(Index::from_le_bytes).map_err(|_| CommandError("length".to_owned()))
            },
        ))
    }

    fn application_version(&self) -> u32 {
        self.version
    }

    fn required_version(command: &Command) -> u32 {
        command.version()
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, _: &ApplyContext) {
        let from = std::mem::replace(&mut self.state.version, *versions.end());
        if *versions.start() != from + 1 || *versions.end() > self.version {
            self.shared.lock().wrong_version =
                Some(format!("a migration of version {from} through {versions:?}"));
        }
    }

    fn state_digest(&self) -> Option<u64> {
        Some(self.state.history ^ u64::from(self.state.version))
    }

    /// As `OnDisk` does, but by a flag, so that all hosts have one type.
    fn hooks() -> MachineHooks<Self> {
        MachineHooks {
            database: |machine| if machine.on_disk { Some(machine) } else { None },
            ..MachineHooks::PLAIN
        }
    }
}

impl DiskStateMachine for Registers {
    type Command = Command;
    type Response = Index;

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        self.shared.lock().commits[0].as_ref().map(|(_, bytes)| Checkpoint::from_bytes(bytes)).transpose()
    }

    fn apply(&mut self, batch: Vec<Command>, contexts: &[ApplyContext]) -> io::Result<Vec<Index>> {
        Ok(self.apply_with(batch, contexts))
    }

    fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()> {
        let commits = &mut self.shared.lock().commits;
        commits.retain(|_| !sync);
        commits.push(Some((self.state, checkpoint.to_bytes())));
        Ok(())
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) -> io::Result<()> {
        StateMachine::migrate(self, versions, context);
        Ok(())
    }

    fn state_digest(&self) -> io::Result<Option<u64>> {
        Ok(StateMachine::state_digest(self))
    }

    fn snapshot(&self) -> io::Result<SnapshotWriter> {
        Ok(self.snapshot_writer())
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        self.shared.lock().commits = vec![None];
        if self.shared.lock().interrupts_restore {
            return Err(io::Error::other("interrupted"));
        }
        self.restore_from(snapshot).map_err(io::Error::other)
    }
}

/// The bytes of a snapshot without padding.
const HEAD: usize = 12 + 8 * REGISTERS;
