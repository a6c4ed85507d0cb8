//! An interval job. A write leaves a request in the store, and waits until a run has answered it.
//!
//! The values have a fixed length, so that the workload goes on in a full store.

use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::{Client, Job, Run, TaskResult};
use quorate::kv::{Condition, Keys, Kv, Op, Txn};
use tokio::time::{Instant, sleep};

use crate::Result;
use crate::workload::{Access, Answer, Failure, Node, Service, Target, Workload, Writes, number};

pub(super) struct Jobs;

#[async_trait]
impl Service for Jobs {
    async fn start(&self, node: &Node<'_>) -> Result<Vec<Access>> {
        let kv = node.kv.clone();
        let job = Job::every("answer", INTERVAL, move |run| answer_requests(kv.clone(), run));
        node.cluster.start_job(&node.kv, job.with_ttl(TTL))?;
        Ok(vec![Access::new(JOB, Requests(node.kv.clone()))])
    }

    fn connect(&self, client: &Client) -> Result<Vec<Access>> {
        Ok(vec![Access::new(JOB, Requests(client.kv("kv")?))])
    }
}

/// A key's value.
struct Request {
    sequence: u64,
    /// The number of the run that has answered it, or 0.
    run: u64,
}

impl Request {
    fn parse(value: &[u8]) -> Answer<Self> {
        let mut fields = value.split(|byte| *byte == b' ');
        Ok(Self { sequence: number(fields.next())?, run: number(fields.next())? })
    }

    fn text(&self) -> String {
        format!("{:010} {:010}", self.sequence, self.run)
    }
}

async fn answer_requests(kv: Kv, run: Run) -> TaskResult {
    for entry in kv.scan(Keys::prefix("request/")).all().await? {
        let request = Request::parse(&entry.value).map_err(|failure| failure.to_string())?;
        if request.run == 0 {
            let answer = Op::put(&entry.key, Request { run: run.number(), ..request }.text());
            kv.txn(Txn::new().when(run.is_held()).when(Condition::unchanged(&entry)).then(answer)).await?;
        }
    }
    Ok(())
}

struct Requests(Kv);

impl Requests {
    async fn get(&self, key: &str) -> Answer<Request> {
        match self.0.get(format!("request/{key}")).await? {
            Some(entry) => Request::parse(&entry.value),
            None => Ok(Request { sequence: 0, run: 0 }),
        }
    }
}

#[async_trait]
impl Target for Requests {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        self.0.put(format!("request/{key}"), Request { sequence, run: 0 }.text()).await?;
        let began = Instant::now();
        while began.elapsed() < ANSWER_TIME_MAX {
            sleep(INTERVAL / 2).await;
            if self.get(key).await.map_err(Failure::after_write)?.run > 0 {
                return Ok(());
            }
        }
        Err(Failure::after_write(format!("the job has not run in {ANSWER_TIME_MAX:?}")))
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        Ok(self.get(key).await?.sequence)
    }
}

const JOB: Workload = Workload { name: "kv/job", writes: Writes::Overwrite, is_linearizable: true };
const INTERVAL: Duration = Duration::from_secs(3);
const TTL: Duration = Duration::from_secs(5);
/// Long enough for the lock of a crashed holder to expire.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(9);
