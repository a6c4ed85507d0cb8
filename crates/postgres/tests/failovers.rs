//! A server that is replaced while its clients run.

use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};
use quorate_postgres::cqrs::{CommandOptions, Repository, StreamId};
use quorate_postgres::handle::Outcome;
use quorate_postgres::messaging::conformance::Suite;
use quorate_postgres::messaging::settings::{GroupConfig, TopicConfig};
use quorate_postgres::messaging::{Error, Message, Queue, Topic};
use quorate_postgres::{Handle, Postgres};
use quorate_test_support::postgres::{Address, Server, url};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::sync::mpsc;
use tokio::task::block_in_place;
use tokio::time::timeout;

use crate::broker::take;
use crate::events::{Diary, Noted};
use crate::{MOMENT, config, count, execute, soon, start, until};

async fn behind_an_address(server: &Server) -> (Address, PgPool, Postgres) {
    let address = Address::of(server.port).await;
    let pool = PgPool::connect(&url(address.port)).await.unwrap();
    let postgres = Postgres::open(&pool).await.unwrap();
    (address, pool, postgres)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn what_a_failover_has_lost_names_nothing_on_the_new_primary() {
    let server = Server::start();
    let (address, pool, postgres) = behind_an_address(&server).await;
    let queue = crate::jobs(&postgres).await;
    until(&pool, "SELECT count(*) FROM quorate.checked_server").await;
    let standby = server.standby();
    standby.promote();
    let work = async |other: &str| {
        try_join_all((0..51).map(|job| queue.send(job))).await.unwrap();
        let (mut consumer, mut held) = (queue.consumer().prefetch(51), Vec::new());
        for _ in 0..51 {
            held.push(consumer.receive().await.unwrap());
        }
        held.pop().unwrap().dead_letter("failed").await.unwrap();
        let other = Queue::<u32>::attach(postgres.broker(), other).await.unwrap();
        let mut consumer = other.consumer();
        other.send(1).await.unwrap();
        take(&mut consumer).await;
        other.send(2).await.unwrap();
        (held, queue.group().dead_letters(0, 1).await.unwrap()[0].id, consumer)
    };
    let (old, letter, mut consumer) = work("lost").await;
    address.move_to(standby.port);
    let _new = work("unrelated").await;

    let results = join_all(old.into_iter().map(|job| job.ack())).await;
    assert!(results.iter().all(|result| matches!(result, Err(Error::LeaseLost { .. }))), "{results:?}");
    assert!(matches!(queue.group().discard(letter).await, Err(Error::NotFound { .. })));
    assert!(matches!(consumer.receive().await, Err(Error::NotFound { .. })));
    assert_eq!(queue.group().stats().await.unwrap().lag, 50);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn a_worker_goes_on_after_a_restore_refused_logins_and_missing_objects() {
    let (server, restored) = (Server::start(), Server::start());
    let admin = PgPool::connect(&restored.url()).await.unwrap();
    for server in [&server, &restored] {
        server.sql("CREATE ROLE app LOGIN SUPERUSER");
    }
    let address = Address::of(server.port).await;
    let pool = PgPool::connect(&url(address.port).replace("postgres@", "app@")).await.unwrap();
    let postgres = Postgres::open(&pool).await.unwrap();
    let (queue, (done, mut runs)) =
        (Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap(), mpsc::unbounded_channel());
    let worker = queue
        .worker()
        .start(move |job| {
            done.send((job.body, job.attempt)).unwrap();
            std::future::ready(Ok(()))
        })
        .unwrap();
    let mut run = async |job: u32| {
        // A failover can leave the outcome unknown.
        while queue.publish(Message::new(job).with_id(job.to_string())).await.is_err() {}
        assert_eq!(soon(runs.recv()).await, Some((job, 1)));
        until(&pool, "SELECT 1 - count(*) FROM quorate.deliveries").await;
    };
    run(1).await;
    block_in_place(|| server.dump_into(&restored, &[]));
    address.move_to(restored.port);
    run(2).await;

    for (harm, remedy) in [
        ("ALTER ROLE app NOLOGIN", "ALTER ROLE app LOGIN"),
        ("ALTER FUNCTION quorate.lease RENAME TO hidden", "ALTER FUNCTION quorate.hidden RENAME TO lease"),
        ("ALTER SCHEMA quorate RENAME TO hidden", "ALTER SCHEMA hidden RENAME TO quorate"),
    ] {
        execute(&admin, harm).await;
        address.move_to(restored.port);
        assert!(timeout(4 * MOMENT, worker.stopped()).await.is_err(), "{harm}");
        execute(&admin, remedy).await;
    }
    run(3).await;
}

/// The old server stays up as a standby, and only new connections reach the primary.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_pool_leaves_a_read_only_server() {
    let (primary, admin, other) = start().await;
    let jobs = Queue::<u32>::attach(other.broker(), "jobs").await.unwrap();
    let standby = primary.standby();
    let pool = PgPoolOptions::new().max_connections(20).connect(&primary.url()).await.unwrap();
    let postgres = Postgres::open_with(&pool, config(|it| it.timeout = 10 * MOMENT)).await.unwrap();
    let queue = Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    let lead_to_standby = async || {
        let old = try_join_all((0..20).map(|_| pool.acquire())).await.unwrap();
        pool.set_connect_options(standby.url().parse().unwrap());
        try_join_all(old.into_iter().map(|connection| connection.close())).await.unwrap();
        let read_only = try_join_all((0..20).map(|_| pool.acquire())).await.unwrap();
        pool.set_connect_options(primary.url().parse().unwrap());
        drop(read_only);
    };

    lead_to_standby().await;
    queue.send(1).await.unwrap();

    // With no call, the periodic check does it for the application's own queries.
    lead_to_standby().await;
    until(&pool, "SELECT (NOT pg_is_in_recovery())::integer::bigint").await;

    // A handler loses no attempt. Its job comes through another pool, so that no fetch reconnects first.
    let write = postgres.transactional(|sql, job: Message<u32>| {
        Box::pin(async move {
            sqlx::query("CREATE TABLE attempts AS SELECT $1")
                .bind(i64::from(job.attempt))
                .execute(sql)
                .await?;
            Ok(())
        })
    });
    lead_to_standby().await;
    let _worker = jobs.worker().start(write).unwrap();
    until(&admin, "SELECT count(*) FROM attempts").await;
    assert_eq!(count(&admin, "SELECT * FROM attempts").await, 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn silent_connections_do_not_stay_in_the_pool() {
    let server = Server::start();
    let (address, pool, _) = behind_an_address(&server).await;
    let postgres = Postgres::open_with(&pool, config(|it| it.timeout = 6 * MOMENT)).await.unwrap();
    let queue = Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    let load = || join_all((0..30).map(|_| queue.group().stats()));
    load().await;
    address.silence_after(40);
    assert!(load().await.iter().any(Result::is_err));
    address.move_to(server.port);
    soon(async { while load().await.iter().any(Result::is_err) {} }).await;
    // Only the default handle's check may still wait.
    soon(try_join_all((0..9).map(|_| pool.acquire()))).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_existing_queue_opens_wherever_its_connection_is_lost() {
    let server = Server::start();
    let (address, _, postgres) = behind_an_address(&server).await;
    Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    for packets in 0..60 {
        address.cut_after(packets);
        Queue::<u32>::open_with(postgres.broker(), "jobs", TopicConfig::default(), GroupConfig::default())
            .await
            .unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_process_that_vanishes_in_an_append_holds_up_no_other_stream() {
    let (server, pool, _) = start().await;
    let store =
        Postgres::open_with(&pool, config(|it| it.timeout = 20 * MOMENT)).await.unwrap().event_store();
    let (stream, event) = (StreamId::new("diary", "other").unwrap(), [Noted("note".into())]);
    for packets in 0.. {
        let (address, _, vanishing) = behind_an_address(&server).await;
        let (own, own_store) =
            (StreamId::new("diary", &packets.to_string()).unwrap(), vanishing.event_store());
        own_store.head().await.unwrap();
        address.silence_after(packets as i64 * 2);
        let has_finished = timeout(MOMENT, own_store.append(&own, 0, &event)).await.is_ok();
        store.append(&stream, packets, &event).await.unwrap();
        vanishing.shutdown().await;
        if has_finished {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn a_retry_after_a_restart_waits_for_the_synchronous_standby() {
    let (server, pool, _) = start().await;
    let postgres = Postgres::open_with(&pool, config(|it| it.timeout = 10 * MOMENT)).await.unwrap();
    let (queue, diaries) = (
        Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap(),
        Repository::<Diary>::new(&postgres.event_store()),
    );
    // They take effect, but are not replicated.
    let (command, message) = (|| CommandOptions::new().with_id("one"), || Message::new(1).with_id("one"));
    diaries.execute_with("earlier", "note".into(), command()).await.unwrap();
    queue.publish(message()).await.unwrap();
    server.require_standby(true);
    block_in_place(|| (server.kill(), server.restart()));
    let restart = async {
        let waiting =
            "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query = 'COMMIT'";
        until(&pool, waiting).await;
        block_in_place(|| (server.kill(), server.restart()));
    };
    let (stream, event, store) =
        (StreamId::new("diary", "a").unwrap(), [Noted("note".into())], postgres.event_store());
    assert_eq!(
        tokio::join!(store.append(&stream, 0, &event), restart).0.unwrap_err().outcome(),
        Outcome::Unknown
    );
    let repeat = async || {
        tokio::join!(diaries.execute_with("earlier", "note".into(), command()), queue.publish(message()))
    };
    let (executed, published) = repeat().await;
    assert_eq!([executed.unwrap_err().outcome(), published.unwrap_err().outcome()], [Outcome::Unknown; 2]);

    server.require_standby(false);
    let (executed, published) = repeat().await;
    assert_eq!(
        (executed.unwrap().version, published.unwrap().duplicate, store.head().await.unwrap()),
        (1, true, 2)
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn commits_that_wait_for_a_standby_use_no_more_connections_than_the_pool_has() {
    let server = Server::start();
    let pool = PgPoolOptions::new().max_connections(2).connect(&server.url()).await.unwrap();
    let postgres =
        Postgres::open_with(&pool, config(|it| (it.timeout, it.notify) = (4 * MOMENT, false))).await.unwrap();
    let queue = Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    server.require_standby(true);
    let mut failures = 0;
    while failures < 5 {
        failures += u32::from(queue.send(1).await.is_err());
    }
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type = 'client backend'";
    assert!(count(&PgPool::connect(&server.url()).await.unwrap(), waiting).await <= 2);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_worker_that_vanishes_before_its_commit_does_not_keep_its_job() {
    let (server, pool, other) = start().await;
    let mut delivery = GroupConfig::default();
    delivery.visibility_timeout = 8 * MOMENT;
    let queue =
        Queue::<u32>::open_with(other.broker(), "jobs", TopicConfig::default(), delivery).await.unwrap();
    let address = Arc::new(Address::of(server.port).await);
    let own = PgPoolOptions::new().max_connections(1).connect(&url(address.port)).await.unwrap();
    let postgres =
        Postgres::open_with(&own, config(|it| (it.timeout, it.notify) = (6 * MOMENT, false))).await.unwrap();
    let vanish = postgres.transactional(move |_, _| {
        // These packets set the limit, and prepare and run the acknowledgement.
        address.silence_after(3);
        Box::pin(std::future::ready(Ok(())))
    });
    let _worker =
        Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap().worker().start(vanish).unwrap();
    queue.send(1).await.unwrap();
    until(&pool, "SELECT count(*) FROM quorate.deliveries WHERE attempt > 0").await;
    assert_eq!(soon(queue.consumer().receive()).await.unwrap().attempt, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn numbers_go_on_after_a_cutover_by_logical_replication() {
    let (old, new) = (Server::with_options("-c fsync=off -c wal_level=logical"), Server::start());
    let (address, pool, postgres) = behind_an_address(&old).await;
    let queue = Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    let diaries = Repository::<Diary>::new(&postgres.event_store());
    block_in_place(|| old.dump_into(&new, &["--schema-only"]));
    execute(&pool, "CREATE PUBLICATION everything FOR ALL TABLES").await;
    new.sql(&format!("CREATE SUBSCRIPTION copy CONNECTION '{}' PUBLICATION everything", old.url()));
    let late = Topic::<u32>::attach(postgres.broker(), "late").await.unwrap();
    let work = async |jobs: [u32; 2]| {
        queue.publish(Message::new(0)).await.unwrap();
        for job in jobs {
            queue.send(job).await.unwrap();
            diaries.execute("a", job.to_string()).await.unwrap();
        }
    };
    work([1, 2]).await;
    queue.consumer().receive().await.unwrap().dead_letter("failed").await.unwrap();
    late.publish(Message::new(1)).await.unwrap();
    execute(&pool, "INSERT INTO quorate.stored_values VALUES ('end', '')").await;
    let target = PgPool::connect(&new.url()).await.unwrap();
    until(&target, "SELECT count(*) FROM quorate.stored_values WHERE NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srsubstate <> 'r')").await;
    new.sql("DROP SUBSCRIPTION copy");
    // The calls themselves must repair the sequences, before the periodic check can.
    let mut no_check = target.begin().await.unwrap();
    sqlx::query("SELECT pg_advisory_xact_lock(quorate.topic_locks(), -1)")
        .execute(&mut *no_check)
        .await
        .unwrap();
    address.move_to(new.port);
    work([3, 4]).await;

    let mut consumer = queue.consumer();
    assert_eq!([take(&mut consumer).await, take(&mut consumer).await], [1, 2]);
    consumer.receive().await.unwrap().dead_letter("failed").await.unwrap();
    assert_eq!([take(&mut consumer).await, take(&mut consumer).await], [3, 4]);
    let letters = queue.group().dead_letters(0, 9).await.unwrap();
    assert_eq!(Vec::from_iter(letters.iter().map(|letter| letter.message.sequence)), [1, 4]);
    assert_eq!(diaries.load("a").await.unwrap().position, 4);
    Queue::<u32>::attach(postgres.broker(), "new").await.unwrap().send(1).await.unwrap();
    no_check.rollback().await.unwrap();
    until(&target, "SELECT count(*) FROM pg_class WHERE relname = 'numbers_2'").await;
    assert_eq!(late.publish(Message::new(2)).await.unwrap().sequence, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn it_conforms_through_a_promotion_and_through_a_restore() {
    for is_promoted in [true, false] {
        let old = Server::start();
        let new = if is_promoted { old.standby() } else { Server::start() };
        old.require_standby(is_promoted);
        let (address, _, postgres) = behind_an_address(&old).await;
        let (suite, pool) =
            (Suite::prepare(postgres.broker()).await.unwrap(), PgPool::connect(&old.url()).await.unwrap());
        let suite = tokio::spawn(suite.run());
        until(&pool, "SELECT count(*) FROM quorate.deliveries WHERE attempt > 0").await;
        // The suite takes an unknown outcome for a failure. So calls wait in their transactions.
        let barrier = "SET LOCAL lock_timeout = 200; LOCK quorate.topics IN EXCLUSIVE MODE;
            SELECT pg_advisory_xact_lock(quorate.topic_locks(), id) FROM quorate.topics;
            LOCK quorate.groups, quorate.messages, quorate.deliveries, quorate.dead_letters IN EXCLUSIVE MODE";
        let _barrier = loop {
            let mut transaction = pool.begin().await.unwrap();
            if sqlx::raw_sql(barrier).execute(&mut *transaction).await.is_ok() {
                break transaction;
            }
        };
        if is_promoted {
            execute(&pool, "CREATE TABLE replicated ()").await;
            block_in_place(|| new.promote());
        } else {
            block_in_place(|| old.dump_into(&new, &[]));
        }
        address.move_to(new.port);
        let failures = suite.await.unwrap();
        assert!(failures.is_empty(), "{failures:#?}");
        assert!(
            count(&PgPool::connect(&new.url()).await.unwrap(), "SELECT count(*) FROM quorate.messages").await
                > 0
        );
    }
}
