//! Takes connections from the user's pool, so that one that has gone silent holds up neither a call nor the pool for long.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use sqlx::pool::PoolConnection;
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection, PgPool, Postgres, Transaction};
use tokio::time::{sleep, timeout};

pub(crate) struct Connections {
    pub(crate) pool: PgPool,
    /// One more connection for settlements, which is opened only if the pool is exhausted. The handlers that hold the pool's
    /// connections depend on their leases.
    reserve: PgPool,
}

pub(crate) struct Connection {
    pooled: PoolConnection<Postgres>,
    options: Arc<PgConnectOptions>,
    /// sqlx does not roll back a `BEGIN` that was cancelled.
    is_beginning: bool,
}

impl Connections {
    pub(crate) fn new(pool: PgPool) -> Self {
        let options =
            pool.options().clone().max_connections(1).min_connections(0).idle_timeout(RESERVE_IDLE_MAX);
        Self { reserve: options.connect_lazy_with((*pool.connect_options()).clone()), pool }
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
        Ok(Connection { pooled, options: self.pool.connect_options(), is_beginning: false })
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
        self.is_beginning = true;
        let transaction = self.pooled.begin_with(AssertSqlSafe(statement)).await?;
        self.is_beginning = false;
        Ok(transaction)
    }
}

/// The pool also pings a connection that is returned, and would wait for that without a limit.
impl Drop for Connection {
    fn drop(&mut self) {
        if self.is_beginning {
            self.pooled.close_on_drop();
        } else if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let (returning, options) = (self.pooled.return_to_pool(), self.options.clone());
            runtime.spawn(async move {
                tokio::select! {
                    biased;
                    () = returning => {}
                    () = until_abandoned(&options) => {}
                }
            });
        }
    }
}

/// Returns when a connection that does not answer may be closed. A commit that waits for a standby would not notice that, so
/// replacing its connection again and again would use up the server's.
async fn until_abandoned(options: &PgConnectOptions) {
    let waiting =
        "
        SELECT FROM pg_stat_activity
        WHERE wait_event = 'SyncRep' AND usename = session_user AND query_start < now() - interval '1 s' LIMIT 1";
    let ask =
        || async { sqlx::raw_sql(waiting).fetch_all(&mut PgConnection::connect_with(options).await?).await };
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
