//! Writes and reads of each workload through all processes in turn, and the check of their answers.
//!
//! A workload has one writer, which raises a key's count a few times, each time through another process.
//! After a failed write it takes the next key. So the test always knows which counts a key can have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::process::Process;
use crate::protocol::{Answer, COUNT_MAX, Failure, Guarantee, Request};
use crate::wait::until;

/// The pause between a workload's calls, until it has progressed.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// The pause between its writes after that. Unoptimised programs under a full load would starve each other.
const IDLE_PAUSE: Duration = Duration::from_secs(4);
/// With more calls in flight, a busy machine would queue them until they time out.
const CALLS_MAX: u32 = 4;

/// The calls that must succeed through each process.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Calls {
    All,
    Writes,
}

/// Selects the processes through which an audit reads a key.
type ChooseReaders = fn(&[Arc<Process>], usize) -> Vec<Arc<Process>>;

pub(crate) struct Load {
    /// Whether to run the workload with this name.
    is_selected: fn(&str) -> bool,
    workloads: BTreeMap<String, Arc<Workload>>,
    /// A workload holds one during its calls.
    permits: Arc<Semaphore>,
    tasks: JoinSet<()>,
}

struct Workload {
    name: String,
    guarantee: Guarantee,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    processes: Vec<Arc<Process>>,
    /// The one process that takes writes, if the others do not.
    leader: Option<Arc<Process>>,
    /// A key's name is its position. The last key is the one being written.
    keys: Vec<Key>,
    /// Reads of earlier keys are no progress.
    first_recent_key: usize,
    /// The names of the processes that have served a write, and a read, since the last check of progress.
    writers: BTreeSet<String>,
    readers: BTreeSet<String>,
    last_failures: BTreeMap<String, Failure>,
    wrong: Option<String>,
}

#[derive(Clone, Copy, Default, Debug)]
struct Key {
    acknowledged: u64,
    /// It is one higher during a write, and after a write with an unknown outcome.
    possible: u64,
}

impl Load {
    pub(crate) fn new(is_selected: fn(&str) -> bool) -> Self {
        Self {
            is_selected,
            workloads: BTreeMap::new(),
            permits: Arc::new(Semaphore::new(CALLS_MAX as usize)),
            tasks: JoinSet::new(),
        }
    }

    /// Waits until the process has started, and then includes it in each of its workloads.
    pub(crate) async fn add(&mut self, process: &Arc<Process>) {
        let guarantees: BTreeMap<String, Guarantee> = process.insist(Request::Workloads).await;
        for (name, guarantee) in guarantees.into_iter().filter(|(name, _)| (self.is_selected)(name)) {
            let workload = self.workloads.entry(name.clone()).or_insert_with(|| {
                let state = State { keys: vec![Key::default()], ..State::default() };
                let workload = Arc::new(Workload { name, guarantee, state: Mutex::new(state) });
                self.tasks.spawn(Arc::clone(&workload).run(Arc::clone(&self.permits)));
                workload
            });
            workload.state.lock().unwrap().processes.push(Arc::clone(process));
        }
    }

    /// Calls that are in flight go on.
    pub(crate) fn remove(&self, process: &Arc<Process>) {
        for workload in self.workloads.values() {
            workload.state.lock().unwrap().processes.retain(|other| !Arc::ptr_eq(other, process));
        }
    }

    pub(crate) fn write_only_through(&self, leader: &Arc<Process>) {
        for workload in self.workloads.values() {
            workload.state.lock().unwrap().leader = Some(Arc::clone(leader));
        }
    }

    /// Waits for the calls in flight, and starts no more until the result is dropped.
    pub(crate) async fn pause(&self) -> SemaphorePermit<'_> {
        self.permits.acquire_many(CALLS_MAX).await.unwrap()
    }

    /// Waits until each process has served a write of each workload, and a read of a new write.
    pub(crate) async fn progress(&self) {
        self.progress_of(Calls::All).await;
    }

    pub(crate) async fn progress_of(&self, calls: Calls) {
        assert!(!self.workloads.is_empty());
        for workload in self.workloads.values() {
            let mut state = workload.state.lock().unwrap();
            state.writers.clear();
            state.readers.clear();
            state.first_recent_key = state.keys.len() - 1;
        }
        until("progress", async || {
            self.check()?;
            // A missing write is reported first, because it can be the cause of a missing read.
            self.workloads.values().try_for_each(|workload| workload.has_progressed(Calls::Writes))?;
            self.workloads.values().try_for_each(|workload| workload.has_progressed(calls))
        })
        .await;
    }

    /// Waits until a key has got all its writes, and returns that key.
    pub(crate) async fn completed_key(&self, workload: &str) -> usize {
        loop {
            let is_complete = |key: &Key| key.acknowledged == COUNT_MAX;
            if let Some(key) =
                self.workloads[workload].state.lock().unwrap().keys.iter().position(is_complete)
            {
                return key;
            }
            self.progress().await;
        }
    }

    /// Reads each key back, with the processes taking turns. Pause the load first.
    pub(crate) async fn audit(&self) {
        self.audit_with(|processes, key| vec![Arc::clone(&processes[key % processes.len()])]).await;
    }

    /// Reads each key back through each process. Pause the load first.
    pub(crate) async fn audit_everywhere(&self) {
        self.audit_with(|processes, _| processes.to_vec()).await;
    }

    async fn audit_with(&self, readers: ChooseReaders) {
        let audits = self.workloads.values().map(async |workload| {
            let (processes, keys) = {
                let state = workload.state.lock().unwrap();
                (state.processes.clone(), state.keys.len())
            };
            for key in 0..keys {
                for reader in readers(&processes, key) {
                    let what = format!("key {key} of {} on {}", workload.name, reader.name);
                    until(&what, async || workload.read(&reader, key).await).await;
                }
            }
        });
        join_all(audits).await;
        self.check().unwrap();
    }

    fn check(&self) -> Answer<()> {
        for workload in self.workloads.values() {
            if let Some(text) = &workload.state.lock().unwrap().wrong {
                return Err(Failure::Wrong(format!("{}: {text}", workload.name)));
            }
        }
        Ok(())
    }
}

