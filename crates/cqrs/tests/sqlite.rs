//! Views and the inbox on SQLite.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_core::internal::with_sources;
use quorate_cqrs::sqlite::rusqlite::{Connection, Transaction};
use quorate_cqrs::sqlite::{Database, Inbox, View};
use quorate_cqrs::{BoxError, Checkpoint, Error, EventStore, Projection, Projector};

use crate::account::{Account, Changed, PATIENCE, deposit};

const SCHEMA: &str =
    "DROP TABLE IF EXISTS total; CREATE TABLE total (sum INTEGER); INSERT INTO total VALUES (0)";

fn add(sql: &Transaction<'_>, amount: i64) -> Result<(), BoxError> {
    Ok(sql.execute("UPDATE total SET sum = sum + ?1", [amount]).map(drop)?)
}

fn total(sql: &Connection) -> Result<i64, BoxError> {
    Ok(sql.query_row("SELECT sum FROM total", (), |row| row.get(0))?)
}

async fn total_of(database: &Database) -> i64 {
    database.transaction(|sql| total(sql)).await.unwrap()
}

fn in_memory() -> Database {
    Database::new(Connection::open_in_memory().unwrap()).unwrap()
}

async fn with_total() -> Database {
    let database = in_memory();
    database.transaction(|sql| Ok(sql.execute_batch(SCHEMA)?)).await.unwrap();
    database
}

fn view(database: &Database) -> View {
    View::new(database, "it's the total", SCHEMA).on::<Account>(|sql, _, Changed(amount)| add(sql, amount))
}

async fn open(directory: &Path) -> Database {
    Database::open_or_create(directory.join("view.db")).await.unwrap()
}

#[tokio::test]
async fn a_view_resumes_from_its_checkpoint_and_can_be_rebuilt() {
    let (store, directory) = (EventStore::memory(), tempfile::tempdir().unwrap());
    for round in 1..=3 {
        let database = open(directory.path()).await;
        let projector = Projector::start(&store, view(&database));
        let position = deposit(&store, "alice", 1).await;
        // The first round leaves a mark that only a rebuild removes.
        let mark = if round == 1 { 0 } else { 100 };
        assert_eq!(view(&database).query(position, PATIENCE, total).await.unwrap(), round + mark);
        database.transaction(move |sql| add(sql, 100 - mark)).await.unwrap();
        projector.shutdown().await;
    }
    let view = view(&open(directory.path()).await);
    let projector = Projector::start(&store, view.clone());
    projector.rebuild().await.unwrap();
    assert_eq!(view.query(3, PATIENCE, total).await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_failing_handler_rolls_back_rows_and_checkpoint() {
    for panics in [false, true] {
        let (store, broken) = (EventStore::memory(), Arc::new(AtomicBool::new(true)));
        for amount in [1, 2, 4, 8] {
            deposit(&store, "alice", amount).await;
        }
        let is_broken = broken.clone();
        let view = view(&in_memory()).on::<Account>(move |_, _, Changed(amount)| {
            let fails = amount == 4 && is_broken.load(Ordering::Relaxed);
            assert!(!(fails && panics), "a bug");
            if fails { Err("a bug".into()) } else { Ok(()) }
        });
        let projector = Projector::start(&store, view.clone());
        let error = projector.catch_up(Duration::from_secs(1)).await.unwrap_err();
        assert!(
            matches!(error, Error::Timeout { reached: 2, .. }) && with_sources(&error).contains("a bug"),
            "{error}"
        );
        assert!(matches!(view.query(3, Duration::ZERO, total).await, Err(Error::Timeout { reached: 2, .. })));
        assert_eq!(view.query(2, PATIENCE, total).await.unwrap(), 3);

        broken.store(false, Ordering::Relaxed);
        assert_eq!(view.query(4, Duration::MAX, total).await.unwrap(), 15);
    }
}

#[tokio::test]
async fn two_projectors_on_one_file_apply_each_commit_once() {
    let (store, directory) = (EventStore::memory(), tempfile::tempdir().unwrap());
    let (first, second) = tokio::join!(open(directory.path()), open(directory.path()));
    let _projectors = [&first, &second].map(|database| Projector::start(&store, view(database)));
    for count in 1..=20 {
        let position = deposit(&store, "alice", 1).await;
        assert_eq!(view(&second).query(position, PATIENCE, total).await.unwrap(), count);
    }
    // A projector that read its batch long ago.
    view(&first).apply(Checkpoint::default(), &store.read_all(0, 99).await.unwrap()).await.unwrap();
    assert_eq!(total_of(&first).await, 20);
}

#[tokio::test]
async fn connections_can_create_one_file_at_the_same_time() {
    for _ in 0..10 {
        let directory = tempfile::tempdir().unwrap();
        join_all((0..4).map(|_| open(directory.path()))).await;
    }
}

#[tokio::test]
async fn a_bad_schema_or_file_is_a_clear_error() {
    let error = View::new(&in_memory(), "v", "CREATE NOTHING t (a)").checkpoint().await.unwrap_err();
    assert!(matches!(error, Error::Invalid { field: "schema", .. }), "{error}");

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "some text that is not a database").unwrap();
    assert!(with_sources(&Database::open(&file).await.unwrap_err()).contains("not a database"));
}

#[tokio::test]
async fn open_refuses_a_missing_file_and_creates_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("view.db");
    let error = Database::open(&path).await.unwrap_err();
    assert!(matches!(error, Error::Invalid { field: "path", .. }), "{error}");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    Inbox::new(&open(directory.path()).await, "a").process("m", |_| Ok(())).await.unwrap();
    let inbox = Inbox::new(&Database::open(&path).await.unwrap(), "a");
    assert_eq!(inbox.process("m", |_| Ok(())).await.unwrap(), None);
}

