mod encoding;

use std::collections::{BTreeMap, BTreeSet};

use crate::{Error, Operation, PartitionId, PartitionMap, Plan, Step};

/// The durable state of a partitioned cluster: the map, the latest plan and its progress.
///
/// It is a deterministic state machine. Keep it in a Raft group or a database row: pass each [`Command`] to
/// [`apply`](Self::apply), and use [`encode`](Self::encode) for snapshots. A step is recorded before it
/// starts, and the map changes together with the record that the step is done. An executor can therefore
/// resume from any state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Catalog {
    map: PartitionMap,
    revision: u64,
    plan: Plan,
    /// How many operations at the plan's end were carried over from earlier plans.
    carried: usize,
    /// The operations before this index have started, except for those in `passed`.
    started: usize,
    /// The waiting operations that later ones have overtaken. A split keeps the ID that the plan gives its
    /// right half; other operations have 0.
    passed: BTreeMap<usize, PartitionId>,
    /// The running operations that are set aside.
    stuck: BTreeSet<usize>,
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

/// A change to a [`Catalog`], made by an executor. It applies to one revision only, so duplicates are
/// harmless.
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
    Start(usize),
    SetAside(usize),
}

impl Catalog {
    /// Creates a catalog with an empty plan. All replicas of a catalog must start from the same map.
    pub fn new(map: PartitionMap) -> Self {
        let plan = Plan::unchecked(&map, Vec::new());
        Self {
            map,
            revision: 0,
            plan,
            carried: 0,
            started: 0,
            passed: BTreeMap::new(),
            stuck: BTreeSet::new(),
            running: BTreeMap::new(),
            progress: Progress::default(),
        }
    }

    /// The map, with all finished steps.
    pub fn map(&self) -> &PartitionMap {
        &self.map
    }

    /// The number of commands applied.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The latest plan, finished or not. It ends with the operations that were [stuck](Self::stuck) when it
    /// was submitted.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The progress of the latest plan.
    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// The steps that may have started and are not known to be done, with the index of their operation in the
    /// plan.
    pub fn steps(&self) -> impl Iterator<Item = (usize, &Step)> {
        self.running.iter().map(|(index, step)| (*index, step))
    }

    /// The partitions of the steps that failed and are set aside. Pass them to
    /// [`Planner::skip`](crate::planner::Planner::skip), because a new plan may not change them.
    ///
    /// Such a step stays in [`steps`](Self::steps) until a retry succeeds.
    pub fn stuck(&self) -> impl Iterator<Item = PartitionId> {
        let operations = self.stuck.iter().map(|index| &self.plan.operations()[*index]);
        BTreeSet::from_iter(operations.flat_map(Operation::partitions)).into_iter()
    }

    /// Whether the latest plan has ended, and no step is stuck.
    pub fn is_idle(&self) -> bool {
        self.running.is_empty() && self.waiting().next().is_none()
    }

    /// Whether another plan can be submitted: all that is left of the latest one is stuck, or waits for a
    /// stuck step. The new plan takes over the stuck steps, and replaces the waiting operations.
    pub fn accepts_plans(&self) -> bool {
        self.running.len() == self.stuck.len() && self.startable().next().is_none()
    }

