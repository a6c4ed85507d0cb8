use std::collections::BTreeMap;

use crate::codec::{self, Reader, Writer};
use crate::{Error, Operation, PartitionId, PartitionMap, Plan, Step};

/// The durable state of a partitioned cluster: the map, the latest plan and its progress.
///
/// It is a deterministic state machine. Keep it in a Raft group or a database row: pass each [`Command`] to
/// [`apply`](Self::apply), and use [`encode`](Self::encode) for snapshots. A step is recorded before it starts, and the
/// map changes together with the record that the step is done. An executor can therefore resume from any state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Catalog {
    map: PartitionMap,
    revision: u64,
    plan: Plan,
    /// Operations start in order, and this many have started.
    started: usize,
    /// The current step of each unfinished operation, by its index in the plan.
    running: BTreeMap<usize, Step>,
    progress: Progress,
}

/// How far the latest plan has got.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// The number of operations that were completed and not rolled back.
    pub done: usize,
    /// The number of operations in the plan.
    pub total: usize,
    /// The estimated bytes of the completed operations.
    pub bytes_done: u64,
    /// The estimated bytes of all operations.
    pub bytes_total: u64,
    /// Whether the plan was cancelled.
    pub cancelled: bool,
}

/// A change to a [`Catalog`], made by an executor. It applies to one revision only, so duplicates are harmless.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command {
    pub(crate) revision: u64,
    pub(crate) change: Change,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    Submit(Plan),
    StartNext,
    FinishStep(usize),
    Cancel,
}

impl Catalog {
    /// Creates a catalog with an empty plan. All replicas of a catalog must start from the same map.
    pub fn new(map: PartitionMap) -> Self {
        let plan = Plan::unchecked(&map, Vec::new());
        Self { map, revision: 0, plan, started: 0, running: BTreeMap::new(), progress: Progress::default() }
    }

    /// The map, with all finished steps.
    pub fn map(&self) -> &PartitionMap {
        &self.map
    }

    /// The number of commands applied.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The latest plan, finished or not.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The progress of the latest plan.
    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// The steps that may have started and are not known to be done, with the index of their operation in the plan.
    pub fn steps(&self) -> impl Iterator<Item = (usize, &Step)> {
        self.running.iter().map(|(index, step)| (*index, step))
    }

    /// Whether the latest plan has ended, so that another can be submitted.
    pub fn is_idle(&self) -> bool {
        self.running.is_empty() && self.waiting().is_none()
    }

    /// Applies a command.
    ///
    /// # Errors
    ///
    /// [`Error::StaleCommand`] if another command came first. For a new plan, [`Error::Busy`] or the errors of
    /// [`Plan::apply`]. The catalog is then unchanged.
    pub fn apply(&mut self, command: &Command) -> Result<(), Error> {
        let stale = Error::StaleCommand { revision: self.revision };
        if command.revision != self.revision {
            return Err(stale);
        }
        match &command.change {
            Change::Submit(plan) => {
                self.admit(plan)?;
                (self.plan, self.started, self.progress) = (plan.clone(), 0, Progress::of(plan));
            }
            Change::StartNext => {
                let step = Step::first(self.startable().ok_or(stale)?, &self.map, self.next_id())?;
                self.running.insert(self.started, step);
                self.started += 1;
            }
            Change::FinishStep(index) => {
                let step = self.running.get(index).ok_or(stale)?;
                let operation = &self.plan.operations()[*index];
                let next = step.next(operation)?;
                self.map.commit(step.results().cloned());
                if next.is_none() && phase(step, operation) != ROLLING_BACK {
                    self.progress.done += 1;
                    self.progress.bytes_done = self.progress.bytes_done.saturating_add(operation.bytes());
                }
                self.running.remove(index);
                self.running.extend(next.map(|step| (*index, step)));
            }
            Change::Cancel => {
                self.progress.cancelled = true;
                for step in self.running.values_mut() {
                    if let Some(rollback) = step.rollback() {
                        *step = rollback;
                    }
                }
            }
        }
        self.revision += 1;
        Ok(())
    }

    pub(crate) fn admit(&self, plan: &Plan) -> Result<(), Error> {
        if self.is_idle() { plan.applied_to(&self.map).map(drop) } else { Err(Error::Busy) }
    }

    /// The next operation, unless a running one uses or creates one of its partitions.
    pub(crate) fn startable(&self) -> Option<&Operation> {
        self.waiting().filter(|operation| !self.conflicts(operation))
    }

