//! Takes connections from the user's pool, so that one that has gone silent holds up neither a call nor the
//! pool for long.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use sqlx::pool::PoolConnection;
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection, PgPool, Postgres, Row, Transaction};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

pub(crate) struct Connections {
    pub(crate) pool: PgPool,
    /// One more connection for settlements, which is opened only if the pool is exhausted. The handlers that
    /// hold the pool's connections depend on their leases.
    reserve: PgPool,
    /// Keeps the inquiries about connections that do not answer to one connection at a time.
    inquiries: Arc<Mutex<()>>,
}

pub(crate) struct Connection {
    pooled: PoolConnection<Postgres>,
    options: Arc<PgConnectOptions>,
    inquiries: Arc<Mutex<()>>,
    /// Whether it must not return to the pool. sqlx does not roll back a `BEGIN` that was cancelled.
    must_close: bool,
    /// The transaction to end on the server, if the connection is dropped and does not answer.
    transaction: Option<TransactionId>,
}

/// Names a transaction in `pg_stat_activity`. The process alone would not, because a pooler gives it to other
/// clients.
#[derive(Clone, Copy)]
struct TransactionId {
    process: i32,
    /// In microseconds since the Unix epoch.
    started_at: i64,
}

/// The settings that a transaction has from the server, the role and the session. A timeout of zero is off.
pub(crate) struct Defaults {
    pub(crate) is_read_only: bool,
    pub(crate) statement_timeout_ms: i32,
    pub(crate) idle_timeout_ms: i32,
}

impl Connections {
    pub(crate) fn new(pool: PgPool) -> Self {
        let options =
            pool.options().clone().max_connections(1).min_connections(0).idle_timeout(RESERVE_IDLE_MAX);
        let reserve = options.connect_lazy_with((*pool.connect_options()).clone());
        Self { pool, reserve, inquiries: Arc::default() }
    }

    pub(crate) async fn acquire(&self, may_use_reserve: bool) -> sqlx::Result<Connection> {
        let reserve = async {
            sleep(RESERVE_AFTER).await;
            // The password may have been replaced.
            self.reserve.set_connect_options((*self.pool.connect_options()).clone());
            match acquire(&self.reserve).await {
                Ok(connection) => connection,
                Err(_) => pending().await,
            }
        };
        let pooled = tokio::select! {
            biased;
            pooled = acquire(&self.pool) => pooled?,
            pooled = reserve, if may_use_reserve => pooled,
        };
        Ok(Connection {
            pooled,
            options: self.pool.connect_options(),
            inquiries: self.inquiries.clone(),
            must_close: false,
            transaction: None,
        })
    }

    /// Closes a connection to a read-only server, and the idle ones, which probably lead there too. After a
    /// failover, new connections reach the new primary.
    pub(crate) fn reconnect(&self, mut read_only: Connection) {
        read_only.must_close = true;
        for pool in [&self.pool, &self.reserve] {
            for mut idle in std::iter::from_fn(|| pool.try_acquire()).take(pool.num_idle()) {
                idle.close_on_drop();
            }
        }
    }

    pub(crate) async fn close_reserve(&self) {
        let _ = timeout(PING_TIMEOUT, self.reserve.close()).await;
    }
}

/// The pool pings an idle connection, and closes it if that is cancelled.
async fn acquire(pool: &PgPool) -> sqlx::Result<PoolConnection<Postgres>> {
    while pool.num_idle() > 0 {
        if let Ok(result) = timeout(PING_TIMEOUT, pool.acquire()).await {
            return result;
        }
    }
    pool.acquire().await
}

impl Connection {
    pub(crate) fn sql(&mut self) -> &mut PgConnection {
        &mut self.pooled
    }

