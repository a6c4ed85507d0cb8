//! Histories of simulated stores, for tests and for the benchmark.

use quorate_check::txn::{Access, Status, Transaction, Workload};
use quorate_check::{Call, History, Value};
use quorate_core::Rng;

/// A correct multi-version store with ten clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Store {
    pub(crate) workload: Workload,
    /// Whether transactions read a snapshot and the first committer wins. Otherwise they run one at a time.
    pub(crate) has_snapshots: bool,
    /// How many commits a snapshot or a read-only transaction may lag behind.
    pub(crate) lag: usize,
    pub(crate) keys: usize,
    /// The share of transactions that time out, in parts per million. Half of them commit.
    pub(crate) timeouts: u32,
}

/// The writes to each key, with the number of their commit.
type Versions = Vec<Vec<(usize, Value)>>;

#[derive(Clone, Copy)]
enum Client {
    Idle,
    Invoked(usize),
    Started(usize, usize),
    Finished(usize, bool),
}

impl Store {
    pub(crate) fn run(self, seed: u64, count: usize) -> Vec<Transaction> {
        let mut rng = Rng::from_seed(seed);
        let (mut all, mut versions): (Vec<Transaction>, Versions) = (Vec::new(), vec![Vec::new(); self.keys]);
        let (mut clients, mut commits) = ([Client::Idle; 10], 0usize);
        for now in 1.. {
            if all.len() == count && clients.iter().all(|client| matches!(client, Client::Idle)) {
                break;
            }
            let process = rng.index(clients.len());
            clients[process] = match clients[process] {
                Client::Idle if all.len() == count => Client::Idle,
                Client::Idle => {
                    let accesses =
                        (0..=rng.range(0..4)).map(|place| self.access(&mut rng, now * 4 + place)).collect();
                    all.push(Transaction {
                        process: process as u64,
                        accesses,
                        invoked: now,
                        status: Status::Unknown,
                    });
                    Client::Invoked(all.len() - 1)
                }
                Client::Invoked(id) => Client::Started(id, commits.saturating_sub(rng.index(self.lag + 1))),
                Client::Started(..) if rng.chance(self.timeouts / 2) => Client::Idle,
                Client::Started(id, snapshot) => {
                    let accesses = &mut all[id].accesses;
                    let is_read_only = accesses.iter().all(|access| matches!(access, Access::Read { .. }));
                    let snapshot = if self.has_snapshots || is_read_only { snapshot } else { commits };
                    commits += 1;
                    Client::Finished(id, self.commit(&mut versions, accesses, snapshot, commits))
                }
                Client::Finished(..) if rng.chance(self.timeouts / 2) => Client::Idle,
                Client::Finished(id, is_done) => {
                    all[id].status = if is_done { Status::Committed { at: now } } else { Status::Aborted };
                    Client::Idle
                }
            };
        }
        all
    }

    fn access(self, rng: &mut Rng, unique: u64) -> Access {
        let (key, value) = (Value::Int(rng.index(self.keys) as i64), Value::Int(unique as i64));
        match self.workload {
            _ if rng.chance(500_000) => Access::Read { key, value: Value::Nil },
            Workload::ListAppend => Access::Append { key, value },
            Workload::RwRegister => Access::Write { key, value },
        }
    }

    /// Fills in the reads and applies the writes, unless one of their keys was written since the snapshot.
    fn commit(
        self,
        versions: &mut Versions,
        accesses: &mut [Access],
        snapshot: usize,
        commit: usize,
    ) -> bool {
        let number = |key: &Value| if let Value::Int(key) = key { *key as usize } else { unreachable!() };
        let is_taken = |key| versions[number(key)].last().is_some_and(|(last, _)| *last > snapshot);
        if accesses
            .iter()
            .any(|one| matches!(one, Access::Write { key, .. } | Access::Append { key, .. } if is_taken(key)))
        {
            return false;
        }
        for access in accesses {
            match access {
                Access::Read { key, value } => {
                    let visible =
                        versions[number(key)].iter().filter(|(by, _)| *by <= snapshot || *by == commit);
                    let mut values = visible.map(|(_, value)| value.clone());
                    *value = match self.workload {
                        Workload::ListAppend => Value::list(values),
                        Workload::RwRegister => values.next_back().unwrap_or_default(),
                    };
                }
                Access::Write { key, value } | Access::Append { key, value } => {
                    versions[number(key)].push((commit, value.clone()));
                }
            }
        }
        true
    }
}

/// Sequential reads and writes of five registers. Ten clients take turns, and each starts a new session after
/// `session` operations. Writes are unique.
pub(crate) fn registers(count: u64, session: u64) -> History {
    let (mut rng, mut history, mut held) = (Rng::from_seed(count), History::new(), [const { Value::Nil }; 5]);
    for number in 0..count {
        let (process, key) = (number % 10 + number / 10 / session * 10, rng.index(held.len()));
        let (call, output) = if rng.chance(500_000) {
            (Call::Read, held[key].clone())
        } else {
            held[key] = Value::Int(number as i64);
            (Call::Write(held[key].clone()), Value::Nil)
        };
        let id = history.invoke(process, Value::Int(key as i64), call);
        history.returned(id, output);
    }
    history
}
