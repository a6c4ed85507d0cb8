//! A server that is killed, and connections that are cut.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use quorate_postgres::cqrs::StreamId;
use quorate_postgres::handle::{Event, Outcome};
use quorate_postgres::messaging::conformance::Suite;
use quorate_postgres::messaging::settings::{GroupConfig, Order, TopicConfig};
use quorate_postgres::messaging::{BoxError, Message, Queue};
use quorate_postgres::{Handle, Postgres};
use quorate_test_support::postgres::{Server, url};
use sqlx::PgPool;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_blocking;

use crate::events::Noted;
use crate::{MOMENT, config, count, execute, soon, start};

async fn crash(server: &Arc<Server>) {
    let server = server.clone();
    spawn_blocking(move || (server.kill(), server.restart())).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn each_job_has_its_effect_once_and_in_order_while_the_server_is_killed() {
    let (server, pool, postgres) = start().await;
    execute(&pool, "CREATE TABLE effects (arrival serial, job integer)").await;
    let mut delivery = GroupConfig::default();
    (delivery.order, delivery.visibility_timeout, delivery.deliveries_max) =
        (Order::PerKey, 4 * MOMENT, u32::MAX);
    let queue =
        Queue::<i32>::open_with(postgres.broker(), "jobs", TopicConfig::default(), delivery).await.unwrap();
    let produce = async |key: i32| {
        for job in (key..1600).step_by(16) {
            while queue
                .publish(Message::new(job).with_id(job.to_string()).with_key(key.to_string()))
                .await
                .is_err()
            {}
        }
    };
    let consume = async |_| {
        let mut consumer = queue.consumer().prefetch(4);
        loop {
            let process = async {
                let job = consumer.receive().await?;
                let mut transaction = pool.begin().await?;
                sqlx::query("INSERT INTO effects (job) VALUES ($1)")
                    .bind(job.body)
                    .execute(&mut *transaction)
                    .await?;
                postgres.ack(&mut transaction, &job).await?;
                Ok::<_, BoxError>(postgres.commit(transaction).await?)
            };
            let _ = process.await;
        }
    };
    let (server, effects) = (Arc::new(server), "SELECT count(*) FROM effects");
    let disturb = async {
        for threshold in [100, 500, 900, 1300, 1600] {
            while count(&pool, effects).await < threshold {}
            crash(&server).await;
        }
    };
    let work = async { tokio::join!(join_all((0..16).map(produce)), disturb) };
    tokio::select! {
        result = tokio::time::timeout(3 * crate::PATIENCE, work) => drop(result.unwrap()),
        _ = join_all((0..4).map(consume)) => {}
    }
    let misplaced = "SELECT count(*) FROM (SELECT job / 16 + 1 - row_number() OVER (PARTITION BY job % 16 ORDER BY arrival) AS shift FROM effects) s WHERE shift <> 0";
    assert_eq!(
        (
            count(&pool, effects).await,
            count(&pool, misplaced).await,
            queue.group().stats().await.unwrap().lag
        ),
        (1600, 0, 0)
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn it_conforms_while_the_server_is_killed_and_reports_an_outage() {
    let (server, _, postgres) = start().await;
    let (suite, mut events) = (Suite::prepare(postgres.broker()).await.unwrap(), postgres.events());
    server.kill();
    let recover = async {
        assert!(
            matches!(soon(events.next()).await, Some(Ok(Event::Unavailable(_))))
                && postgres.health().is_err()
        );
        let server = spawn_blocking(move || (server.restart(), server).1).await.unwrap();
        assert!(matches!(soon(events.next()).await, Some(Ok(Event::Recovered))));
        let server = Arc::new(server);
        crash_between_commits(&server).await;
        server
    };
    let (failures, _server) = tokio::join!(suite.run(), recover);
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Kills the server while leases run and calls are in their transactions. None is in its commit, because the
/// suite takes an unknown outcome for a failure.
async fn crash_between_commits(server: &Arc<Server>) {
    let pool = PgPool::connect(&server.url()).await.unwrap();
    while count(&pool, "SELECT count(*) FROM quorate.deliveries WHERE attempt > 0").await == 0 {}
    // It can lose a deadlock.
    let _barrier = loop {
        let mut barrier = pool.begin().await.unwrap();
        let lock = "SET LOCAL lock_timeout = 200; LOCK quorate.topics, quorate.groups";
        if sqlx::raw_sql(lock).execute(&mut *barrier).await.is_ok() {
            break barrier;
        }
    };
    let committing = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query = 'COMMIT'";
    let blocked = "SELECT count(*) FROM pg_locks WHERE NOT granted";
    while count(&pool, committing).await > 0 || count(&pool, blocked).await == 0 {}
    crash(server).await;
}

/// Forwards to the server. While `armed`, it drops the answer to the next commit of a transaction that has
/// sent `marker`.
async fn proxy(port: u16, marker: &'static str, armed: Arc<AtomicBool>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().port();
    let forward = move |mut client: TcpStream, armed: Arc<AtomicBool>| async move {
        let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
        let (mut up, mut down, mut is_marked) = ([0; 8192], [0; 8192], false);
        loop {
            tokio::select! {
                Ok(length @ 1..) = client.read(&mut up) => {
                    is_marked |= String::from_utf8_lossy(&up[..length]).contains(marker) && armed.load(Ordering::SeqCst);
                    server.write_all(&up[..length]).await?;
                }
                Ok(length @ 1..) = server.read(&mut down) => {
                    if is_marked && down[..length].windows(7).any(|it| it == b"COMMIT\0") && armed.swap(false, Ordering::SeqCst) {
                        return Ok(());
                    }
                    client.write_all(&down[..length]).await?;
                }
                else => return Ok::<_, std::io::Error>(()),
            }
        }
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, armed.clone()));
        }
    });
    own
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_connection_that_is_lost_in_the_commit_is_an_unknown_outcome() {
    let (server, armed) = (Server::start(), Arc::new(AtomicBool::new(false)));
    let pool = PgPool::connect(&url(proxy(server.port, "marked", armed.clone()).await)).await.unwrap();
    let postgres = Postgres::open(&pool).await.unwrap();
    let (queue, message) = (Queue::attach(postgres.broker(), "jobs").await.unwrap(), |id| {
        Message::new("marked".to_owned()).with_id(id)
    });

    armed.store(true, Ordering::SeqCst);
    assert_eq!(queue.publish(message("1")).await.unwrap_err().outcome(), Outcome::Unknown);
    assert!(queue.publish(message("1")).await.unwrap().duplicate);

    armed.store(true, Ordering::SeqCst);
    let mut transaction = pool.begin().await.unwrap();
    postgres.publish(&mut transaction, queue.topic(), message("2")).await.unwrap();
    assert_eq!(postgres.commit(transaction).await.unwrap_err().outcome(), Outcome::Unknown);

    // An append finds out by itself.
    armed.store(true, Ordering::SeqCst);
    let appended = postgres
        .event_store()
        .append(&StreamId::new("diary", "a").unwrap(), 0, &[Noted("marked".into())])
        .await;
    assert_eq!((appended.unwrap().position(), armed.load(Ordering::SeqCst)), (1, false));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_call_to_a_dead_server_is_not_done_after_the_timeout() {
    let (server, pool, _) = start().await;
    let postgres = Postgres::open_with(&pool, config(|it| it.timeout = 6 * MOMENT)).await.unwrap();
    let queue = Queue::attach(postgres.broker(), "jobs").await.unwrap();
    server.kill();
    assert!(
        soon(queue.send(1))
            .await
            .is_err_and(|error| error.is_transient() && error.outcome() == Outcome::NotDone)
    );
}