    pub(crate) async fn begin(&mut self, statement: String) -> sqlx::Result<Transaction<'_, Postgres>> {
        self.must_close = true;
        let transaction = self.pooled.begin_with(AssertSqlSafe(statement)).await?;
        self.must_close = false;
        Ok(transaction)
    }

    /// Opens a transaction that is ended on the server if this connection is dropped during a statement.
    /// Closing the socket would not end the statement. Call [`begin`](Self::begin) next, with the
    /// transaction's settings as its statement.
    pub(crate) async fn open_transaction(&mut self) -> sqlx::Result<Defaults> {
        // A query rules out `SET TRANSACTION`, so it has a transaction of its own. The chained one starts at
        // this message's time.
        let script = "
            BEGIN;
            SELECT pg_backend_pid() AS process,
              (extract(epoch FROM statement_timestamp()) * 1e6)::bigint AS started_at,
              current_setting('transaction_read_only')::boolean AS is_read_only,
              (extract(epoch FROM current_setting('statement_timeout')::interval) * 1e3)::integer AS statement_timeout,
              (extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval) * 1e3)::integer AS idle_timeout;
            COMMIT AND CHAIN";
        self.must_close = true;
        let rows = sqlx::raw_sql(script).fetch_all(self.sql()).await?;
        let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
        self.transaction =
            Some(TransactionId { process: row.try_get("process")?, started_at: row.try_get("started_at")? });
        Ok(Defaults {
            is_read_only: row.try_get("is_read_only")?,
            statement_timeout_ms: row.try_get("statement_timeout")?,
            idle_timeout_ms: row.try_get("idle_timeout")?,
        })
    }
}

/// The pool also pings a connection that is returned, and would wait for that without a limit.
impl Drop for Connection {
    fn drop(&mut self) {
        if self.must_close {
            self.pooled.close_on_drop();
        } else if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let returning = self.pooled.return_to_pool();
            let abandoned = until_abandoned(self.options.clone(), self.inquiries.clone(), self.transaction);
            runtime.spawn(async move {
                tokio::select! {
                    biased;
                    () = returning => {}
                    () = abandoned => {}
                }
            });
        }
    }
}

/// Ends the `transaction` of a connection that does not answer, and returns when the connection may be
/// closed. A commit that waits for a standby would not notice that, so replacing its connection again and
/// again would use up the server's.
async fn until_abandoned(
    options: Arc<PgConnectOptions>,
    inquiries: Arc<Mutex<()>>,
    transaction: Option<TransactionId>,
) {
    let waiting =
        "
        SELECT FROM pg_stat_activity
        WHERE wait_event = 'SyncRep' AND usename = session_user AND query_start < now() - interval '1 s' LIMIT 1";
    let ask = || async {
        let _turn = inquiries.lock().await;
        let mut sql = PgConnection::connect_with(&options).await?;
        if let Some(TransactionId { process, started_at }) = transaction {
            let terminate = format!(
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                 WHERE pid = {process} AND (extract(epoch FROM xact_start) * 1e6)::bigint = {started_at}
                   AND wait_event IS DISTINCT FROM 'SyncRep'"
            );
            sqlx::raw_sql(AssertSqlSafe(terminate)).execute(&mut sql).await?;
        }
        sqlx::raw_sql(waiting).fetch_all(&mut sql).await
    };
    sleep(PING_TIMEOUT).await;
    let mut failures = 0;
    loop {
        match timeout(STANDBY_INTERVAL, Box::pin(ask())).await {
            Ok(Ok(waiting)) if waiting.is_empty() => return,
            Ok(Ok(_)) => {}
            _ if failures == FAILURES_MAX => return,
            _ => failures += 1,
        }
        sleep(STANDBY_INTERVAL).await;
    }
}

const PING_TIMEOUT: Duration = Duration::from_secs(2);
const STANDBY_INTERVAL: Duration = Duration::from_secs(5);
const FAILURES_MAX: u32 = 2;
const RESERVE_AFTER: Duration = Duration::from_millis(100);
const RESERVE_IDLE_MAX: Duration = Duration::from_secs(60);
