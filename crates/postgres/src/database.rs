//! Runs statements and transactions on the user's pool.
//!
//! Each call is an explicit transaction of unnamed statements, and sets nothing that outlasts it. So it works behind a
//! transaction pooler and under any default isolation level, and only a failed `COMMIT` has an unknown outcome.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_core::{Backoff, Jitter, Outcome, Rng};
use quorate_messaging::internal::in_abortable_task;
use sqlx::postgres::PgArguments;
use sqlx::{AssertSqlSafe, PgConnection, PgPool, Row};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{Config, Error};

pub(crate) type Query = sqlx::query::Query<'static, sqlx::Postgres, PgArguments>;
pub(crate) type Transaction = sqlx::Transaction<'static, sqlx::Postgres>;

pub(crate) struct Database {
    pub(crate) pool: PgPool,
    pub(crate) config: Config,
    is_closed: AtomicBool,
    /// Keeps the transactions that wait for a lock to a quarter of the pool.
    waiters: Semaphore,
    /// Wakes the waiting readers of each topic, and of the event store.
    signals: Mutex<BTreeMap<i32, watch::Sender<()>>>,
}

/// The signal of the event store. Topics count from 1.
pub(crate) const EVENTS: i32 = 0;

/// What a transaction does after a failure that may pass.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Retry {
    /// It is repeated even if it may have committed, because that is harmless.
    Always,
    /// It is repeated if it did not commit.
    IfNotDone,
    /// The same, but it waits only briefly for a lock, and then fails. For a batch, which one item must not hold up.
    UnlessLocked,
    /// As `IfNotDone`, and it leaves the queue for a lock every so often, so that others can pass.
    Politely,
    Never,
}

/// The connection of a transaction. The lifetime lets its work borrow from the caller.
pub(crate) struct Scope<'a>(pub(crate) Transaction, PhantomData<&'a ()>);

impl Scope<'_> {
    pub(crate) fn sql(&mut self) -> &mut PgConnection {
        &mut self.0
    }
}

/// Why the work of a transaction ended early.
pub(crate) enum Abort<E> {
    Sql(sqlx::Error),
    Other(E),
}

impl<E> From<sqlx::Error> for Abort<E> {
    fn from(error: sqlx::Error) -> Self {
        Self::Sql(error)
    }
}

macro_rules! aborts {
    ($($error:ty),*) => {$(
        impl From<$error> for Abort<$error> {
            fn from(error: $error) -> Self {
                Self::Other(error)
            }
        }
    )*};
}

aborts!(Error, quorate_messaging::Error, quorate_cqrs::Error);

impl Database {
    pub(crate) fn new(pool: PgPool, config: Config) -> Self {
        let waiters = Semaphore::new((pool.options().get_max_connections() as usize / 4).max(1));
        Self { pool, config, waiters, is_closed: false.into(), signals: Mutex::default() }
    }

    /// A statement in which `@.` stands for the schema. Only its checked name is ever put into SQL text.
    pub(crate) fn query(&self, sql: &str) -> Query {
        sqlx::query(AssertSqlSafe(sql.replace("@.", &format!("\"{}\".", self.config.schema))))
            .persistent(false)
    }

    /// The channel to notify, if any.
    pub(crate) fn channel(&self) -> Option<&str> {
        self.config.notify.then_some(&self.config.schema)
    }