#[cfg(unix)]
#[tokio::test]
async fn only_the_owner_can_read_a_new_database() {
    use std::os::unix::fs::MetadataExt;

    let directory = tempfile::tempdir().unwrap();
    let _database = open(directory.path()).await;
    for name in ["view.db", "view.db-wal", "view.db-shm"] {
        assert_eq!(directory.path().join(name).metadata().unwrap().mode() & 0o077, 0, "{name}");
    }
}

#[tokio::test]
async fn an_inbox_applies_each_message_once() {
    let database = with_total().await;
    let (inbox, other) = (Inbox::new(&database, "a"), Inbox::new(&database, "b"));
    let failed = inbox.process("m", |sql| add(sql, 1000).and(Err::<(), _>("declined".into()))).await;
    assert!(matches!(failed, Err(Error::Handler { .. })));

    let results =
        join_all(["m", "m", "M", "m\0", "1", "01", "m"].map(|id| inbox.process(id, |sql| add(sql, 1)))).await;
    assert_eq!(results.into_iter().filter_map(Result::unwrap).count(), 5);
    assert_eq!(other.process("m", |sql| add(sql, 10)).await.unwrap(), Some(()));
    assert_eq!(total_of(&database).await, 15);
    assert!(matches!(inbox.process("", |_| Ok(())).await, Err(Error::Invalid { field: "message_id", .. })));
}

#[tokio::test]
async fn pruning_forgets_only_old_ids_of_one_inbox() {
    let database = with_total().await;
    let (inbox, other) = (Inbox::new(&database, "a"), Inbox::new(&database, "b"));
    for inbox in [&inbox, &other] {
        inbox.process("m", |_| Ok(())).await.unwrap();
    }
    for (age, pruned) in [(Duration::MAX, 0), (Duration::from_secs(3600), 0), (Duration::ZERO, 1)] {
        assert_eq!(inbox.prune(age).await.unwrap(), pruned);
    }
    assert_eq!(inbox.process("m", |_| Ok(())).await.unwrap(), Some(()));
    assert_eq!(other.process("m", |_| Ok(())).await.unwrap(), None);
}

#[cfg(unix)]
#[tokio::test]
async fn no_transaction_succeeds_on_a_deleted_file() {
    for name in ["view.db", "view.db-wal"] {
        let directory = tempfile::tempdir().unwrap();
        let database = Database::open_or_create(directory.path().join("view.db")).await.unwrap();
        database.transaction(|sql| Ok(sql.execute_batch(SCHEMA)?)).await.unwrap();
        std::fs::remove_file(directory.path().join(name)).unwrap();
        let error = database.transaction(|sql| add(sql, 1)).await.unwrap_err();
        assert!(matches!(error, Error::Storage { .. }), "{error}");
    }
}

#[tokio::test]
async fn a_checkpoint_whose_position_flips_to_zero_does_not_repeat_the_history() {
    let (store, database) = (EventStore::memory(), in_memory());
    let mut view = View::new(&database, "total", SCHEMA);
    deposit(&store, "alice", 1).await;
    let start = view.checkpoint().await.unwrap();
    view.apply(start, &store.read_all(1, 9).await.unwrap()).await.unwrap();
    let flip = "UPDATE quorate_checkpoints_v1 SET position = 0";
    database.transaction(|sql| Ok(sql.execute_batch(flip)?)).await.unwrap();
    assert!(matches!(view.checkpoint().await, Err(Error::Diverged { .. })));
    view.reset().await.unwrap();
    assert_eq!(view.checkpoint().await.unwrap(), start);
}

#[tokio::test]
async fn a_waiting_transaction_blocks_no_other_if_unpolled_and_does_not_run_if_dropped() {
    let (database, (release, released)) = (with_total().await, std::sync::mpsc::channel());
    assert!(database.transaction(move |_| Ok(released.recv()?)).now_or_never().is_none());
    assert!(database.transaction(|sql| add(sql, 10)).now_or_never().is_none());
    let mut unpolled = Box::pin(database.transaction(|sql| add(sql, 1)));
    assert!(unpolled.as_mut().now_or_never().is_none());
    release.send(()).unwrap();
    assert_eq!(tokio::time::timeout(PATIENCE, total_of(&database)).await.unwrap(), 1);
}
