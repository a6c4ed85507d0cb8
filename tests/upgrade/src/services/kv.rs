//! The key-value store: puts and watches, batches, scans and counts, typed updates, locks and a job.

use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::{Job, Run, TaskResult};
use quorate::core::Schema;
use quorate::kv::{Condition, Keys, Kv, Op, Txn};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::protocol::{Answer, Failure, Guarantee};
use crate::workload::{Workload, Workloads, decode, encode, expect_count, highest, not_done, unknown};

/// That of the locks, which a killed holder keeps for so long.
const TTL: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) fn add(workloads: &mut Workloads, kv: &Kv) {
    workloads.add("kv/watch", Watched(kv.clone()));
    workloads.add("kv/batch", Batched(kv.clone()));
    workloads.add("kv/update", Updated(kv.clone()));
    workloads.add("kv/lock", Locked(kv.clone()));
    workloads.add("kv/job", CopiedByJob(kv.clone()));
}

async fn get(kv: &Kv, key: String) -> Answer<u64> {
    decode(kv.get(key).await?.map(|entry| entry.value))
}

/// Each write waits until a watch has delivered it.
struct Watched(Kv);

#[async_trait]
impl Workload for Watched {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        let key = format!("watch/{key}");
        let mut watch = self.0.watch(key.as_str()).await.map_err(not_done)?;
        self.0.put(&key, encode(count)).await?;
        let changes = timeout(WAIT_MAX, watch.next()).await.map_err(unknown)?.map_err(unknown)?;
        let entry = changes.into_iter().next().and_then(|change| change.entry);
        expect_count(decode(entry.map(|entry| entry.value))?, count)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        get(&self.0, format!("watch/{key}")).await
    }
}

/// Each write is two concurrent puts, which can share a batch. A scan reads them, and then a count and
/// a transaction that only reads. A server of the last release knows neither of those as a query.
struct Batched(Kv);

#[async_trait]
impl Workload for Batched {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        let kv = self.0.with_batching().await.map_err(not_done)?;
        let put = |half| kv.put(format!("batch/{key}/{half}"), encode(count));
        tokio::try_join!(put("left"), put("right")).map_err(unknown)?;
        Ok(())
    }

    async fn read(&self, key: String) -> Answer<u64> {
        let keys = Keys::prefix(format!("batch/{key}/"));
        let entries = self.0.scan(keys.clone()).all().await?;
        let count = self.0.count(keys.clone()).await?;
        let later = self.0.txn(Txn::new().then(Op::get(keys))).await?.results[0].count;
        // No key is deleted.
        let earlier = entries.len() as u64;
        if !(earlier..=later).contains(&count) {
            return Err(Failure::Wrong(format!("the count {count} is not between {earlier} and {later}")));
        }
        highest(entries.iter().map(|entry| &entry.value))
    }
}

struct Updated(Kv);

#[derive(Default, Serialize, Deserialize)]
struct Tally {
    count: u64,
}

#[async_trait]
impl Workload for Updated {
    async fn write(&self, key: String, _: u64) -> Answer<()> {
        let increment = |tally: &mut Option<Tally>| tally.get_or_insert_default().count += 1;
        Ok(self.0.update(format!("update/{key}"), Schema::exact(), increment).await?)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        let Some(entry) = self.0.get(format!("update/{key}")).await? else { return Ok(0) };
        let tally: Tally = entry.decode().map_err(|error| Failure::Wrong(error.to_string()))?;
        Ok(tally.count)
    }
}

/// Each write holds one lock, and checks that its fencing token is higher than the previous write's.
struct Locked(Kv);

#[async_trait]
impl Workload for Locked {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        let lock = timeout(WAIT_MAX, self.0.lock("lock", TTL)).await.map_err(not_done)?.map_err(not_done)?;
        let write = Txn::new()
            .when(lock.is_held())
            .then(Op::get("token"))
            .then(Op::put("token", format!("{:020}", lock.token())))
            .then(Op::put(format!("locked/{key}"), encode(count)));
        let result = self.0.txn(write).await?;
        if !result.succeeded {
            return Err(not_done("the lock was lost"));
        }
        if let Some(previous) = result.results[0].entries.first()
            && previous.value >= format!("{:020}", lock.token())
        {
            return Err(Failure::Wrong(format!("the token {} follows {:?}", lock.token(), previous.value)));
        }
        lock.release().await.map_err(unknown)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        get(&self.0, format!("locked/{key}")).await
    }
}

/// A write leaves a request, and a read sees what the [job] has made of it.
struct CopiedByJob(Kv);

#[async_trait]
impl Workload for CopiedByJob {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        self.0.put(format!("request/{key}"), encode(count)).await?;
        Ok(())
    }

    async fn read(&self, key: String) -> Answer<u64> {
        get(&self.0, format!("done/request/{key}")).await
    }

    fn guarantee(&self) -> Guarantee {
        Guarantee::Eventual
    }
}

pub(crate) fn job(kv: &Kv) -> Job {
    let kv = kv.clone();
    Job::every("copy", Duration::from_secs(1), move |run| copy_requests(kv.clone(), run)).with_ttl(TTL)
}

async fn copy_requests(kv: Kv, run: Run) -> TaskResult {
    for entry in kv.scan(Keys::prefix("request/")).all().await? {
        let copy = Txn::new()
            .when(run.is_held())
            .when(Condition::unchanged(&entry))
            .then(Op::put([b"done/", &entry.key[..]].concat(), &entry.value))
            .then(Op::delete(&entry.key[..]));
        kv.txn(copy).await?;
    }
    Ok(())
}
