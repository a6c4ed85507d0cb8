//! Publish, consume and acknowledge on one PostgreSQL server with its default settings, beside apalis.
//!
//! The server's files go in `TMPDIR`, which must be on a real disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use apalis::prelude::*;
use apalis_postgres::PostgresStorage;
use futures_util::{StreamExt, TryStreamExt};
use quorate_benches::{Better, Micros, Row, measure, medians, runtime};
use quorate_postgres::Postgres;
use quorate_postgres::messaging::Queue;
use quorate_test_support::postgres::Server;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::task::JoinSet;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const PRODUCERS: usize = 64;
const MESSAGES: usize = 16_384;
const BATCH: usize = 256;
const BACKLOG: usize = 1_000_000;

fn main() -> Result {
    let (server, runtime) = (Server::with_options("-c fsync=on"), runtime());
    let _context = runtime.enter();
    // Each of the peer's producers gets a connection, so that the server can sync once for many.
    let pool = || PgPoolOptions::new().max_connections(PRODUCERS as u32 + 8).connect_lazy(&server.url());
    let (pool, peer_pool) = (PgPool::connect_lazy(&server.url())?, pool()?);
    let postgres = runtime.block_on(Postgres::open(&pool))?;
    let open = |name| runtime.block_on(Queue::<String>::attach(postgres.broker(), name));
    runtime.block_on(PostgresStorage::setup(&peer_pool))?;
    let rate = |turn: &dyn Fn() -> Result| 1e6 / Micros::per_operation(MESSAGES, || turn().unwrap()).wall;
    let our_rate = |queue: &Queue<String>| rate(&|| runtime.block_on(ours(queue)));
    let mut peer_rate = || {
        let rate = rate(&|| runtime.block_on(peer(&peer_pool)));
        runtime.block_on(check_and_clear_peer(&peer_pool)).unwrap();
        rate
    };

    let (name, queue) = ("messaging/postgres/producers=64", open("empty")?);
    let [ours, peer] = medians(5, [&mut || our_rate(&queue), &mut peer_rate]);
    println!("{}", Row { name, ours, peer, peer_name: "apalis-1.0", unit: "msg/s", better: Better::Higher });

    let mut transaction = runtime.block_on(pool.begin_with("BEGIN ISOLATION LEVEL REPEATABLE READ"))?;
    runtime.block_on(sqlx::query("SELECT pg_current_xact_id()").execute(&mut *transaction))?;
    let [held] = medians(15, [&mut || our_rate(&queue)]);
    measure(&format!("{name}/open-transaction"), held, "msg/s");
    measure(&format!("{name}/open-transaction/last-turn"), our_rate(&queue), "msg/s");
    runtime.block_on(transaction.rollback())?;

    let queue = open("backlog")?;
    let fill = futures_util::stream::iter(0..BACKLOG).map(|_| queue.send(body())).buffer_unordered(1024);
    runtime.block_on(fill.try_for_each(async |_| Ok(())))?;
    let [behind] = medians(5, [&mut || our_rate(&queue)]);
    measure(&format!("{name}/backlog"), behind, "msg/s");
    Ok(())
}

/// 256 bytes as JSON, which is the default encoding of both.
fn body() -> String {
    "x".repeat(254)
}

async fn ours(queue: &Queue<String>) -> Result {
    let mut producers = JoinSet::<Result>::new();
    for queue in std::iter::repeat_n(queue.clone(), PRODUCERS) {
        producers.spawn(async move {
            for _ in 0..MESSAGES / PRODUCERS {
                queue.send(body()).await?;
            }
            Ok(())
        });
    }
    let deliveries = queue.consumer().prefetch(BATCH).take(MESSAGES);
    deliveries.try_for_each_concurrent(4 * BATCH, |delivery| delivery.ack()).await?;
    producers.join_all().await.into_iter().collect()
}

async fn peer(pool: &PgPool) -> Result {
    let config = apalis_postgres::Config::default().queue("bench").batch_size(BATCH).lock_tasks(false);
    let storage = PostgresStorage::<String>::new(pool).with_config(config);
    let mut producers = JoinSet::<Result>::new();
    for mut storage in std::iter::repeat_n(storage.clone(), PRODUCERS) {
        producers.spawn(async move {
            for _ in 0..MESSAGES / PRODUCERS {
                storage.push(body()).await?;
            }
            Ok(())
        });
    }
    async fn handle(_: String, handled: Data<Arc<AtomicUsize>>, worker: WorkerContext) -> Result {
        if handled.fetch_add(1, Ordering::Relaxed) + 1 == MESSAGES {
            worker.stop()?;
        }
        Ok(())
    }
    let worker = WorkerBuilder::new("bench").backend(storage.with_pubsub());
    worker.data(Arc::new(AtomicUsize::new(0))).parallelize(tokio::spawn).build(handle).run().await?;
    producers.join_all().await.into_iter().collect()
}

/// The peer keeps finished jobs. They are deleted outside the timed part, so that they do not slow its next
/// turn.
async fn check_and_clear_peer(pool: &PgPool) -> Result {
    let done = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM apalis.jobs WHERE status = 'Done'");
    assert_eq!(done.fetch_one(pool).await?, MESSAGES as i64);
    sqlx::raw_sql("TRUNCATE apalis.jobs, apalis.workers").execute(pool).await?;
    Ok(())
}
