//! The event store, views and the inbox.

use std::fmt::Debug;

use futures_util::FutureExt;
use futures_util::future::{join_all, try_join_all};
use quorate_postgres::cqrs::{
    self, Aggregate, CommandOptions, Error, EventStore, MemoryView, Projection, Projector, Repository,
    StreamId,
};
use quorate_postgres::{Inbox, Postgres, View};
use quorate_test_support::postgres::Server;
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;

use crate::{PATIENCE, count, start};

#[derive(Serialize, Deserialize)]
pub(crate) struct Noted(pub(crate) String);

impl cqrs::Event for Noted {}

#[derive(Default, Debug, Serialize, Deserialize)]
pub(crate) struct Diary(pub(crate) Vec<String>);

impl Aggregate for Diary {
    const NAME: &str = "diary";
    type Command = String;
    type Event = Noted;
    type Error = &'static str;

    fn decide(&self, note: &String) -> Result<Vec<Noted>, &'static str> {
        Ok(vec![Noted(note.clone())])
    }

    fn apply(&mut self, Noted(note): &Noted) {
        self.0.push(note.clone());
    }
}

pub(crate) fn notes(postgres: &Postgres) -> View {
    View::new(postgres, "notes", "DROP TABLE IF EXISTS notes; CREATE TABLE notes (diary text, note text)")
        .on::<Diary>(|sql, commit, Noted(note)| {
            let insert =
                sqlx::query("INSERT INTO notes VALUES ($1, $2)").bind(commit.stream().id()).bind(note);
            Box::pin(async move { Ok(insert.execute(sql).await.map(drop)?) })
        })
        .on_erasure::<Diary>(|sql, commit| {
            let delete = sqlx::query("DELETE FROM notes WHERE diary = $1").bind(commit.stream().id());
            Box::pin(async move { Ok(delete.execute(sql).await.map(drop)?) })
        })
}

async fn listed(view: &View, store: &EventStore) -> Vec<String> {
    let mut snapshot = view.read(store.head().await.unwrap(), PATIENCE).await.unwrap();
    sqlx::query_scalar("SELECT note FROM notes ORDER BY note").fetch_all(&mut *snapshot).await.unwrap()
}

