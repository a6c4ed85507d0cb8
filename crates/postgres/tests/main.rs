//! Tests on real servers: `cargo test -p quorate-postgres -- --include-ignored`

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

mod access;
mod broker;
mod events;
mod failovers;
mod isolation;
mod limits;
mod load;
mod outages;
mod released;
mod timeouts;
mod transactions;

use std::time::Duration;

use quorate_postgres::messaging::Queue;
use quorate_postgres::messaging::settings::{GroupConfig, TopicConfig};
use quorate_postgres::{Config, Postgres};
use quorate_test_support::postgres::Server;
use sqlx::PgPool;

const PATIENCE: Duration = Duration::from_secs(60);
const MOMENT: Duration = Duration::from_millis(500);

async fn start() -> (Server, PgPool, Postgres) {
    let server = Server::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    let postgres = Postgres::open(&pool).await.unwrap();
    (server, pool, postgres)
}

/// A queue whose group exists already. `Queue::attach` would create the group at its first use.
async fn jobs(postgres: &Postgres) -> Queue<u32> {
    Queue::open_with(postgres.broker(), "jobs", TopicConfig::default(), GroupConfig::default()).await.unwrap()
}

fn config(change: impl FnOnce(&mut Config)) -> Config {
    let mut config = Config::default();
    change(&mut config);
    config
}

async fn execute(pool: &PgPool, sql: &'static str) {
    sqlx::raw_sql(sql).execute(pool).await.unwrap();
}

async fn count(pool: &PgPool, sql: &'static str) -> i64 {
    sqlx::query_scalar(sql).fetch_one(pool).await.unwrap()
}

/// Waits until the number that `sql` selects is above 0.
async fn until(pool: &PgPool, sql: &'static str) {
    soon(async {
        while !sqlx::query_scalar(sql).fetch_one(pool).await.is_ok_and(|number: i64| number > 0) {
            let _ = sqlx::query("SELECT pg_sleep(0.01)").execute(pool).await;
        }
    })
    .await;
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap()
}
