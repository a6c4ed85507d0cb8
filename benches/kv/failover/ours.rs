//! quorate-kv's client does its own failover.

use std::sync::{Arc, Once};

use quorate_kv::{Error, Handle, Keys, Kv, Lease, Watch};
use tokio::time::sleep;

use super::tally::Tally;
use super::{Client, Cluster, DOWNTIME, POLL_INTERVAL, TTL, Versions};

impl Cluster for crate::KvProcesses {
    type Client = Kv;

    fn start() -> Self {
        Self::start()
    }

    fn connect(&self, _: usize) -> Kv {
        self.connect()
    }

    async fn leader(&self) -> Option<usize> {
        let members = self.connect().admin().health().await.ok()?;
        let leader = members.iter().filter(|it| it.is_leader).max_by_key(|it| it.term)?;
        let is_healthy = members.iter().all(|it| it.problem.is_none() && it.term == leader.term);
        is_healthy.then(|| leader.member.id.get() as usize - 1)
    }

    async fn kill_and_restart(&mut self, member: usize) {
        self.restart_one(member, DOWNTIME).await;
    }

    fn pids(&self) -> [u32; 3] {
        self.pids()
    }
}

impl Client for Kv {
    type Lease = Lease;

    async fn watch(&self, keys: Vec<Vec<u8>>, tally: &Arc<Tally>) {
        for key in keys {
            tokio::spawn(follow(retry(|| Kv::watch(self, &key[..])).await, tally.clone()));
        }
    }

    async fn hold(&self, key: &[u8]) -> Lease {
        let lease = retry(|| self.lease(TTL)).await;
        retry(|| self.put_with_lease(key, b"", lease.id())).await;
        lease
    }

    fn is_held(lease: &Lease) -> bool {
        lease.health().is_ok()
    }

    async fn put(&self, key: &[u8], value: &[u8]) {
        retry(|| Kv::put(self, key, value)).await;
    }

    async fn versions(&self, prefix: u8) -> Versions {
        let entries = retry(|| async { self.scan(Keys::prefix([prefix])).all().await }).await;
        entries.into_iter().map(|entry| (entry.key.to_vec(), entry.version)).collect()
    }
}

async fn follow(mut watch: Watch, tally: Arc<Tally>) {
    loop {
        match watch.next().await {
            Ok(changes) => {
                for entry in changes.into_iter().map(|change| change.entry.expect("it is a put")) {
                    tally.event(&entry.key, entry.version, &entry.value);
                }
            }
            Err(error) if error.is_transient() => {}
            Err(error) => return tally.watch_ended(error),
        }
    }
}

async fn retry<T, F: Future<Output = Result<T, Error>>>(call: impl Fn() -> F) -> T {
    static FIRST: Once = Once::new();
    loop {
        match call().await {
            Ok(value) => return value,
            Err(error) if error.is_transient() => {
                FIRST.call_once(|| eprintln!("  the first call to be retried: {error}"))
            }
            Err(error) => panic!("a call failed: {error}"),
        }
        sleep(POLL_INTERVAL).await;
    }
}