    /// Runs `work` in a transaction at the level `READ COMMITTED`, within the timeout.
    pub(crate) async fn transact<'a, T, E: From<Error>>(
        &'a self,
        retry: Retry,
        work: impl for<'c> Fn(&'c mut Scope<'a>) -> BoxFuture<'c, Result<T, Abort<E>>> + Sync,
    ) -> Result<T, E> {
        self.try_transact(retry, work).await?
    }

    /// Keeps the database's failures apart from those of `work`.
    pub(crate) async fn try_transact<'a, T, E>(
        &'a self,
        retry: Retry,
        work: impl for<'c> Fn(&'c mut Scope<'a>) -> BoxFuture<'c, Result<T, Abort<E>>> + Sync,
    ) -> Result<Result<T, E>, Error> {
        let (deadline, mut outcome) = (Instant::now() + self.config.timeout, Outcome::NotDone);
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX, Jitter::None, Rng::from_seed(0));
        loop {
            let error = match self.attempt(retry, deadline, &work).await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            outcome = if error.outcome() == Outcome::Unknown { Outcome::Unknown } else { outcome };
            let may_retry = match retry {
                Retry::Always => true,
                Retry::IfNotDone | Retry::Politely => outcome == Outcome::NotDone,
                Retry::UnlessLocked => outcome == Outcome::NotDone && !error.is_lock_conflict(),
                Retry::Never => false,
            };
            let pause = backoff.next_pause();
            match error {
                Error::Unavailable { .. } if may_retry && Instant::now() + pause < deadline => {
                    sleep(pause).await
                }
                Error::Unavailable { source, .. } => return Err(Error::Unavailable { outcome, source }),
                Error::Refused(source) | Error::Permission { source, .. } if outcome == Outcome::Unknown => {
                    return Err(Error::Unavailable { outcome, source });
                }
                Error::Closed if outcome == Outcome::Unknown => {
                    return Err(Error::timed_out(outcome, "at the shutdown"));
                }
                error => return Err(self.explain(error).await),
            }
        }
    }

    async fn attempt<'a, T, E>(
        &'a self,
        retry: Retry,
        deadline: Instant,
        work: &(impl for<'c> Fn(&'c mut Scope<'a>) -> BoxFuture<'c, Result<T, Abort<E>>> + Sync),
    ) -> Result<Result<T, E>, Error> {
        let lock_timeout = if matches!(retry, Retry::UnlessLocked | Retry::Politely) {
            BRIEF_LOCK_TIMEOUT
        } else {
            self.config.timeout
        };
        let _turn = match retry {
            Retry::Politely => Some(timeout_at(deadline, self.waiters.acquire()).await.map_err(|_| {
                Error::timed_out(Outcome::NotDone, "behind other calls that wait for a lock")
            })?),
            _ => None,
        };
        let mut scope =
            Scope(self.begin("ISOLATION LEVEL READ COMMITTED", deadline, lock_timeout).await?, PhantomData);
        let worked = timeout_at(deadline, work(&mut scope)).await;
        match worked
            .map_err(|_| Error::timed_out(Outcome::NotDone, "in a statement, which may wait for a lock"))?
        {
            Ok(value) => commit(scope.0, deadline).await.map(|()| Ok(value)),
            Err(Abort::Other(error)) => Ok(Err(error)),
            Err(Abort::Sql(error)) => Err(Error::of(error, false)),
        }
    }

    /// The server ends the transaction if this process freezes in it, so that its locks do not last.
    pub(crate) async fn begin(
        &self,
        mode: &str,
        deadline: Instant,
        lock_timeout: Duration,
    ) -> Result<Transaction, Error> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(Error::Closed);
        }
        let (limit, lock_timeout) = (self.config.timeout.as_millis(), lock_timeout.as_millis());
        let begin = format!(
            "BEGIN {mode}; SET LOCAL lock_timeout = {lock_timeout}; SET LOCAL statement_timeout = {limit}; \
             SET LOCAL idle_in_transaction_session_timeout = {limit}"
        );
        let begun = timeout_at(deadline, self.pool.begin_with(AssertSqlSafe(begin))).await;
        begun
            .map_err(|_| Error::timed_out(Outcome::NotDone, "waiting for the server or a pooled connection"))?
            .map_err(|error| Error::of(error, false))
    }

    /// Runs `work` inside the caller's transaction.
    pub(crate) async fn in_transaction<T, E: From<Error>>(
        &self,
        work: impl Future<Output = Result<T, Abort<E>>>,
    ) -> Result<T, E> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(Error::Closed.into());
        }
        match timeout(self.config.timeout, work).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(Abort::Other(error))) => Err(error),
            Ok(Err(Abort::Sql(error))) => Err(self.explain(Error::of(error, false)).await.into()),
            Err(_) => {
                Err(Error::timed_out(Outcome::Unknown, "in a statement; roll the transaction back").into())
            }
        }
    }

    /// Finds the privileges that the role lacks. The server's message names only an object.
    async fn explain(&self, error: Error) -> Error {
        let (Error::Refused(source), Some("42501")) = (&error, error.code().as_deref()) else { return error };
        let found = async {
            let mut transaction =
                self.begin("", Instant::now() + EXPLAIN_TIMEOUT, EXPLAIN_TIMEOUT).await.ok()?;
            let query =
                self.query(include_str!("privileges.sql")).bind(&self.config.schema).bind(source.to_string());
            query.fetch_one(&mut *transaction).await.ok()?.try_get::<Option<String>, _>(0).ok()?
        };
        let missing = timeout(EXPLAIN_TIMEOUT, found).await.ok().flatten();
        let missing = missing.unwrap_or_else(|| {
            format!("a privilege on, or ownership of, an object in schema {:?}", self.config.schema)
        });
        Error::Permission { missing, source: source.clone() }
    }

    pub(crate) fn subscribe(&self, signal: i32) -> watch::Receiver<()> {
        let mut signals = lock(&self.signals);
        signals.retain(|_, sender| !sender.is_closed());
        signals.entry(signal).or_default().subscribe()
    }

    /// Wakes the readers of one signal, or of all.
    pub(crate) fn wake(&self, signal: Option<i32>) {
        let signals = lock(&self.signals);
        signals
            .range(signal.map_or(0..=i32::MAX, |signal| signal..=signal))
            .for_each(|(_, sender)| sender.send_replace(()));
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.wake(None);
    }
}

/// Runs a call in a task, so that a caller that is not polled keeps no connection and no lock. Dropping the future aborts it.
pub(crate) async fn in_task<T: Send + 'static, E: From<Error> + Send + 'static>(
    call: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, E> {
    in_abortable_task(call).await.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Err(Error::timed_out(Outcome::Unknown, "at the runtime's shutdown").into()),
    })
}

pub(crate) async fn commit(
    transaction: sqlx::Transaction<'_, sqlx::Postgres>,
    deadline: Instant,
) -> Result<(), Error> {
    let committed = timeout_at(deadline, transaction.commit()).await;
    committed
        .map_err(|_| Error::timed_out(Outcome::Unknown, "in the commit"))?
        .map_err(|error| Error::of(error, true))
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// PostgreSQL's integers are signed.
pub(crate) fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);
const BRIEF_LOCK_TIMEOUT: Duration = Duration::from_millis(100);
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(2);
