//! Locks, elections and jobs.

use std::cell::Cell;

use futures::StreamExt;
use futures::channel::mpsc;
use futures::future::join_all;
use quorate_kv::Handle;
use quorate_kv::lock::job::Job;
use tokio::time::Instant;

use super::calls::{Sample, TTL, key, new_prefix, repeat};
use super::store::Store;
use super::table::Table;
use crate::etcd_messages::{LockRequest, LockResponse, UnlockRequest};

pub(super) async fn rows(table: &mut Table<Store>) {
    table
        .row("lock/hand_over", ("waiters", 20), async |store, size| hand_over(store, size, None).await)
        .await;
    table
        .row("lock/election", ("waiters", 20), async |store, size| hand_over(store, size, Some("me")).await)
        .await;
    table.alone("lock/start_jobs", ("jobs", 20), start_jobs).await;
}

/// Each waiter takes one lock, releases it and queues again. With a `value`, the waiters campaign instead.
async fn hand_over(store: &Store, waiters: usize, value: Option<&str>) -> Sample {
    let name = &key(&new_prefix(), 0);
    let is_held = Cell::new(false);
    let hold = async || {
        assert!(!is_held.replace(true), "the lock has two holders");
        tokio::task::yield_now().await;
        is_held.set(false);
    };
    match store {
        Store::Ours(ours) => {
            repeat(0..waiters, async |_| {
                let lock = match value {
                    None => ours.kv.lock(name, TTL).await,
                    Some(value) => ours.kv.campaign(name, value, TTL).await,
                };
                let lock = lock.expect("the waiter gets the lock");
                hold().await;
                lock.release().await.expect("the release succeeds");
            })
            .await
        }
        Store::Etcd(etcd) => {
            let (acquire, release) = match value {
                None => ("/v3lockpb.Lock/Lock", "/v3lockpb.Lock/Unlock"),
                Some(_) => ("/v3electionpb.Election/Campaign", "/v3electionpb.Election/Resign"),
            };
            // As with a session of etcd's client, a waiter keeps its lease from one lock to the next.
            let leases = join_all((0..waiters).map(|_| etcd.grant())).await;
            repeat(leases, async |lease| {
                let request = LockRequest {
                    name: name.clone().into(),
                    lease: *lease,
                    value: value.unwrap_or("").into(),
                };
                let LockResponse { holder } = etcd.call(acquire, request).await;
                hold().await;
                etcd.call(release, UnlockRequest { holder }).await
            })
            .await
        }
    }
}

/// The time until each of many new jobs has begun its first run.
async fn start_jobs(store: &mut Store, jobs: usize) -> Sample {
    let prefix = new_prefix();
    let (began, runs) = mpsc::unbounded();
    let start = Instant::now();
    let mut runners = Vec::new();
    for number in 0..jobs {
        let began = began.clone();
        let job = Job::every(key(&prefix, number), TTL, move |_| {
            began.unbounded_send(number).expect("the job runs once");
            async { Ok(()) }
        });
        runners.push(job.start(&store.ours().kv).expect("valid settings"));
    }
    let mut numbers: Vec<usize> = runs.take(jobs).collect().await;
    let sample = Sample::since(start);
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..jobs), "each job runs once");
    join_all(runners.iter().map(Handle::shutdown)).await;
    sample
}
