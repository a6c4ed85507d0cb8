//! Runs statements and transactions on the user's pool.
//!
//! Each call is an explicit transaction of unnamed statements, and sets nothing that outlasts it. So it works
//! behind a transaction pooler and under any default isolation level, and only a failed `COMMIT` has an
//! unknown outcome.

use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_core::{Backoff, Jitter, Outcome, Rng};
use quorate_messaging::internal::in_abortable_task;
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::{AssertSqlSafe, PgConnection, PgPool, Row};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::connections::{Connection, Connections};
use crate::signals::Signals;
use crate::{Config, Error};

pub(crate) type Query = sqlx::query::Query<'static, sqlx::Postgres, PgArguments>;
pub(crate) type Transaction = sqlx::Transaction<'static, sqlx::Postgres>;

pub(crate) struct Database {
    pub(crate) connections: Connections,
    pub(crate) config: Config,
    pub(crate) signals: Signals,
    /// Once a login has worked, a refused one is taken to pass, as during a failover.
    has_connected: AtomicBool,
    is_closed: AtomicBool,
    /// Keeps the transactions that wait for a lock to a quarter of the pool.
    waiters: Semaphore,
}

/// What a transaction does after a failure that may pass.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Retry {
    /// It is repeated even if it may have committed, because that is harmless.
    Always,
    /// It is repeated if it did not commit.
    IfNotDone,
    /// The same, but it waits only briefly for a lock, and then fails. For a batch, which one item must not
    /// hold up.
    UnlessLocked,
    /// As `IfNotDone`, and it leaves the queue for a lock every so often, so that others can pass.
    Politely,
    Never,
}

/// How a transaction runs.
#[derive(Clone, Copy)]
pub(crate) struct Options {
    pub(crate) retry: Retry,
    pub(crate) deadline: Instant,
    pub(crate) lock_timeout: Duration,
    /// The server ends the transaction if this process is silent in it for that long, so that its locks do
    /// not last.
    pub(crate) idle_timeout: Duration,
    pub(crate) may_use_reserve: bool,
}

/// The connection of a transaction. `'a` lets its work borrow from the caller.
pub(crate) struct Scope<'c, 'a>(&'c mut PgConnection, PhantomData<&'a ()>);

impl Scope<'_, '_> {
    pub(crate) fn sql(&mut self) -> &mut PgConnection {
        self.0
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
        let connections = Connections::new(pool);
        let signals = Signals::default();
        Self { connections, config, signals, waiters, has_connected: false.into(), is_closed: false.into() }
    }

    /// A statement in which `@.` stands for the schema. Only its checked name and numbers are ever put into
    /// SQL text.
    pub(crate) fn query(&self, sql: &str) -> Query {
        sqlx::query(AssertSqlSafe(self.qualify(sql))).persistent(false)
    }

    fn qualify(&self, sql: &str) -> String {
        sql.replace("@.", &format!("\"{}\".", self.config.schema))
    }

    /// The channel to notify, if any.
    pub(crate) fn channel(&self) -> Option<&str> {
        self.config.notify.then_some(&self.config.schema)
    }

    /// The same for a batch, which is [announced](Signals::announce) after its commit in any case.
    pub(crate) fn channel_if_quiet(&self) -> Option<&str> {
        self.channel().filter(|_| self.signals.is_quiet())
    }

    /// The usual options for a call that starts now.
    pub(crate) fn options(&self, retry: Retry) -> Options {
        let limit = self.config.timeout;
        let is_brief = matches!(retry, Retry::UnlessLocked | Retry::Politely);
        Options {
            retry,
            deadline: Instant::now() + limit,
            lock_timeout: if is_brief { BRIEF_LOCK_TIMEOUT } else { limit },
            idle_timeout: limit,
            may_use_reserve: false,
        }
    }

