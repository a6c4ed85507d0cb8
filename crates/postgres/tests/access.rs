//! Migrations, privileges and the handle.

use futures_util::future::try_join_all;
use quorate_core::internal::with_sources;
use quorate_postgres::handle::Stop;
use quorate_postgres::messaging::{self, Queue};
use quorate_postgres::{Error, Handle, Postgres};
use quorate_test_support::postgres::Server;
use quorate_test_support::releases;
use sqlx::postgres::PgPoolOptions;
use sqlx::{Connection, PgConnection, PgPool};

use crate::load::{PUBLISH, overlap};
use crate::{config, count, execute, soon, start, until};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn many_processes_migrate_and_create_a_queue_at_once() {
    let (server, pool, _) = start().await;
    let open = async |_| {
        let pool = PgPoolOptions::new().max_connections(1).connect(&server.url()).await?;
        let postgres = Postgres::open_with(&pool, config(|it| it.schema = "raced".into())).await?;
        Ok::<_, messaging::BoxError>(Queue::attach(postgres.broker(), "jobs").await?.send(1).await?)
    };
    try_join_all((0..16).map(open)).await.unwrap();
    assert_eq!(count(&pool, "SELECT count(*) FROM raced.deliveries").await, 16);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_foreign_newer_or_badly_named_schema_is_refused() {
    let (_server, pool, _) = start().await;
    execute(&pool, "CREATE SCHEMA taken; CREATE TABLE taken.messages (); INSERT INTO quorate.quorate_migrations VALUES (99)").await;
    for (schema, cause) in [
        ("taken", "holds \"messages\""),
        ("quorate", "version 99"),
        ("a\"; --", "`schema`"),
        ("public", "`schema`"),
    ] {
        let error = Postgres::open_with(&pool, config(|it| it.schema = schema.into())).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn each_missing_privilege_is_named_and_the_documented_grants_suffice() {
    let (server, owner, postgres) = start().await;
    Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    execute(&owner, "CREATE ROLE app LOGIN").await;
    let pool = PgPool::connect(&server.url().replace("postgres@", "app@")).await.unwrap();
    let error = Postgres::open_with(&pool, config(|it| it.schema = "new".into())).await.unwrap_err();
    assert!(
        matches!(&error, Error::Permission { missing, .. } if missing == "CREATE ON DATABASE postgres"),
        "{error}"
    );

    let work = async |name| {
        let queue = Queue::attach(Postgres::open(&pool).await?.broker(), name).await?;
        queue.send(1).await?;
        queue.consumer().receive().await?.dead_letter("test").await?;
        Ok::<_, messaging::BoxError>(queue.group().replay_all().await?)
    };
    let named = [
        "USAGE ON SCHEMA quorate",
        "SELECT, INSERT, UPDATE, DELETE ON TABLE quorate.quorate_migrations",
        "UPDATE ON SEQUENCE quorate.credit_1",
    ];
    for (grant, missing) in grants().zip(named) {
        let error = with_sources(&*work("jobs").await.unwrap_err());
        assert!(error.contains(&format!("the role lacks {missing} (")), "{error}");
        execute(&owner, grant).await;
    }
    assert_eq!(work("jobs").await.unwrap(), 1);
    assert!(with_sources(&*work("other").await.unwrap_err()).contains("lacks CREATE ON SCHEMA quorate"));

    let queue = Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap();
    try_join_all((0..1_001).map(|job| queue.send(job))).await.unwrap();
    let deleted = Postgres::open(&pool).await.unwrap().broker().delete_topic("jobs").await;
    assert!(matches!(deleted, Err(messaging::Error::Refused(_))), "only its creator may: {deleted:?}");
    assert_eq!(queue.group().stats().await.unwrap().lag, 1_002);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_older_schema_is_migrated_while_another_role_publishes_and_a_newer_revision_is_opened() {
    for data in releases::since("f24fc02") {
        let dump = std::fs::read_to_string(data.path().join("postgres.sql")).unwrap();
        for role in ["postgres", "app"] {
            migrate_beside_a_publisher(&dump, role).await;
        }
    }
}

/// `role` owns the schema. The superuser migrates it, and `app` publishes.
async fn migrate_beside_a_publisher(dump: &str, role: &str) {
    let server = Server::start();
    let mut script = format!("CREATE ROLE app LOGIN SUPERUSER; SET ROLE {role}; {dump}");
    script += "RESET ROLE; ALTER ROLE app NOSUPERUSER;";
    script.extend(grants().filter(|_| role != "app"));
    // The dump changes its connection's settings.
    let mut connection = PgConnection::connect(&server.url()).await.unwrap();
    sqlx::raw_sql(sqlx::AssertSqlSafe(script)).execute(&mut connection).await.unwrap();
    let owner = PgPool::connect(&server.url()).await.unwrap();
    let pool = PgPool::connect(&server.url().replace("postgres@", "app@")).await.unwrap();
    let publisher = async {
        until(&owner, "SELECT count(*) FROM pg_proc WHERE proname = 'publish_some'").await;
        overlap(&pool, PUBLISH).await;
    };
    let upgrade = async {
        let _postgres = Postgres::open(&owner).await.unwrap();
        until(&owner, "SELECT count(*) FROM quorate.messages WHERE body = '7'").await;
        until(&owner, "SELECT 1 - count(*) FROM quorate.uncounted_topics").await;
    };
    tokio::select! {
        () = publisher => {}
        () = upgrade => {}
    }
    let miscounted =
        "SELECT count - (SELECT count(*) FROM quorate.messages WHERE topic = 1) FROM quorate.usage(1)";
    assert_eq!(count(&owner, miscounted).await, 0);
    // The previous release opens a schema up to this version.
    assert_eq!(count(&owner, "SELECT max(version)::bigint FROM quorate.quorate_migrations").await, 5);
    execute(&owner, "INSERT INTO quorate.quorate_revisions VALUES (99)").await;
    let postgres = Postgres::open(&pool).await.unwrap();
    let workers = postgres.broker().consume("jobs", "workers").await.unwrap();
    assert_eq!(soon(workers.fetch(9)).await.unwrap()[1].message.body, "7");
}

fn grants() -> impl Iterator<Item = &'static str> {
    include_str!("../docs/operations.md").lines().filter(|line| line.starts_with("GRANT"))
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_shutdown_or_a_closed_pool_ends_calls_and_consumers() {
    let (_server, pool, postgres) = start().await;
    let (queue, other) = (
        Queue::<u32>::attach(postgres.broker(), "jobs").await.unwrap(),
        Postgres::open(&pool).await.unwrap(),
    );
    let mut consumer = queue.consumer();
    assert!(
        tokio::time::timeout(crate::MOMENT, consumer.receive()).await.is_err() && postgres.health().is_ok()
    );
    assert!(
        matches!(postgres.shutdown().await, Stop::Shutdown)
            && postgres.health().is_err_and(|why| why.is_stopped())
    );
    assert!(matches!(soon(consumer.receive()).await, Err(messaging::Error::Closed)));
    assert!(matches!(queue.send(1).await, Err(messaging::Error::Closed)));
    pool.close().await;
    assert!(matches!(soon(other.stopped()).await, Stop::Failed(_)));
}