    /// Applies a command.
    ///
    /// # Errors
    ///
    /// [`Error::StaleCommand`] if another command came first. For a new plan, [`Error::Busy`] or the errors
    /// of [`Plan::apply`]. The catalog is then unchanged.
    pub fn apply(&mut self, command: &Command) -> Result<(), Error> {
        let stale = Error::StaleCommand { revision: self.revision };
        if command.revision != self.revision {
            return Err(stale);
        }
        match &command.change {
            Change::Submit(plan) => self.submit(plan)?,
            Change::StartNext => self.start(self.started, stale)?,
            Change::Start(index) => self.start(*index, stale)?,
            Change::SetAside(index) => {
                self.running.get(index).ok_or(stale)?;
                self.stuck.insert(*index);
                // Later plans predict the IDs of their splits from the map.
                self.map.reserve(self.next_id());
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
                self.stuck.remove(index);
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

    /// For `quorate-sharded` only. Drops a partition's stuck removal of a replica that the map lists, and the
    /// waiting operations. The replica stays. Returns false, and changes nothing, without such a step or
    /// unless it [accepts plans](Self::accepts_plans).
    #[doc(hidden)]
    pub fn abandon_removal(&mut self, id: PartitionId) -> bool {
        let is_listed = |node| self.map.get(id).is_some_and(|it| it.replicas().contains(node));
        let found = self.steps().find(|(_, step)| {
            matches!(step, Step::RemoveReplica { partition, node } if partition.id == id && is_listed(node))
        });
        let Some((index, _)) = found.filter(|_| self.accepts_plans()) else { return false };
        self.running.remove(&index);
        self.stuck.remove(&index);
        self.revision += 1;
        self.replace_plan(&Plan::unchecked(&self.map, Vec::new()));
        true
    }

    pub(crate) fn admit(&self, plan: &Plan) -> Result<(), Error> {
        if !self.accepts_plans() || plan.operations().iter().any(|operation| self.conflicts(operation)) {
            return Err(Error::Busy);
        }
        plan.applied_to(&self.map).map(drop)
    }

    fn submit(&mut self, plan: &Plan) -> Result<(), Error> {
        self.admit(plan).map(|()| self.replace_plan(plan))
    }

    fn replace_plan(&mut self, plan: &Plan) {
        self.plan = plan.followed_by(self.stuck.iter().map(|index| self.plan.operations()[*index].clone()));
        self.running =
            (plan.operations().len()..).zip(std::mem::take(&mut self.running).into_values()).collect();
        self.stuck = self.running.keys().copied().collect();
        self.carried = self.stuck.len();
        self.started = 0;
        self.progress = Progress::of(&self.plan);
        self.passed.clear();
    }

    fn start(&mut self, index: usize, stale: Error) -> Result<(), Error> {
        let operations = self.plan.operations();
        if !self.waiting().any(|other| other == index) || self.conflicts(&operations[index]) {
            return Err(stale);
        }
        let mut next_id = self.next_id();
        let passed = Vec::from_iter((self.started..index).map(|passed| match operations[passed] {
            Operation::Split { .. } => {
                let after = PartitionId::new(next_id.get() + 1);
                (passed, std::mem::replace(&mut next_id, after))
            }
            _ => (passed, PartitionId::new(0)),
        }));
        let step =
            Step::first(&operations[index], &self.map, self.passed.get(&index).copied().unwrap_or(next_id))?;
        self.passed.extend(passed);
        self.passed.remove(&index);
        self.running.insert(index, step);
        self.started = self.started.max(index + 1);
        Ok(())
    }

    /// The number of operations in the plan as it was submitted.
    pub(crate) fn submitted(&self) -> usize {
        self.plan.operations().len() - self.carried
    }

    #[cfg(feature = "tokio")]
    pub(crate) fn is_stuck(&self, index: usize) -> bool {
        self.stuck.contains(&index)
    }

    /// The change that starts an operation, in format version 1 if that can express it.
    #[cfg(feature = "tokio")]
    pub(crate) fn change_to_start(&self, index: usize) -> Change {
        if index == self.started { Change::StartNext } else { Change::Start(index) }
    }

    /// The operations that have not started, in order.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = usize> {
        self.passed
            .keys()
            .copied()
            .chain(self.started..self.submitted())
            .take_while(|_| !self.progress.cancelled)
    }

    /// The waiting operations that depend on no unfinished one. An operation depends on the earlier ones that
    /// use or create one of its partitions, and on those that free room on its target.
    pub(crate) fn startable(&self) -> impl Iterator<Item = usize> {
        let operations = self.plan.operations();
        let own = self.running.keys().filter(|index| **index < self.submitted());
        let mut vacated = BTreeMap::new();
        own.rev().for_each(|index| vacated.extend(operations[*index].source().map(|node| (node, *index))));
        let mut used =
            BTreeSet::from_iter(self.running.keys().flat_map(|index| operations[*index].partitions()));
        self.waiting().filter(move |index| {
            let operation = &operations[*index];
            let partitions = operations[*index].partitions();
            let is_free = partitions.iter().all(|id| !used.contains(id) && self.map.get(*id).is_some());
            let lacks_room =
                operation.target().and_then(|to| vacated.get(&to)).is_some_and(|first| first < index);
            used.extend(partitions);
            if let Some(from) = operation.source() {
                vacated.entry(from).and_modify(|first| *first = *index.min(first)).or_insert(*index);
            }
            is_free && !lacks_room
        })
    }

    fn conflicts(&self, operation: &Operation) -> bool {
        self.steps().any(|(index, step)| {
            let used = self.plan.operations()[index].partitions();
            step.results().map(|result| result.id).chain(used).any(|id| operation.partitions().contains(&id))
        })
    }

    /// The IDs in the results of running steps, and those kept for waiting splits.
    fn taken_ids(&self) -> impl Iterator<Item = PartitionId> {
        self.running
            .values()
            .flat_map(Step::results)
            .map(|result| result.id)
            .chain(self.passed.values().copied())
    }

    fn next_id(&self) -> PartitionId {
        self.taken_ids().map(|id| PartitionId::new(id.get() + 1)).fold(self.map.next_id(), Ord::max)
    }
}

impl Progress {
    fn of(plan: &Plan) -> Self {
        let bytes_total = plan.operations().iter().map(Operation::bytes).fold(0, u64::saturating_add);
        Self { total: plan.operations().len(), bytes_total, ..Self::default() }
    }
}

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
