//! A list of numbers, in memory or in a checksummed file that each call reads.

use std::io;
use std::sync::Mutex;

use bytes::{Buf, BufMut, Bytes};
use quorate_raft::state_machine::hooks::MachineHooks;
use quorate_raft::state_machine::{Checkpoint, DiskStateMachine, RestoreError, SnapshotWriter, Typed};
use quorate_raft::storage::StorageError;
use quorate_raft::{ApplyContext, StateMachine};
use quorate_wal::SimulatedDisk;

pub(super) const DATABASE: &str = "database";

pub(super) struct List {
    disk: Option<SimulatedDisk>,
    /// Whether the file holds the start of the list.
    is_stored: bool,
    /// The rest. A test changes it to make the replica diverge.
    pub(super) tail: Mutex<Vec<u64>>,
    pub(super) digests: Mutex<usize>,
}

impl List {
    pub(super) fn new(disk: Option<SimulatedDisk>) -> Self {
        let is_stored = disk.as_ref().is_some_and(|disk| disk.contents(DATABASE).is_some());
        Self { disk, is_stored, tail: Mutex::default(), digests: Mutex::default() }
    }

    pub(super) fn values(&self) -> io::Result<Vec<u64>> {
        Ok([self.load()?.0, self.tail.lock().unwrap().clone()].concat())
    }

    fn load(&self) -> io::Result<(Vec<u64>, Option<Checkpoint>)> {
        let Some(disk) = self.disk.as_ref().filter(|_| self.is_stored) else { return Ok(Default::default()) };
        let file = disk.contents(DATABASE).unwrap_or_default();
        let verified = file
            .split_last_chunk()
            .filter(|(body, sum)| crc32c::crc32c_append(1, body).to_le_bytes() == **sum);
        let (mut body, _) = verified.ok_or_else(|| io::Error::other(StorageError::corruption(DATABASE)))?;
        let length = body.get_u32() as usize;
        Ok((decode(&body[..length]), Some(Checkpoint::from_bytes(&body[length..])?)))
    }

    fn encode(&self) -> io::Result<Bytes> {
        Ok(self.values()?.into_iter().flat_map(u64::to_be_bytes).collect())
    }
}

fn decode(bytes: &[u8]) -> Vec<u64> {
    bytes.chunks(8).map(|mut word| word.get_u64()).collect()
}

impl DiskStateMachine for List {
    type Command = Typed<u64>;
    /// The number's position.
    type Response = usize;

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        Ok(self.load()?.1)
    }

    fn apply(&mut self, batch: Vec<Typed<u64>>, _: &[ApplyContext]) -> io::Result<Vec<usize>> {
        let positions = (self.values()?.len()..).take(batch.len()).collect();
        self.tail.lock().unwrap().extend(batch.into_iter().map(|Typed(value)| value));
        Ok(positions)
    }

    fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()> {
        if sync {
            let values = self.encode()?;
            let mut file =
                [&(values.len() as u32).to_be_bytes()[..], &values, &checkpoint.to_bytes()].concat();
            file.put_u32_le(crc32c::crc32c_append(1, &file));
            self.disk.as_ref().unwrap().put(DATABASE, &file);
            (self.is_stored, self.tail) = (true, Mutex::default());
        }
        Ok(())
    }

    fn snapshot(&self) -> io::Result<SnapshotWriter> {
        Ok(self.encode()?.into())
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        (self.is_stored, self.tail) = (false, decode(&bytes).into());
        Ok(())
    }

    fn state_digest(&self) -> io::Result<Option<u64>> {
        *self.digests.lock().unwrap() += 1;
        Ok(Some(crc32c::crc32c(&self.encode()?).into()))
    }

    fn scrub(&mut self, _: usize) -> io::Result<bool> {
        self.load().map(|_| true)
    }

    fn is_at_known_path(&self) -> bool {
        true
    }
}

impl StateMachine for List {
    type Command = Typed<u64>;
    type Response = usize;

    fn apply(&mut self, batch: Vec<Typed<u64>>) -> Vec<usize> {
        DiskStateMachine::apply(self, batch, &[]).unwrap()
    }

    fn snapshot(&self) -> Bytes {
        self.encode().unwrap()
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        Ok(DiskStateMachine::restore(self, &mut snapshot.reader())?)
    }

    fn state_digest(&self) -> Option<u64> {
        DiskStateMachine::state_digest(self).unwrap()
    }

    fn hooks() -> MachineHooks<Self> {
        MachineHooks {
            database: |machine| if machine.disk.is_some() { Some(machine) } else { None },
            ..MachineHooks::PLAIN
        }
    }
}
