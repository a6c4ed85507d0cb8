//! Locks in the key-value store. A write takes the key's lock, and stores its number with the fencing token.

use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::Client;
use quorate::core::Outcome;
use quorate::kv::{Kv, Op, Txn};
use tokio::time::timeout;

use crate::Result;
use crate::workload::{Access, Answer, Failure, Node, Service, Target, Workload, Writes, number};

pub(super) struct Locks;

#[async_trait]
impl Service for Locks {
    async fn start(&self, node: &Node<'_>) -> Result<Vec<Access>> {
        Ok(vec![Access::new(LOCK, Guarded(node.kv.clone()))])
    }

    fn connect(&self, client: &Client) -> Result<Vec<Access>> {
        Ok(vec![Access::new(LOCK, Guarded(client.kv("kv")?))])
    }
}

struct Guarded(Kv);

#[async_trait]
impl Target for Guarded {
    /// All keys share one lock, so that a write often waits for another.
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        let not_done = |text: String| Failure::Call { outcome: Outcome::NotDone, text };
        let waited = timeout(WAIT_MAX, self.0.lock("lock", TTL)).await;
        let locked = waited.map_err(|_| not_done(format!("the lock was not free in {WAIT_MAX:?}")))?;
        let lock = locked.map_err(|error| not_done(error.to_string()))?;

        let token = lock.token().to_string();
        let write = Txn::new()
            .when(lock.is_held())
            .then(Op::get(TOKEN_KEY))
            .then(Op::put(TOKEN_KEY, &token))
            .then(Op::put(format!("guarded/{key}"), sequence.to_string()));
        let result = self.0.txn(write).await?;
        if !result.succeeded {
            return Err(not_done("the lock was lost".to_owned()));
        }
        let earlier = number(result.results[0].entries.first().map(|entry| &entry.value))?;
        if earlier >= lock.token() {
            return Err(Failure::WrongAnswer(format!("the token {token} follows {earlier}")));
        }
        lock.release().await.map_err(Failure::after_write)
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        number(self.0.get(format!("guarded/{key}")).await?.map(|entry| entry.value))
    }
}

const LOCK: Workload = Workload { name: "kv/lock", writes: Writes::Overwrite, is_linearizable: true };
const TOKEN_KEY: &str = "guarded-token";
const TTL: Duration = Duration::from_secs(5);
/// Long enough for the claims that a fault has left behind to expire.
const WAIT_MAX: Duration = Duration::from_secs(15);
