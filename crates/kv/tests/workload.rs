//! Remote clients that transact and watch, and the checks of what they saw.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_check::txn::{self, Access, Isolation, Status, Transaction};
use quorate_check::{Budget, Value};
use quorate_core::Rng;
use quorate_kv::error::Outcome;
use quorate_kv::{Change, Entry, Error, Keys, Kv, Op, Revision, Txn};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::SECOND;

pub(crate) struct Workload {
    shared: Arc<Shared>,
    clients: JoinSet<Vec<Transaction>>,
    watchers: JoinSet<(Keys, Vec<Vec<Change>>)>,
}

struct Shared {
    clock: AtomicU64,
    is_done: AtomicBool,
    acknowledged: watch::Sender<usize>,
    /// The revision that each acknowledged write named, by its value.
    revisions: std::sync::Mutex<BTreeMap<i64, Revision>>,
}

/// Each watch includes it, and its put ends them.
const LAST: &str = "r/0/last";

impl Workload {
    /// Each client pauses for up to `pause` between its calls.
    pub(crate) fn start(clients: &[Kv], rng: &mut Rng, pause: Duration) -> Self {
        let (clock, is_done, acknowledged, revisions) = Default::default();
        let shared = Arc::new(Shared { clock, is_done, acknowledged, revisions });
        let mut workload = Self { shared, clients: JoinSet::new(), watchers: JoinSet::new() };
        let keys = [Keys::all(), Keys::prefix("r/"), Keys::prefix("r/0")];
        for ((kv, process), keys) in clients.iter().zip(0..).zip(keys.into_iter().cycle()) {
            workload.clients.spawn(transact(kv.clone(), process, workload.shared.clone(), rng.fork(), pause));
            workload.watchers.spawn(follow(kv.clone(), keys, rng.fork(), pause));
        }
        workload
    }

    /// Waits for this many further acknowledged calls.
    pub(crate) async fn progress(&self, calls: usize) {
        let mut acknowledged = self.shared.acknowledged.subscribe();
        let wanted = *acknowledged.borrow() + calls;
        timeout(120 * SECOND, acknowledged.wait_for(|count| *count >= wanted))
            .await
            .expect("the cluster recovers")
            .unwrap();
    }

    /// Ends the clients and checks their histories. Returns the final entries and their revision.
    pub(crate) async fn check(self, kv: &Kv) -> (Vec<Entry>, Revision) {
        self.progress(5).await;
        self.shared.is_done.store(true, SeqCst);
        let history = self.clients.join_all().await.concat();
        let checked = txn::check(
            &history,
            txn::Workload::RwRegister,
            Isolation::StrictSerializable,
            &Budget::default(),
        );
        assert!(checked.finding.passes(), "{:?}: {:#?}", checked.finding, checked.report.anomalies);

        let last = kv.put(LAST, "").await.unwrap();
        let (mut committed, mut watch) = (Vec::new(), kv.watch_from(Keys::all(), 1));
        for revision in 2..=last {
            committed.push(watch.next().await.unwrap());
            assert!(committed.last().unwrap().iter().all(|change| change.revision == revision));
        }
        for (keys, seen) in
            timeout(120 * SECOND, self.watchers.join_all()).await.expect("the watches catch up")
        {
            let selected = committed
                .iter()
                .map(|it| Vec::from_iter(it.iter().filter(|it| keys.contains(&it.key)).cloned()));
            assert_eq!(seen, Vec::from_iter(selected.filter(|changes| !changes.is_empty())), "{keys:?}");
        }

        let (mut entries, mut applied) = (BTreeMap::new(), BTreeMap::new());
        for change in committed.into_iter().flatten() {
            if let Value::Int(value) = number(change.entry.as_ref()) {
                assert_eq!(applied.insert(value, change.revision), None, "{value} was applied twice");
            }
            entries.insert(change.key, change.entry);
        }
        for (value, revision) in self.shared.revisions.lock().unwrap().iter() {
            assert_eq!(applied.get(value), Some(revision), "{value} is lost");
        }
        let refused = history.iter().filter(|it| it.status == Status::Aborted).flat_map(|it| &it.accesses);
        for access in refused {
            assert!(
                !matches!(access, Access::Write { value: Value::Int(it), .. } if applied.contains_key(it)),
                "{access:?}"
            );
        }
        (entries.into_values().flatten().collect(), last)
    }
}

