//! Workers and commands in the user's transactions.

use futures_util::future::try_join_all;
use quorate_postgres::cqrs::{Aggregate, CommandOptions, Repository, StreamId};
use quorate_postgres::messaging::handle::WorkerEvent;
use quorate_postgres::messaging::settings::{GroupConfig, Order, TopicConfig};
use quorate_postgres::messaging::{Failure, Message, Queue};
use quorate_postgres::{Handle, Postgres};
use quorate_test_support::postgres::Server;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgPoolOptions;

use crate::broker::take;
use crate::events::Diary;
use crate::{MOMENT, count, execute, soon, start, until};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

async fn ordered(postgres: &Postgres, lease_moments: u32) -> Queue<u32> {
    let mut delivery = GroupConfig::default();
    (delivery.order, delivery.visibility_timeout) = (Order::PerKey, lease_moments * MOMENT);
    Queue::open_with(postgres.broker(), "jobs", TopicConfig::default(), delivery).await.unwrap()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_extended_lease_on_a_busy_key_is_acknowledged_at_each_isolation_level() {
    let (_server, pool, postgres) = start().await;
    let queue = ordered(&postgres, 120).await;
    let mut consumer = queue.consumer();
    for level in LEVELS {
        queue.publish(Message::new(1).with_key("k")).await.unwrap();
        let mut held = consumer.receive().await.unwrap();
        let begin = format!("BEGIN ISOLATION LEVEL {level}; SELECT FROM quorate.topics");
        let mut transaction = pool.begin_with(AssertSqlSafe(begin)).await.unwrap();
        queue.publish(Message::new(2).with_key("k")).await.unwrap();
        queue.send(3).await.unwrap();
        assert_eq!(take(&mut consumer).await, 3);
        held.extend().await.unwrap();
        postgres.ack(&mut transaction, &held).await.unwrap();
        postgres.commit(transaction).await.unwrap();
        assert_eq!(take(&mut consumer).await, 2);
    }
}

/// The handlers hold all connections of the pool for longer than their leases.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn each_job_of_a_transactional_worker_has_its_effect_once() {
    let (_server, pool, postgres) = start().await;
    execute(&pool, "CREATE TABLE effects (job integer, attempt integer)").await;
    let queue = ordered(&postgres, 8).await;
    try_join_all((0..10).map(|job| queue.send(job))).await.unwrap();
    let handler = postgres.transactional(|sql, job: Message<u32>| {
        Box::pin(async move {
            let level = format!("SET TRANSACTION ISOLATION LEVEL {}", LEVELS[job.body as usize % 3]);
            sqlx::raw_sql(AssertSqlSafe(level)).execute(&mut *sql).await?;
            let insert = sqlx::query(
                "INSERT INTO effects SELECT $1, $2 FROM pg_sleep(CASE $2 WHEN 1 THEN 5 ELSE 0 END)",
            );
            insert.bind(job.body as i32).bind(job.attempt as i32).execute(sql).await?;
            if (job.body, job.attempt) == (0, 1) {
                Err(Failure::retry_after(MOMENT, "injected"))
            } else {
                Ok(())
            }
        })
    });
    let worker = queue.worker().concurrency(10).start(handler).unwrap();
    let (mut events, mut acknowledged) = (worker.events(), 0);
    while acknowledged < 10 {
        match soon(events.next()).await.unwrap().unwrap() {
            WorkerEvent::Acknowledged { .. } => acknowledged += 1,
            event => assert!(
                matches!(&event, WorkerEvent::Failed { reason, .. } if reason == "injected"),
                "{event:?}"
            ),
        }
    }
    assert_eq!(count(&pool, "SELECT count(*) * 100 + sum(attempt) FROM effects").await, 10 * 100 + 11);
    assert_eq!(queue.group().stats().await.unwrap().lag, 0);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn commands_in_a_transaction_see_each_other_and_need_no_second_connection() {
    let server = Server::start();
    let pool = PgPoolOptions::new().max_connections(1).connect(&server.url()).await.unwrap();
    let postgres = Postgres::open(&pool).await.unwrap();
    let store = postgres.event_store();
    let diaries = Repository::<Diary>::new(&store).with_snapshots(2, 1);
    // More commits than a page, then a rollback, then one after a snapshot is due.
    for (notes, commits, before) in [(130, true, 0), (2, false, 130), (1, true, 130)] {
        let (postgres, diaries, pool) = (postgres.clone(), diaries.clone(), pool.clone());
        let work = tokio::spawn(async move {
            let mut transaction = pool.begin().await.unwrap();
            for note in (before..before + notes).chain([before]) {
                let options = CommandOptions::new().with_id(note.to_string());
                let diary = postgres
                    .execute(&mut transaction, &diaries, "a", note.to_string(), options)
                    .await
                    .unwrap();
                assert_eq!(diary.position, 0);
            }
            assert_eq!(postgres.load(&mut transaction, &diaries, "a").await.unwrap().version, before + notes);
            if commits {
                postgres.commit(transaction).await.unwrap();
            }
        });
        work.await.unwrap();
        store.head().await.unwrap();
    }
    assert_eq!(count(&pool, "SELECT count(*) FROM quorate.stored_values").await, 1);
    let diary = diaries.load("a").await.unwrap();
    assert_eq!((diary.position, diary.state.0), (131, Vec::from_iter((0..131).map(|note| note.to_string()))));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_command_that_races_an_erasure_leaves_no_snapshot_of_the_erased_state() {
    let (_server, pool, postgres) = start().await;
    let store = postgres.event_store();
    let (diaries, stream) = (Repository::<Diary>::new(&store), StreamId::new(Diary::NAME, "a").unwrap());
    diaries.execute("a", "secret".into()).await.unwrap();
    let mut brake = pool.begin().await.unwrap();
    sqlx::query("SELECT FROM quorate.commits FOR UPDATE").execute(&mut *brake).await.unwrap();
    let mut transaction = pool.begin().await.unwrap();
    let command = async {
        until(&pool, "SELECT count(*) FROM pg_locks WHERE NOT granted").await;
        let (diaries, options) =
            (diaries.with_snapshots(1, 1), CommandOptions::new().with_expected_version(1));
        postgres.execute(&mut transaction, &diaries, "a", "note".into(), options).await.unwrap_err();
    };
    let release = async {
        until(&pool, "SELECT count(*) - 1 FROM pg_locks WHERE NOT granted").await;
        brake.rollback().await.unwrap();
    };
    tokio::join!(store.erase(&stream), command, release).0.unwrap();
    postgres.commit(transaction).await.unwrap();
    assert_eq!(count(&pool, "SELECT count(*) FROM quorate.stored_values").await, 0);
}
