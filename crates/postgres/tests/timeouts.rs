//! Transactional handlers that are cancelled while the server works for them.

use std::time::Duration;

use futures_util::future::{pending, try_join_all};
use quorate_postgres::messaging::handle::WorkerEvent;
use quorate_postgres::messaging::settings::{GroupConfig, TopicConfig};
use quorate_postgres::messaging::{Message, Queue};
use quorate_postgres::{Handle, Postgres};
use quorate_test_support::postgres::Server;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::sync::mpsc;

use crate::{MOMENT, config, count, execute, soon, start, until};

const SECOND: Duration = Duration::from_secs(1);
const STOCK: &str = "CREATE TABLE stock AS SELECT 0::bigint AS sold";

async fn retried_at_once(postgres: &Postgres, deliveries_max: u32) -> Queue<u32> {
    let mut delivery = GroupConfig::default();
    delivery.backoff_min = Duration::ZERO;
    delivery.deliveries_max = deliveries_max;
    Queue::open_with(postgres.broker(), "jobs", TopicConfig::default(), delivery).await.unwrap()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn handlers_that_time_out_behind_a_lock_leave_no_session_waiting() {
    let (server, admin, _) = start().await;
    execute(&admin, STOCK).await;
    let pool = PgPoolOptions::new().max_connections(10).connect(&server.url()).await.unwrap();
    let postgres = Postgres::open(&pool).await.unwrap();
    let queue = retried_at_once(&postgres, 1000).await;
    try_join_all((0..4).map(|job| queue.send(job))).await.unwrap();
    let migration = admin.begin_with("BEGIN; LOCK stock").await.unwrap();
    let sell = postgres.transactional(|sql, _| {
        Box::pin(async move {
            sqlx::query("UPDATE stock SET sold = sold + 1").execute(sql).await?;
            Ok(())
        })
    });
    let worker = queue.worker().concurrency(4).handler_timeout(SECOND).start(sell).unwrap();
    let mut events = worker.events();
    for _ in 0..24 {
        let event = soon(events.next()).await.unwrap().unwrap();
        assert!(matches!(event, WorkerEvent::Failed { .. }), "{event:?}");
        let waiting =
            count(&admin, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'relation'").await;
        assert!(waiting <= 10, "{waiting}");
    }
    migration.commit().await.unwrap();
    until(&admin, "SELECT 1 - count(*) FROM quorate.deliveries").await;
    assert_eq!(count(&admin, "SELECT sold FROM stock").await, 4);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_attempt_that_times_out_in_a_query_does_not_block_its_retry() {
    let (_server, pool, postgres) = start().await;
    execute(&pool, STOCK).await;
    let queue = retried_at_once(&postgres, 3).await;
    queue.send(1).await.unwrap();
    let sell = postgres.transactional(|sql, job: Message<u32>| {
        Box::pin(async move {
            sqlx::query("UPDATE stock SET sold = sold + 1").execute(&mut *sql).await?;
            if job.attempt == 1 {
                sqlx::query("SELECT pg_sleep(3600)").execute(sql).await?;
            }
            Ok(())
        })
    });
    let _worker = queue.worker().handler_timeout(2 * SECOND).start(sell).unwrap();
    until(&pool, "SELECT 1 - count(*) FROM quorate.deliveries").await;
    assert_eq!(queue.group().stats().await.unwrap().dead_letters, 0);
    assert_eq!(count(&pool, "SELECT sold FROM stock").await, 1);
}

/// The server's own limit is the default `handler_timeout` here, which is 15 minutes.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_query_of_a_cancelled_handler_is_ended_also_behind_a_pooler() {
    let mut server = Server::start();
    let admin = PgPool::connect(&server.url()).await.unwrap();
    for url in [server.url(), server.pooler()] {
        let pool = PgPool::connect(&url).await.unwrap();
        let postgres = Postgres::open_with(&pool, config(|it| it.notify = false)).await.unwrap();
        let queue = retried_at_once(&postgres, 1).await;
        queue.send(1).await.unwrap();
        let sleep = postgres.transactional(|sql, _| {
            Box::pin(async move {
                sqlx::raw_sql("SELECT pg_sleep(3600)").execute(sql).await?;
                Ok(())
            })
        });
        let sleeping =
            until(&admin, "SELECT count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(3600)'");
        queue.worker().shutdown_timeout(Duration::ZERO).run(sleeping, sleep).await.unwrap();
        until(&admin, "SELECT 1 - count(*) FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(3600)'")
            .await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_server_gets_the_handlers_limit_unless_its_own_is_shorter() {
    let server = Server::with_options(
        "-c fsync=off -c statement_timeout=90s -c idle_in_transaction_session_timeout=1h",
    );
    let pool = PgPool::connect(&server.url()).await.unwrap();
    let postgres = Postgres::open(&pool).await.unwrap();
    let queue = retried_at_once(&postgres, 1).await;
    queue.send(1).await.unwrap();
    let (sender, mut receiver) = mpsc::channel(1);
    let report = postgres.transactional(move |sql, _| {
        let sender = sender.clone();
        Box::pin(async move {
            let settings = "SELECT setting::bigint FROM pg_settings
                WHERE name IN ('idle_in_transaction_session_timeout', 'statement_timeout') ORDER BY name";
            let limits: Vec<i64> = sqlx::query_scalar(settings).fetch_all(sql).await?;
            sender.send(limits).await?;
            pending().await
        })
    });
    let _worker =
        queue.worker().handler_timeout(600 * SECOND).shutdown_timeout(MOMENT).start(report).unwrap();
    let limits = soon(receiver.recv()).await.unwrap();
    assert!((540_000..=600_001).contains(&limits[0]), "{limits:?}");
    assert_eq!(limits[1], 90_000);
}