async fn transact(
    kv: Kv,
    process: u64,
    shared: Arc<Shared>,
    mut rng: Rng,
    pause: Duration,
) -> Vec<Transaction> {
    let mut history = Vec::new();
    while !shared.is_done.load(SeqCst) {
        sleep(rng.duration(Duration::ZERO..pause)).await;
        let (invoked, first) = (shared.clock.fetch_add(1, SeqCst), rng.range(0..4));
        let keys = [first, (first + rng.range(1..4)) % 4].map(|key| format!("r/{key}"));
        let read = |key: &str, entry: Option<&Entry>| Access::Read { key: key.into(), value: number(entry) };
        let values = [1, 2].map(|at| 2 * invoked as i64 + at);
        let mut accesses = Vec::new();
        let result = match rng.index(9) {
            8 => {
                let calls = Vec::from_iter((0..rng.range(3..7)).map(|_| single(&kv, &shared, rng.fork())));
                history.extend(join_all(calls).await);
                continue;
            }
            0 => {
                churn(&kv, &mut rng).await;
                continue;
            }
            1 => kv.get(&keys[0]).await.map(|entry| accesses.push(read(&keys[0], entry.as_ref()))),
            2 => kv.scan(Keys::prefix("r/")).page_size(2).all().await.map(|entries| {
                accesses
                    .extend(keys.iter().map(|key| read(key, entries.iter().find(|entry| entry.key == *key))))
            }),
            _ => {
                let writes = Vec::from_iter(keys.iter().zip(values).skip(rng.index(2)));
                accesses.extend(
                    writes.iter().map(|(key, value)| Access::Write {
                        key: key.as_str().into(),
                        value: (*value).into(),
                    }),
                );
                let txn = keys.iter().fold(Txn::new(), |txn, key| txn.then(Op::get(key)));
                let txn =
                    writes.iter().fold(txn, |txn, (key, value)| txn.then(Op::put(key, value.to_string())));
                kv.txn(txn).await.map(|done| {
                    accesses.splice(
                        ..0,
                        keys.iter().zip(&done.results).map(|(key, it)| read(key, it.entries.first())),
                    );
                    shared
                        .revisions
                        .lock()
                        .unwrap()
                        .extend(writes.iter().map(|(_, value)| (*value, done.revision)));
                })
            }
        };
        history.push(Transaction { process, accesses, invoked, status: status(&shared, result) });
    }
    history
}

/// A get or a put, which may share a batch with concurrent ones. Some are cancelled.
async fn single(kv: &Kv, shared: &Shared, mut rng: Rng) -> Transaction {
    let (invoked, key, mut accesses) =
        (shared.clock.fetch_add(1, SeqCst), format!("r/{}", rng.range(0..4)), Vec::new());
    let (is_put, patience) = (rng.index(2) == 0, [SECOND / 10, 60 * SECOND, 60 * SECOND][rng.index(3)]);
    let call = async {
        if is_put {
            let value = 2 * invoked as i64 + 1;
            accesses.push(Access::Write { key: key.as_str().into(), value: value.into() });
            let revision = kv.put(&key, value.to_string()).await?;
            shared.revisions.lock().unwrap().insert(value, revision);
        } else {
            let value = number(kv.get(&key).await?.as_ref());
            accesses.push(Access::Read { key: key.as_str().into(), value });
        }
        Ok(())
    };
    let status = timeout(patience, call).await.map_or(Status::Unknown, |result| status(shared, result));
    Transaction { process: 100 + invoked, accesses, invoked, status }
}

fn status(shared: &Shared, result: Result<(), Error>) -> Status {
    match result {
        Ok(()) => {
            shared.acknowledged.send_modify(|count| *count += 1);
            Status::Committed { at: shared.clock.fetch_add(1, SeqCst) }
        }
        Err(error) if !error.is_transient() => panic!("{error}"),
        Err(error) if error.outcome() == Outcome::NotDone => Status::Aborted,
        Err(_) => Status::Unknown,
    }
}

/// Deletions and expiries, outside the registers. Some calls are cancelled.
async fn churn(kv: &Kv, rng: &mut Rng) {
    let (key, is_deletion) = (format!("s/{}", rng.index(4)), rng.index(4) == 0);
    let change = async {
        if is_deletion {
            kv.delete(Keys::prefix("s/")).await
        } else {
            kv.put_with_lease(key, "leased", kv.grant(SECOND).await?).await
        }
    };
    if let Ok(Err(error)) = timeout(rng.duration(Duration::ZERO..SECOND), change).await {
        assert!(error.is_transient() || matches!(error, Error::LeaseNotFound(_)), "{error}");
    }
}

async fn follow(kv: Kv, keys: Keys, mut rng: Rng, pause: Duration) -> (Keys, Vec<Vec<Change>>) {
    let (mut watch, mut seen) = (kv.watch_from(keys.clone(), 1), Vec::<Vec<Change>>::new());
    while seen.last().is_none_or(|changes| changes[0].key != LAST) {
        match timeout(rng.duration(Duration::ZERO..SECOND), watch.next()).await {
            Ok(Ok(changes)) => seen.push(changes),
            Ok(Err(error)) => assert!(error.is_transient(), "{error}"),
            Err(_) => {}
        }
        if rng.index(40) == 0 {
            sleep(10 * pause).await;
        }
    }
    (keys, seen)
}

fn number(entry: Option<&Entry>) -> Value {
    entry
        .and_then(|entry| std::str::from_utf8(&entry.value).ok()?.parse::<i64>().ok())
        .map_or(Value::Nil, Value::from)
}