    /// Runs `work` in a transaction at the level `READ COMMITTED`, within the timeout.
    pub(crate) async fn transact<'a, T, E: From<Error>>(
        &'a self,
        retry: Retry,
        work: impl for<'c> Fn(&'c mut Scope<'c, 'a>) -> BoxFuture<'c, Result<T, Abort<E>>> + Sync,
    ) -> Result<T, E> {
        self.try_transact(self.options(retry), work).await?
    }

    /// Keeps the database's failures apart from those of `work`.
    pub(crate) async fn try_transact<'a, T, E>(
        &'a self,
        options: Options,
        work: impl for<'c> Fn(&'c mut Scope<'c, 'a>) -> BoxFuture<'c, Result<T, Abort<E>>> + Sync,
    ) -> Result<Result<T, E>, Error> {
        self.with_retries(options, || self.attempt(options, &work)).await
    }

    /// Runs a statement without parameters as a transaction of its own. The server commits it without a
    /// further message, so no lock waits for this process.
    pub(crate) async fn execute(&self, options: Options, sql: &str) -> Result<Vec<PgRow>, Error> {
        let attempt = || async {
            let mut connection = self.acquire(options).await?;
            let script =
                format!("SET TRANSACTION {READ_COMMITTED}; {}; {}", options.limits(), self.qualify(sql));
            let result = timeout_at(
                options.deadline,
                sqlx::raw_sql(AssertSqlSafe(script)).fetch_all(connection.sql()),
            )
            .await
            .map_err(|_| Error::timed_out(Outcome::Unknown, "in a statement or its commit"))?
            .map_err(|error| Error::of(error, true));
            if result.as_ref().is_err_and(Error::is_read_only) {
                self.connections.reconnect(connection);
            }
            result
        };
        self.with_retries(options, attempt).await
    }

    async fn with_retries<T, F: Future<Output = Result<T, Error>>>(
        &self,
        Options { retry, deadline, .. }: Options,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error> {
        let mut outcome = Outcome::NotDone;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX, Jitter::None, Rng::from_seed(0));
        loop {
            let error = match attempt().await {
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
                error if outcome == Outcome::Unknown => return Err(error.in_doubt()),
                error => return Err(self.explain(error).await),
            }
        }
    }

    async fn attempt<'a, T, E>(
        &'a self,
        options: Options,
        work: &(impl for<'c> Fn(&'c mut Scope<'c, 'a>) -> BoxFuture<'c, Result<T, Abort<E>>> + Sync),
    ) -> Result<Result<T, E>, Error> {
        let deadline = options.deadline;
        let not_done = |what| Error::timed_out(Outcome::NotDone, what);
        let _turn = match options.retry == Retry::Politely {
            true => Some(
                timeout_at(deadline, self.waiters.acquire())
                    .await
                    .map_err(|_| not_done("behind other calls that wait for a lock"))?,
            ),
            false => None,
        };
        let mut connection = self.acquire(options).await?;
        let begin = format!("BEGIN {READ_COMMITTED}; {}", options.limits());
        let mut transaction = timeout_at(deadline, connection.begin(begin))
            .await
            .map_err(|_| not_done("waiting for the server"))?
            .map_err(|error| Error::of(error, false))?;
        let worked = timeout_at(deadline, work(&mut Scope(&mut transaction, PhantomData))).await;
        match worked.map_err(|_| not_done("in a statement, which may wait for a lock"))? {
            Ok(value) => commit(transaction, deadline).await.map(|()| Ok(value)),
            Err(Abort::Other(error)) => Ok(Err(error)),
            Err(Abort::Sql(error)) => {
                let error = Error::of(error, false);
                drop(transaction);
                if error.is_read_only() {
                    self.connections.reconnect(connection);
                }
                Err(error)
            }
        }
    }

    pub(crate) async fn acquire(&self, options: Options) -> Result<Connection, Error> {
        let connection = self.connect(options, self.connections.acquire(options.may_use_reserve)).await?;
        self.has_connected.store(true, Ordering::Relaxed);
        Ok(connection)
    }

    /// Begins a transaction that owns its connection.
    pub(crate) async fn begin(&self, mode: &str, options: Options) -> Result<Transaction, Error> {
        let begin = AssertSqlSafe(format!("BEGIN {mode}; {}", options.limits()));
        self.connect(options, self.connections.pool.begin_with(begin)).await
    }

    async fn connect<T>(
        &self,
        options: Options,
        connecting: impl Future<Output = sqlx::Result<T>>,
    ) -> Result<T, Error> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(Error::Closed);
        }
        timeout_at(options.deadline, connecting)
            .await
            .map_err(|_| Error::timed_out(Outcome::NotDone, "waiting for the server or a pooled connection"))?
            .map_err(|error| match Error::of(error, false) {
                Error::Refused(source) if self.has_connected.load(Ordering::Relaxed) => {
                    Error::Unavailable { outcome: Outcome::NotDone, source }
                }
                error => error,
            })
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
            let mut transaction = self.begin("", self.options(Retry::Never)).await.ok()?;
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

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.signals.wake(None);
    }
}

impl Options {
    fn limits(self) -> String {
        let left = self.deadline.saturating_duration_since(Instant::now());
        let [lock, statement, idle] =
            [self.lock_timeout, left, self.idle_timeout].map(|limit| limit.as_millis().max(1));
        format!(
            "SET LOCAL lock_timeout = {lock}; SET LOCAL statement_timeout = {statement}; \
             SET LOCAL idle_in_transaction_session_timeout = {idle}"
        )
    }
}

/// Runs a call in a task, so that a caller that is not polled keeps no connection and no lock. Dropping the
/// future aborts it.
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
const READ_COMMITTED: &str = "ISOLATION LEVEL READ COMMITTED";
pub(crate) const BRIEF_LOCK_TIMEOUT: Duration = Duration::from_millis(100);
/// For a transaction that all of a kind of calls may wait for.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(2);
