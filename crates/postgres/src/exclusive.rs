//! Takes a lock that other transactions share all the time.
//!
//! A transaction that queues for it stops those that come later, for as long as the current holders need. So
//! after a brief try, a call first waits outside the queue until those have ended, which also shows how long
//! it must queue.

use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_core::Outcome;
use sqlx::Row;
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::database::{Abort, BRIEF_LOCK_TIMEOUT, Database, Options, Retry, Scope};

/// A lock, by what it protects.
#[derive(Clone, Copy)]
pub(crate) enum Lock<'a> {
    Topic(&'a str),
    /// The table of messages, against writers.
    Messages,
    /// The table of checkpoints, against readers too.
    Checkpoints,
}

impl Database {
    /// Like [`transact`](Self::transact), for `work` that takes `lock` alone.
    pub(crate) async fn exclusively<'a, T, E: From<Error>>(
        &'a self,
        lock: Lock<'_>,
        work: impl for<'c> Fn(&'c mut Scope<'c, 'a>) -> BoxFuture<'c, Result<T, Abort<E>>> + Sync,
    ) -> Result<T, E> {
        let mut options = self.options(Retry::UnlessLocked);
        let mut patience = BRIEF_LOCK_TIMEOUT;
        loop {
            match self.try_transact(options, &work).await {
                Err(error) if error.is_lock_conflict() && error.outcome() == Outcome::NotDone => {}
                result => return result?,
            }
            let waited = self.await_holders(lock, options.deadline).await?;
            patience = PATIENCE_MAX.min(2 * patience);
            options.lock_timeout = patience.max(BRIEF_LOCK_TIMEOUT + 2 * waited);
        }
    }

    /// Returns how long the transactions that hold `lock` now took to end.
    async fn await_holders(&self, lock: Lock<'_>, deadline: Instant) -> Result<Duration, Error> {
        let table = |name| format!("\"{}\".{name}", self.config.schema);
        let (condition, name) = match lock {
            Lock::Topic(topic) => (
                "locktype = 'advisory' AND (classid, objid) = (@.topic_locks()::oid, (SELECT id::oid FROM @.topics WHERE name = $1))",
                topic.to_owned(),
            ),
            Lock::Messages => ("relation = to_regclass($1) AND mode = 'RowExclusiveLock'", table("messages")),
            Lock::Checkpoints => {
                ("relation = to_regclass($1) AND mode <> 'ShareUpdateExclusiveLock'", table("checkpoints"))
            }
        };
        let statement = &format!(
            "SELECT ARRAY(SELECT virtualtransaction FROM pg_locks WHERE granted AND {condition}
               AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
               AND (virtualtransaction = ANY ($2)) IS NOT FALSE)"
        );
        let start = Instant::now();
        let mut holders = None::<Vec<String>>;
        while holders.as_ref().is_none_or(|holders| !holders.is_empty()) {
            let left = self.try_transact(Options { deadline, ..self.options(Retry::Always) }, |scope| {
                let query = self.query(statement).bind(&name).bind(&holders);
                Box::pin(
                    async move { Ok::<_, Abort<Error>>(query.fetch_one(scope.sql()).await?.try_get(0)?) },
                )
            });
            holders = Some(left.await.map_err(Error::without_effect)??);
            sleep(POLL_INTERVAL).await;
            if Instant::now() + POLL_INTERVAL >= deadline {
                return Err(Error::timed_out(Outcome::NotDone, "waiting for other open transactions"));
            }
        }
        Ok(start.elapsed())
    }
}

/// How long a call queues behind transactions that seemed short. Autovacuum gives way after a second.
const PATIENCE_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
