//! Queues, topics and events from 1 and 16 processes, empty and with ten million rows, on a server whose
//! commits take 5 ms.
//!
//! Each process is a `Postgres` with its own pool. The server's files go in `TMPDIR`, which must be on a real
//! disk with 15 GB free.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt};
use quorate_benches::{measure, median, runtime, setting};
use quorate_postgres::Postgres;
use quorate_postgres::cqrs::{Event, StreamId};
use quorate_postgres::messaging::settings::{GroupConfig, Retention, Start, TopicConfig};
use quorate_postgres::messaging::{Message, Topic};
use quorate_test_support::postgres::Server;
use sqlx::{AssertSqlSafe, PgPool};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const CLIENTS: usize = 256;
const CALLS: usize = 32;
const FILL_STEP: u64 = 250_000;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Work {
    Queue,
    Topic,
    Events,
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Noted(String);

impl Event for Noted {}

fn main() -> Result {
    let options =
        "-c fsync=on -c commit_delay=5000 -c commit_siblings=0 -c max_connections=300 -c max_wal_size=8GB";
    runtime().block_on(compare(&Server::with_options(options).url()))
}

async fn compare(url: &str) -> Result {
    let (pool, mut rates) = (PgPool::connect(url).await?, Vec::new());
    for rows in [0, setting("ROWS", 10_000_000)] {
        prepare(&pool, rows).await?;
        for count in [1, 16] {
            let open = async |_| Result::<_>::Ok(Postgres::open(&PgPool::connect(url).await?).await?);
            let processes = try_join_all((0..count).map(open)).await?;
            for work in [Work::Queue, Work::Topic, Work::Events] {
                let mut turns = Vec::new();
                for _ in 0..setting("TURNS", 5) {
                    #[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
                    let start = Instant::now();
                    turn(work, &processes).await?;
                    turns.push((CLIENTS * CALLS) as f64 / start.elapsed().as_secs_f64());
                }
                let rate = median(turns);
                measure(
                    &format!("postgres/{work:?}/processes={count}/rows={rows}").to_lowercase(),
                    rate,
                    "op/s",
                );
                rates.push((work, rate));
            }
        }
    }
    for work in [Work::Queue, Work::Topic, Work::Events] {
        let rates = Vec::from_iter(rates.iter().filter(|(other, _)| *other == work).map(|(_, rate)| *rate));
        let spread =
            rates.iter().copied().fold(0.0, f64::max) / rates.iter().copied().fold(f64::MAX, f64::min);
        measure(&format!("postgres/{work:?}/best-to-worst").to_lowercase(), spread, "x");
    }
    Ok(())
}

/// Gives the queue a backlog, fills the topic to its limit, and adds as many commits in streams of ten.
async fn prepare(pool: &PgPool, rows: u64) -> Result {
    let broker = Postgres::open(pool).await?.broker();
    let (mut storage, mut delivery) = (TopicConfig::default(), GroupConfig::default());
    (storage.retention, storage.bytes_max) = (Retention::UntilAcked, u64::MAX);
    broker.create_topic("queue", &storage).await?;
    broker.create_group("queue", "readers", &delivery).await?;
    (storage.retention, delivery.start) = (Retention::Limits, Start::Next);
    if rows > 0 {
        storage.messages_max = rows;
    }
    broker.create_topic("topic", &storage).await?;
    broker.create_group("topic", "readers", &delivery).await?;
    for first in (0..rows).step_by(FILL_STEP as usize) {
        let numbers = format!("generate_series({first}, {} - 1) number", rows.min(first + FILL_STEP));
        let fill = format!(
            "SET LOCAL search_path = quorate;
             WITH new AS (
               INSERT INTO messages (seq, published_at, topic, size, subject, body)
               SELECT nextval(numbers), 0, id, 10, 'message', '\"old\"'
               FROM (SELECT id, ('numbers_' || id)::regclass AS numbers FROM topics OFFSET 0) t, {numbers} RETURNING topic, seq)
             INSERT INTO deliveries (group_id, seq, visible_at) SELECT 1, seq, 0 FROM new WHERE topic = 1;
             INSERT INTO commits (position, commit_id, expected_version, version, aggregate, id, body)
             SELECT (SELECT max(position) FROM commits) + number - {first} + 1, number, number % 10, number % 10 + 1, 'old', int8send(number / 10), ''
             FROM {numbers};
             SELECT setval('credit_2', 0)"
        );
        sqlx::raw_sql(AssertSqlSafe(fill)).execute(pool).await?;
    }
    for statement in ["VACUUM ANALYZE", "CHECKPOINT"] {
        sqlx::raw_sql(statement).execute(pool).await?;
    }
    Ok(())
}

/// Each client waits for one call before its next. Each process also acknowledges as many messages as it
/// publishes.
async fn turn(work: Work, processes: &[Postgres]) -> Result {
    static STREAMS: AtomicU64 = AtomicU64::new(0);
    let (clients, body) = (CLIENTS / processes.len(), || "x".repeat(254));
    let process = |postgres: Postgres| async move {
        if work == Work::Events {
            let store = postgres.event_store();
            let client = async |_| {
                let stream = StreamId::new("new", &STREAMS.fetch_add(1, Relaxed).to_string())?;
                for version in 0..CALLS as u64 {
                    store.append(&stream, version, &[Noted(body())]).await?;
                }
                Result::Ok(())
            };
            return try_join_all((0..clients).map(client)).await.map(drop);
        }
        let name = if work == Work::Queue { "queue" } else { "topic" };
        let broker = postgres.broker();
        let topic =
            Topic::<String>::open_with(broker.clone(), name, broker.topic_config(name).await?).await?;
        let client = async |_| {
            for _ in 0..CALLS {
                topic.publish(Message::new(body())).await?;
            }
            Ok(())
        };
        let deliveries =
            topic.attach_group("readers").await?.consumer().prefetch(CLIENTS).take(clients * CALLS);
        let consume = deliveries.try_for_each_concurrent(4 * CLIENTS, |delivery| delivery.ack());
        tokio::try_join!(try_join_all((0..clients).map(client)), consume)?;
        Ok(())
    };
    let all = try_join_all(processes.iter().cloned().map(process));
    tokio::time::timeout(Duration::from_secs(600), all).await?.map(drop)
}