impl Workload {
    async fn run(self: Arc<Self>, permits: Arc<Semaphore>) {
        let mut next_write = Instant::now();
        let mut writes = 0;
        let mut reads = 0;
        loop {
            sleep(BUSY_PAUSE).await;
            if Instant::now() >= next_write || self.has_progressed(Calls::Writes).is_err() {
                let _permit = permits.acquire().await.unwrap();
                self.write_and_read(writes).await;
                writes += 1;
                next_write = Instant::now() + IDLE_PAUSE;
            } else if self.has_progressed(Calls::All).is_err()
                && let Some(key) = self.oldest_recent_key()
            {
                let _permit = permits.acquire().await.unwrap();
                let reader = self.process(reads);
                self.record(&reader, self.read(&reader, key).await);
                reads += 1;
            }
        }
    }

    /// Writes through one process, and reads through the next. Each third read is of an earlier key.
    async fn write_and_read(&self, turn: usize) {
        let leader = self.state.lock().unwrap().leader.clone();
        let writer = leader.unwrap_or_else(|| self.process(turn));
        let key = self.state.lock().unwrap().keys.len() - 1;
        self.record(&writer, self.write(&writer, key).await);

        let key = if turn.is_multiple_of(3) { turn * 31 % (key + 1) } else { key };
        let reader = self.process(turn + 1);
        self.record(&reader, self.read(&reader, key).await);
    }

    fn oldest_recent_key(&self) -> Option<usize> {
        let state = self.state.lock().unwrap();
        (state.first_recent_key..state.keys.len()).find(|key| state.keys[*key].acknowledged > 0)
    }

    fn process(&self, turn: usize) -> Arc<Process> {
        let processes = &self.state.lock().unwrap().processes;
        Arc::clone(&processes[turn % processes.len()])
    }

    async fn write(&self, process: &Process, key: usize) -> Answer<()> {
        let count = self.state.lock().unwrap().keys[key].acknowledged + 1;
        self.state.lock().unwrap().keys[key].possible = count;
        let request = Request::Write { workload: self.name.clone(), key: key.to_string(), count };
        let result = process.ask(&request).await;

        let mut state = self.state.lock().unwrap();
        match result {
            Ok(()) => {
                state.keys[key].acknowledged = count;
                state.writers.insert(process.name.clone());
            }
            Err(Failure::NotDone(_)) => state.keys[key].possible = count - 1,
            Err(_) => {}
        }
        if result.is_err() || count == COUNT_MAX {
            state.keys.push(Key::default());
        }
        result
    }

    /// Succeeds if the process returns a count that includes all acknowledged writes.
    async fn read(&self, process: &Process, key: usize) -> Answer<()> {
        let request = Request::Read { workload: self.name.clone(), key: key.to_string() };
        let count: u64 = process.ask(&request).await?;

        let mut state = self.state.lock().unwrap();
        let known = state.keys[key];
        if !(known.acknowledged..=known.possible).contains(&count) {
            let text = format!("key {key} has the count {count}, but is {known:?}");
            let is_late = count < known.acknowledged && self.guarantee == Guarantee::Eventual;
            return Err(if is_late { Failure::NotDone(text) } else { Failure::Wrong(text) });
        }
        if key >= state.first_recent_key && count > 0 {
            state.readers.insert(process.name.clone());
        }
        Ok(())
    }

    fn record(&self, process: &Process, result: Answer<()>) {
        let mut state = self.state.lock().unwrap();
        match result {
            Ok(()) => {}
            Err(Failure::Wrong(text)) => {
                state.wrong.get_or_insert(format!("through {}: {text}", process.name));
            }
            Err(failure) => {
                state.last_failures.insert(process.name.clone(), failure);
            }
        }
    }

    fn has_progressed(&self, calls: Calls) -> Answer<()> {
        let state = self.state.lock().unwrap();
        for process in &state.processes {
            let name = &process.name;
            let takes_writes = state.leader.as_ref().is_none_or(|leader| Arc::ptr_eq(leader, process));
            let missing = if takes_writes && !state.writers.contains(name) {
                "write"
            } else if calls == Calls::All && !state.readers.contains(name) {
                "read"
            } else {
                continue;
            };
            let failure = state.last_failures.get(name);
            let text = format!("no {missing} of {} through {name}; its last failure: {failure:?}", self.name);
            return Err(Failure::NotDone(text));
        }
        Ok(())
    }
}