    fn waiting(&self) -> Option<&Operation> {
        self.plan.operations().get(self.started).filter(|_| !self.progress.cancelled)
    }

    fn conflicts(&self, operation: &Operation) -> bool {
        self.steps().any(|(index, step)| {
            let used = self.plan.operations()[index].partitions();
            step.results().map(|result| result.id).chain(used).any(|id| operation.partitions().contains(&id))
        })
    }

    /// Skips the IDs that running splits have taken.
    fn next_id(&self) -> PartitionId {
        let taken = self.running.values().flat_map(Step::results);
        taken.map(|result| PartitionId::new(result.id.get() + 1)).fold(self.map.next_id(), Ord::max)
    }

    fn write(&self, writer: &mut Writer) {
        self.map.write(writer);
        self.plan.write(writer);
        let Progress { done, bytes_done, cancelled, .. } = self.progress;
        writer.u64(self.revision).count(self.started).count(done).u64(bytes_done).u8(cancelled.into());
        writer.count(self.running.len());
        for (index, step) in self.steps() {
            let new_id = if let Step::Split { right, .. } = step { right.id.get() } else { 0 };
            writer.count(index).u8(phase(step, &self.plan.operations()[index])).u64(new_id);
        }
    }

    /// Derives the running steps from the map again, so that they cannot disagree with it.
    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let (map, plan) = (PartitionMap::read(reader)?, Plan::read(reader)?);
        let (revision, started) = (codec::counter(reader, "revision")?, reader.u32()? as usize);
        let (done, bytes_done, cancelled) =
            (reader.u32()? as usize, reader.u64()?, reader.flag("cancelled")?);
        codec::check(done <= started && started <= plan.operations().len(), "started")?;
        let progress = Progress { done, bytes_done, cancelled, ..Progress::of(&plan) };
        let mut catalog = Self { map, revision, plan, started, running: BTreeMap::new(), progress };
        for _ in 0..reader.count(13)? {
            let (index, phase, new_id) = (reader.u32()? as usize, reader.u8()?, PartitionId::read(reader)?);
            codec::check(index < started && !catalog.conflicts(&catalog.plan.operations()[index]), "step")?;
            let (operation, map) = (&catalog.plan.operations()[index], &catalog.map);
            let step = match (phase, operation) {
                (FIRST, _) => Some(Step::first(operation, map, new_id)?),
                (SECOND, &Operation::Move { partition, from, .. }) => {
                    Some(Step::first(&Operation::RemoveReplica { partition, from }, map, new_id)?)
                }
                (ROLLING_BACK, _) => Step::first(operation, map, new_id)?.rollback(),
                _ => None,
            };
            let taken = catalog.running.values().flat_map(Step::results).any(|result| result.id == new_id);
            let unused = !taken && map.get(new_id).is_none();
            codec::check(unused || !matches!(operation, Operation::Split { .. }), "step")?;
            catalog.running.insert(index, step.ok_or(codec::invalid("phase"))?);
        }
        Ok(catalog)
    }
}

codec::encoding!(Catalog, b'C');

impl Progress {
    fn of(plan: &Plan) -> Self {
        let bytes_total = plan.operations().iter().map(Operation::bytes).fold(0, u64::saturating_add);
        Self { total: plan.operations().len(), bytes_total, ..Self::default() }
    }
}

impl Command {
    fn write(&self, writer: &mut Writer) {
        writer.u64(self.revision);
        match &self.change {
            Change::Submit(plan) => plan.write(writer.u8(0)),
            Change::StartNext => _ = writer.u8(1),
            Change::FinishStep(index) => _ = writer.u8(2).count(*index),
            Change::Cancel => _ = writer.u8(3),
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let revision = reader.u64()?;
        let change = match reader.u8()? {
            0 => Change::Submit(Plan::read(reader)?),
            1 => Change::StartNext,
            2 => Change::FinishStep(reader.u32()? as usize),
            3 => Change::Cancel,
            _ => return Err(codec::invalid("command")),
        };
        Ok(Self { revision, change })
    }
}

codec::encoding!(Command, b'O');

fn phase(step: &Step, operation: &Operation) -> u8 {
    match (step, operation.target()) {
        (Step::RemoveReplica { node, .. }, Some(target)) if *node == target => ROLLING_BACK,
        (Step::RemoveReplica { .. }, Some(_)) => SECOND,
        _ => FIRST,
    }
}

const FIRST: u8 = 0;
const SECOND: u8 = 1;
const ROLLING_BACK: u8 = 2;
