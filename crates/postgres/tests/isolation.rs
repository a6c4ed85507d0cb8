//! Publishes in transactions that have a single snapshot.

use futures_util::future::{join_all, try_join_all};
use quorate_postgres::Postgres;
use quorate_postgres::messaging::settings::TopicConfig;
use quorate_postgres::messaging::{Error, Message, Queue, Topic};
use sqlx::{PgConnection, PgPool, Transaction};

use crate::load::reads_so_far;
use crate::{config, count, execute, start, until};

const NO_CREDIT: &str = "SELECT setval('quorate.credit_1', 0)";

/// Begins a transaction that has done some work of its own.
async fn serializable(pool: &PgPool) -> Transaction<'static, sqlx::Postgres> {
    pool.begin_with("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT pg_sleep(0.11)").await.unwrap()
}

fn limited(messages_max: u64) -> TopicConfig {
    let mut storage = TopicConfig::default();
    storage.messages_max = messages_max;
    storage
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn serializable_transactions_that_publish_unrelated_messages_all_commit() {
    let (_server, pool, postgres) = start().await;
    until(&pool, "SELECT count(*) FROM quorate.checked_server").await;
    let queue = Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    let publish = async |sql: &mut PgConnection, id: String| {
        postgres.publish(sql, queue.topic(), Message::new(1).with_id(id)).await
    };

    let mut transactions = join_all((0..8).map(|_| serializable(&pool))).await;
    let publishes = transactions.iter_mut().zip(0..).map(|(sql, index)| publish(sql, format!("new {index}")));
    try_join_all(publishes).await.unwrap();
    try_join_all(transactions.into_iter().map(|transaction| postgres.commit(transaction))).await.unwrap();

    // The first of these renews the credit for the others.
    execute(&pool, NO_CREDIT).await;
    let mut transactions = join_all((0..8).map(|_| serializable(&pool))).await;
    for (index, transaction) in transactions.iter_mut().enumerate() {
        publish(transaction, format!("later {index}")).await.unwrap();
    }
    try_join_all(transactions.into_iter().map(|transaction| postgres.commit(transaction))).await.unwrap();
    assert_eq!(queue.group().stats().await.unwrap().lag, 16);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_serializable_transaction_finds_a_duplicate_also_in_a_full_queue() {
    let (_server, pool, postgres) = start().await;
    let queue =
        Queue::<u32>::open_with(postgres.broker(), "jobs", limited(2), Default::default()).await.unwrap();
    for id in ["first", "last"] {
        let original = queue.publish(Message::new(1).with_id(id)).await.unwrap();
        let mut transaction = serializable(&pool).await;
        let repeat =
            postgres.publish(&mut transaction, queue.topic(), Message::new(1).with_id(id)).await.unwrap();
        postgres.commit(transaction).await.unwrap();
        assert!(repeat.duplicate);
        assert_eq!(repeat.sequence, original.sequence);
    }
    assert_eq!(queue.group().stats().await.unwrap().lag, 2);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_publish_does_not_read_the_earlier_ones_of_its_transaction() {
    let (_server, pool, postgres) = start().await;
    let empty = Topic::<u32>::attach(postgres.broker(), "empty").await.unwrap();
    let full = Topic::<u32>::open_with(postgres.broker(), "full", limited(6_400)).await.unwrap();
    try_join_all((0..6_400).map(|body| full.publish(Message::new(body)))).await.unwrap();
    for begin in ["BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_sleep(0.11)", "BEGIN"] {
        execute(&pool, NO_CREDIT).await;
        let mut transaction = pool.begin_with(begin).await.unwrap();
        let before = reads_so_far(&mut transaction).await;
        for body in 0..750 {
            for topic in [&empty, &full] {
                let message = Message::new(body).with_id(body.to_string());
                postgres.publish(&mut transaction, topic, message).await.unwrap();
            }
        }
        let each = (reads_so_far(&mut transaction).await - before) / 1_500;
        assert!(each < 100, "{begin}: {each}");
        transaction.rollback().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn one_transaction_fills_a_queue_exactly_and_a_savepoint_gives_its_room_back() {
    let (_server, pool, postgres) = start().await;
    let queue =
        Queue::<u32>::open_with(postgres.broker(), "jobs", limited(20), Default::default()).await.unwrap();
    execute(&pool, NO_CREDIT).await;
    let fill = async |sql: &mut PgConnection| {
        let mut accepted = 0;
        loop {
            match postgres.publish(sql, queue.topic(), Message::new(1)).await {
                Ok(_) => accepted += 1,
                Err(Error::Full { .. }) => return accepted,
                Err(error) => panic!("{error}"),
            }
        }
    };
    let mut transaction = serializable(&pool).await;
    sqlx::raw_sql("SAVEPOINT empty").execute(&mut *transaction).await.unwrap();
    assert_eq!(fill(&mut transaction).await, 20);
    sqlx::raw_sql("ROLLBACK TO empty").execute(&mut *transaction).await.unwrap();
    assert_eq!(fill(&mut transaction).await, 20);
    postgres.commit(transaction).await.unwrap();
    assert!(matches!(queue.send(1).await, Err(Error::Full { .. })));
    assert_eq!(count(&pool, "SELECT count(*) FROM quorate.messages").await, 20);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_snapshot_that_has_published_before_gives_a_full_queue_no_credit() {
    let (_server, pool, postgres) = start().await;
    let queue =
        Queue::<u32>::open_with(postgres.broker(), "jobs", limited(20), Default::default()).await.unwrap();
    let mut old = serializable(&pool).await;
    try_join_all((0..19).map(|job| queue.send(job))).await.unwrap();
    for _ in 0..2 {
        postgres.publish(&mut old, queue.topic(), Message::new(1)).await.unwrap();
    }
    postgres.commit(old).await.unwrap();
    assert!(matches!(queue.send(1).await, Err(Error::Full { .. })));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn room_in_one_schema_does_not_count_in_another() {
    let (_server, pool, postgres) = start().await;
    let other = Postgres::open_with(&pool, config(|it| it.schema = "other".into())).await.unwrap();
    let large = Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    let full = Queue::<u32>::open_with(other.broker(), "jobs", limited(1), Default::default()).await.unwrap();
    full.send(1).await.unwrap();
    execute(&pool, NO_CREDIT).await;
    let mut transaction = serializable(&pool).await;
    postgres.publish(&mut transaction, large.topic(), Message::new(1)).await.unwrap();
    let refused = other.publish(&mut transaction, full.topic(), Message::new(2)).await;
    assert!(matches!(refused, Err(Error::Full { .. })), "{refused:?}");
}
