//! What a projector reports through `Handle`.

use std::time::Duration;

use async_trait::async_trait;
use quorate_cqrs::handle::{ProjectorEvent, Stop};
use quorate_cqrs::{Checkpoint, Commit, Error, EventStore, Handle, MemoryView, Projection, Projector};
use tokio::time::{Instant, sleep, timeout};

use crate::account::{Account, Note, PATIENCE, balances, deposit, stream};

const SECOND: Duration = Duration::from_secs(1);

/// Takes this long for each batch.
struct Slow<P>(P, Duration);

#[async_trait]
impl<P: Projection> Projection for Slow<P> {
    async fn checkpoint(&mut self) -> Result<Checkpoint, Error> {
        self.0.checkpoint().await
    }

    async fn apply(&mut self, after: Checkpoint, commits: &[Commit]) -> Result<(), Error> {
        sleep(self.1).await;
        self.0.apply(after, commits).await
    }

    async fn reset(&mut self) -> Result<(), Error> {
        self.0.reset().await
    }
}

fn problem(projector: &Projector) -> String {
    let why = projector.health().unwrap_err();
    assert!(!why.is_stopped());
    why.to_string()
}

#[tokio::test(start_paused = true)]
async fn a_projector_is_unhealthy_until_it_has_caught_up_with_its_start_or_rebuild() {
    let store = EventStore::memory();
    for _ in 0..200 {
        deposit(&store, "alice", 1).await;
    }
    let projector = Projector::start(&store, Slow(balances(), SECOND));
    for _ in 0..2 {
        projector.wait_for(128, PATIENCE).await.unwrap();
        assert!(problem(&projector).ends_with("has not caught up"));
        projector.catch_up(PATIENCE).await.unwrap();
        deposit(&store, "alice", 1).await;
        sleep(SECOND / 2).await;
        assert_eq!(projector.health(), Ok(()), "ordinary lag is healthy");

        let mut events = projector.events();
        projector.rebuild().await.unwrap();
        assert!(matches!(events.next().await, Some(Ok(ProjectorEvent::Applied { .. }))));
        assert!(matches!(events.next().await, Some(Ok(ProjectorEvent::Reset))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_or_stalled_projector_is_unhealthy() {
    let store = EventStore::memory();
    let projector = Projector::start(&store, Slow(balances(), 40 * SECOND));
    sleep(SECOND).await;
    deposit(&store, "alice", 1).await;
    sleep(35 * SECOND).await;
    assert!(problem(&projector).contains("in one batch"));
    sleep(10 * SECOND).await;
    assert_eq!(projector.health(), Ok(()));

    let mut events = projector.events();
    store.append(&stream("bob"), 0, &[Note("x".into())]).await.unwrap();
    assert!(matches!(events.next().await, Some(Ok(ProjectorEvent::Failed(_)))));
    assert!(problem(&projector).contains("is failing: cannot decode"));
}

#[tokio::test(start_paused = true)]
async fn stopped_tells_a_panic_from_a_closed_store() {
    let store = EventStore::memory();
    deposit(&store, "alice", 1).await;
    let panicking =
        Projector::start(&store, MemoryView::<i64>::new().on::<Account>(|_, _, _| panic!("a bug")));
    assert!(matches!(panicking.stopped().await, Stop::Panic(message) if message.contains("a bug")));

    let projector = Projector::start(&store, balances());
    store.close().await.unwrap();
    let Stop::Failed(error) = projector.stopped().await else { panic!("no failure") };
    assert!(matches!(error.downcast_ref(), Some(Error::Closed)));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_finishes_the_batch_and_a_drop_cancels_it() {
    for is_shut_down in [false, true] {
        let (store, view) = (EventStore::memory(), balances());
        deposit(&store, "alice", 1).await;
        let projector = Projector::start(&store, Slow(view.clone(), 2 * SECOND));
        sleep(SECOND).await;
        if is_shut_down {
            projector.shutdown().await
        } else {
            drop(projector)
        }
        sleep(5 * SECOND).await;
        assert_eq!(view.read(|balances| balances.contains_key("alice")), is_shut_down);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_handles_shutdown_cancels_a_batch_after_30_s() {
    let (store, view) = (EventStore::memory(), balances());
    deposit(&store, "alice", 1).await;
    let [bounded, patient] = [(); 2].map(|()| Projector::start(&store, Slow(view.clone(), 100 * SECOND)));
    sleep(SECOND).await;
    let started = Instant::now();
    // The limit holds after the future is dropped, and a repeated shutdown does not extend it.
    assert!(timeout(10 * SECOND, Handle::shutdown(&bounded)).await.is_err());
    assert!(timeout(10 * SECOND, Handle::shutdown(&bounded)).await.is_err());
    assert!(matches!(bounded.stopped().await, Stop::Shutdown));
    assert_eq!(started.elapsed(), 30 * SECOND);
    assert!(!view.read(|balances| balances.contains_key("alice")));

    patient.shutdown().await;
    assert!(view.read(|balances| balances.contains_key("alice")));
}

#[cfg(feature = "wal")]
#[tokio::test(start_paused = true)]
async fn a_projector_is_unhealthy_once_its_store_has_failed_a_write() {
    let disk = quorate_wal::SimulatedDisk::new(1);
    let store = crate::wal::open(&disk).unwrap();
    let projector = Projector::start(&store, balances());
    deposit(&store, "alice", 1).await;
    sleep(2 * SECOND).await;
    assert_eq!(projector.health(), Ok(()));

    disk.fail_next_sync();
    store.append(&stream("bob"), 0, &[Note("x".into())]).await.unwrap_err();
    sleep(10 * SECOND).await;
    assert!(projector.health().is_err_and(|why| why.is_stopped()));
    assert!(matches!(projector.status().store_error, Some(Error::Storage { .. })));
    let Ok(Stop::Failed(error)) = timeout(SECOND, projector.stopped()).await else { panic!("no failure") };
    assert!(matches!(error.downcast_ref(), Some(Error::Storage { .. })));
    projector.wait_for(1, PATIENCE).await.unwrap();
}

#[cfg(all(feature = "jetstream", feature = "serde"))]
#[test]
fn the_jetstream_config_loads_and_is_checked() {
    use quorate_cqrs::handle::Checkable;

    let load = serde_json::from_str::<quorate_cqrs::store::JetStreamConfig>;
    assert_eq!(load(r#"{ "name": "shop", "timeout": "250ms" }"#).unwrap().check(), Ok(()));
    assert!(load("{}").is_err() && load(r#"{ "name": "shop", "misspelt": 1 }"#).is_err());
    let error = load(r#"{ "name": "shop", "replicas": 6 }"#).unwrap().check().unwrap_err();
    assert_eq!((error.field(), error.value(), error.allowed()), ("replicas", "6", "1 to 5"));
}
