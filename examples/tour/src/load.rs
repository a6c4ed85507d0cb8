//! Writes to the store, records each write's outcome, and compares the store's contents with that record.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate::core::Outcome;
use quorate::kv::{Entry, Keys, Kv};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::{Result, wait_for};

/// Concurrent writers. Each puts one new key after another.
pub(crate) struct Load {
    record: Arc<Mutex<Record>>,
    writers: JoinSet<()>,
}

#[derive(Default)]
struct Record {
    outcomes: BTreeMap<String, Outcome>,
    /// When each write of the current observation was acknowledged.
    times: Vec<Instant>,
    is_stopping: bool,
}

impl Load {
    pub(crate) fn start(kv: &Kv) -> Self {
        let record = Arc::default();
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            writers.spawn(write(kv.clone(), writer, Arc::clone(&record)));
        }
        Self { record, writers }
    }

    /// Prints what the writers see in the next two seconds, or longer if writes have not resumed by then.
    pub(crate) async fn observe(&self) -> Result {
        let start = Instant::now();
        lock(&self.record).times.clear();
        sleep(Duration::from_secs(2)).await;
        // Each writer may have had an answer in flight at the start, so only further answers show progress.
        let check_progress = async || match lock(&self.record).times.len() {
            writes if writes > WRITERS => Ok(()),
            writes => Err(format!("only {writes} were acknowledged").into()),
        };
        wait_for("writes to succeed", check_progress).await?;

        let times = &lock(&self.record).times;
        let mut pause = times[0] - start;
        for pair in times.windows(2) {
            pause = pause.max(pair[1] - pair[0]);
        }
        let length = start.elapsed();
        println!(
            "   {} writes were acknowledged in {length:.1?}. The longest pause was {pause:.1?}.",
            times.len()
        );
        Ok(())
    }

    /// Lets each writer finish its write, within the client's timeout of 15 s. Returns each key's outcome.
    pub(crate) async fn stop(self) -> BTreeMap<String, Outcome> {
        lock(&self.record).is_stopping = true;
        self.writers.join_all().await;
        std::mem::take(&mut lock(&self.record).outcomes)
    }
}

async fn write(kv: Kv, writer: usize, record: Arc<Mutex<Record>>) {
    let mut sequence = 0;
    while !lock(&record).is_stopping {
        sequence += 1;
        let key = format!("{KEY_PREFIX}{writer}/{sequence}");
        let outcome = match kv.put(&key, value_of(&key)).await {
            Ok(_revision) => {
                lock(&record).times.push(Instant::now());
                Outcome::Done
            }
            // The client has already retried. A write that timed out may still take effect.
            Err(error) => {
                println!("   The write of {key} failed (outcome: {}): {error}", error.outcome());
                sleep(Duration::from_secs(1)).await;
                error.outcome()
            }
        };
        lock(&record).outcomes.insert(key, outcome);
    }
}

/// Reads all keys and checks them against the writes' outcomes. Returns the number of acknowledged writes.
pub(crate) async fn verify(kv: &Kv, outcomes: &BTreeMap<String, Outcome>) -> Result<usize> {
    let mut stored = BTreeMap::<String, Entry>::new();
    for entry in kv.scan(Keys::prefix(KEY_PREFIX)).all().await? {
        stored.insert(String::from_utf8(entry.key.to_vec())?, entry);
    }
    for (key, outcome) in outcomes {
        let problem = match stored.get(key) {
            None if *outcome == Outcome::Done => "was acknowledged, but is lost",
            Some(_) if *outcome == Outcome::NotDone => "was refused, but took effect",
            Some(entry) if entry.value != value_of(key) => "has the wrong value",
            // The version counts the puts of a key, so it would show a retry that was applied again.
            Some(entry) if entry.version != 1 => "was applied more than once",
            // This includes a write of unknown outcome, which may be present or absent.
            _ => continue,
        };
        return Err(format!("the write of {key} {problem}").into());
    }
    Ok(outcomes.values().filter(|outcome| **outcome == Outcome::Done).count())
}

fn value_of(key: &str) -> String {
    format!("the value of {key}")
}

fn lock(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock().expect("nothing panics while it holds the lock")
}

pub(crate) const WRITERS: usize = 8;
const KEY_PREFIX: &str = "tour/";