fn diary(id: &str) -> StreamId {
    StreamId::new(Diary::NAME, id).unwrap()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn one_of_racing_appends_wins_and_positions_have_no_gaps() {
    let (_server, pool, _) = start().await;
    let stores = join_all((0..4).map(async |_| Postgres::open(&pool).await.unwrap().event_store())).await;
    let (stream, event) = (diary("'; --\0é"), [Noted("\0".into())]);
    let results = join_all((0..16).map(|index| stores[index % 4].append(&stream, 0, &event))).await;
    assert_eq!(results.iter().flatten().count(), 1);
    assert!(results.iter().all(|result| matches!(result, Ok(_) | Err(Error::Conflict { actual: 1, .. }))));
    let write = async |index: usize| {
        Repository::<Diary>::new(&stores[index % 4]).execute(&(index % 7).to_string(), "x".into()).await
    };
    try_join_all((0..99).map(write)).await.unwrap();
    assert!(
        stores[0].read_all(1, usize::MAX).await.unwrap().iter().map(|commit| commit.position()).eq(1..=100)
    );
    assert_eq!(stores[1].read_stream(&stream, 1, 10).await.unwrap()[0].events::<Noted>().unwrap()[0].0, "\0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn two_projectors_apply_an_event_that_commits_late_once_and_none_that_rolls_back() {
    let (_server, pool, postgres) = start().await;
    let (store, view) = (postgres.event_store(), notes(&postgres));
    let projectors = [Projector::start(&store, view.clone()), Projector::start(&store, view.clone())];
    let (mut late, mut rolled_back) = (pool.begin().await.unwrap(), pool.begin().await.unwrap());
    for (version, note) in (0..).zip(["late 1", "late 2"]) {
        assert_eq!(
            postgres.append(&mut late, &diary("a"), version, &[Noted(note.into())]).await.unwrap(),
            version + 1
        );
    }
    postgres.append(&mut rolled_back, &diary("b"), 0, &[Noted("never".into())]).await.unwrap();
    let (stream, event) = (diary("a"), [Noted("loser".into())]);
    let meanwhile = async {
        store.append(&diary("c"), 0, &[Noted("early".into())]).await.unwrap();
        assert_eq!(listed(&view, &store).await, ["early"]);
        drop(rolled_back);
        postgres.commit(late).await.unwrap();
    };
    assert!(matches!(
        tokio::join!(store.append(&stream, 0, &event), meanwhile).0,
        Err(Error::Conflict { actual: 2, .. })
    ));
    assert_eq!(listed(&view, &store).await, ["early", "late 1", "late 2"]);
    projectors[0].rebuild().await.unwrap();
    assert_eq!(listed(&view, &store).await, ["early", "late 1", "late 2"]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_erased_stream_leaves_no_data_in_the_store_or_in_a_view() {
    let (_server, pool, postgres) = start().await;
    let (store, view) = (postgres.event_store(), notes(&postgres));
    let (projector, diaries) =
        (Projector::start(&store, view.clone()), Repository::<Diary>::new(&store).with_snapshots(5, 1));
    for number in 0..70 {
        let options =
            CommandOptions::new().with_id(format!("secret {number}")).with_metadata("user", "secret");
        diaries.execute_with("a", "secret".into(), options).await.unwrap();
    }
    diaries.execute("ab", "kept".into()).await.unwrap();
    assert_eq!(listed(&view, &store).await.len(), 71);

    for (id, position) in [("a", Some(72)), ("a", Some(72)), ("unknown", None)] {
        assert_eq!(store.erase(&diary(id)).await.unwrap(), position);
    }
    let secrets = "SELECT count(*) FROM (SELECT body FROM quorate.commits UNION SELECT key || value FROM quorate.stored_values) s \
        WHERE position('secret' IN body) > 0";
    assert_eq!((count(&pool, secrets).await, listed(&view, &store).await), (0, vec!["kept".into()]));
    assert_eq!(diaries.execute("a", "new".into()).await.unwrap().state.0, ["new"]);
    projector.rebuild().await.unwrap();
    assert_eq!(listed(&view, &store).await, ["kept", "new"]);
    let fresh = MemoryView::<u32>::new().on::<Diary>(|count, _, _| *count += 1);
    Projector::start(&store, fresh.clone()).catch_up(PATIENCE).await.unwrap();
    assert_eq!(fresh.read(|count| *count), 2);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_inbox_admits_an_id_once_unless_its_transaction_rolls_back_or_it_is_pruned() {
    let (_server, pool, postgres) = start().await;
    let (inbox, id) = (Inbox::new(&postgres, "payments"), "x".repeat(10_000));
    assert!(inbox.claim(&mut pool.begin().await.unwrap(), &id).await.unwrap());
    let claim = async |_| {
        let mut transaction = pool.begin().await.unwrap();
        let is_new = inbox.claim(&mut transaction, &id).await.unwrap();
        postgres.commit(transaction).await.map(|()| u32::from(is_new)).unwrap()
    };
    assert_eq!(join_all((0..5).map(claim)).await.iter().sum::<u32>(), 1);
    assert_eq!(
        (
            inbox.prune(std::time::Duration::MAX).await.unwrap(),
            inbox.prune(Default::default()).await.unwrap()
        ),
        (0, 1)
    );
    assert_eq!(claim(0).await, 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_snapshot_keeps_its_rows_through_a_rebuild() {
    let (_server, _, postgres) = start().await;
    let (store, view) = (postgres.event_store(), notes(&postgres));
    let projector = Projector::start(&store, view.clone());
    let position = store.append(&diary("a"), 0, &[Noted("kept".into())]).await.unwrap().position();
    let mut snapshot = view.read(position, PATIENCE).await.unwrap();
    let mut rebuild = std::pin::pin!(projector.rebuild());
    assert!(tokio::time::timeout(crate::MOMENT, &mut rebuild).await.is_err());
    assert_eq!(sqlx::query("SELECT FROM notes").fetch_all(&mut *snapshot).await.unwrap().len(), 1);
    drop(snapshot);
    rebuild.await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_large_transaction_is_numbered_in_parts_also_under_a_publication() {
    let (_server, pool, postgres) = start().await;
    let setup = "CREATE PUBLICATION changes FOR ALL TABLES; \
        SELECT quorate.append('bulk', number::text::bytea, 0, 1, number, '') FROM generate_series(1, 21000) number";
    crate::execute(&pool, setup).await;
    assert_eq!(postgres.event_store().head().await.unwrap(), 21_000);
}

/// Polls `call` once, and then not until another call has had the pool's only connection.
async fn suspend<T, E: Debug>(pool: &PgPool, name: &str, call: impl Future<Output = Result<T, E>>) -> T {
    let mut call = Box::pin(call);
    // The server can answer each statement before this thread reads.
    if let Some(result) = call.as_mut().now_or_never() {
        return result.unwrap();
    }
    assert!(pool.acquire().await.is_ok(), "{name} keeps its connection");
    call.await.unwrap()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn unpolled_calls_return_their_connection() {
    let server = Server::start();
    let options = PgPoolOptions::new().max_connections(1).acquire_timeout(PATIENCE / 3);
    let pool = &options.connect(&server.url()).await.unwrap();
    let postgres = suspend(pool, "open", Postgres::open(pool)).await;
    let (store, mut view) = (postgres.event_store(), notes(&postgres));
    Repository::<Diary>::new(&store).execute("a", "note".into()).await.unwrap();

    assert_eq!(suspend(pool, "head", store.head()).await, 1);
    let commits = suspend(pool, "read_all", store.read_all(1, 10)).await;
    let checkpoint = suspend(pool, "checkpoint", view.checkpoint()).await;
    suspend(pool, "apply", view.apply(checkpoint, &commits)).await;
    let mut snapshot = suspend(pool, "read", view.read(1, PATIENCE)).await;
    let note: String = sqlx::query_scalar("SELECT note FROM notes").fetch_one(&mut *snapshot).await.unwrap();
    assert_eq!(note, "note");
    drop(snapshot);
    suspend(pool, "reset", view.reset()).await;
    suspend(pool, "erase", store.erase(&diary("a"))).await;
    suspend(pool, "prune", Inbox::new(&postgres, "inbox").prune(PATIENCE)).await;

    let broker = postgres.broker();
    let queue = crate::jobs(&postgres).await;
    let group = queue.group().name();
    suspend(pool, "topic_config", broker.topic_config("jobs")).await;
    suspend(pool, "stats", broker.stats("jobs", group)).await;
    suspend(pool, "list", broker.list("jobs", group, 0, 1)).await;
    suspend(pool, "oldest_age", broker.oldest_age("jobs", group)).await;
    suspend(pool, "dead_letters", broker.dead_letters("jobs", group, 0, 1)).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_erased_command_stays_skipped_after_a_snapshot_of_release_0_1_2() {
    let (_server, pool, postgres) = start().await;
    let diaries = Repository::<Diary>::new(&postgres.event_store()).with_snapshots(1, 1);
    let secret = async || {
        let options = CommandOptions::new().with_id("secret");
        diaries.execute_with("a", "secret".into(), options).await.unwrap().version
    };
    secret().await;
    postgres.event_store().erase(&StreamId::new("diary", "a").unwrap()).await.unwrap();
    let version = diaries.execute("a", "note".into()).await.unwrap().version;
    let as_released = r#"
        UPDATE quorate.stored_values
        SET value = convert_to((convert_from(value, 'UTF8')::jsonb - 'has_erased_ids' || '{"command_ids":[]}')::text, 'UTF8')"#;
    assert_eq!(sqlx::query(as_released).execute(&pool).await.unwrap().rows_affected(), 1);
    assert_eq!(secret().await, version);
}
