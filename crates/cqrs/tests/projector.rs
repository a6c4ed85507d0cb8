//! The projector's handling of errors, foreign stores and time.

use std::time::Duration;

use quorate_core::internal::with_sources;
use quorate_cqrs::{Error, EventStore, MemoryView, Projector};
use tokio::time::Instant;

use crate::account::{Account, Changed, Note, PATIENCE, balances, deposit, stream};

#[tokio::test(start_paused = true)]
async fn a_write_wakes_the_projector_at_once() {
    let store = EventStore::memory();
    let projector = Projector::start(&store, balances());
    tokio::time::sleep(Duration::from_millis(100)).await;
    let start = Instant::now();
    projector.wait_for(deposit(&store, "alice", 1).await, Duration::MAX).await.unwrap();
    assert_eq!(start.elapsed(), Duration::ZERO);
    let ahead = projector.wait_for(2, PATIENCE).await;
    assert!(matches!(ahead, Err(Error::Timeout { position: 2, reached: 1, source: None, .. })));
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_event_stops_the_view_and_is_reported() {
    let (store, view) = (EventStore::memory(), balances());
    deposit(&store, "alice", 1).await;
    store.append(&stream("bob"), 0, &[Note("x".into())]).await.unwrap();
    deposit(&store, "alice", 1).await;
    let projector = Projector::start(&store, view.clone());
    let error = with_sources(&projector.catch_up(PATIENCE).await.unwrap_err());
    assert!(error.contains("is at 1 and is failing: cannot decode event 1 of account \"bob\""), "{error}");
    assert_eq!(view.read(|balances| balances["alice"]), 1);
}

#[tokio::test(start_paused = true)]
async fn a_view_of_another_store_is_kept_until_it_is_rebuilt() {
    for commits in [0, 1, 2, 3] {
        let (old, new, view) = (EventStore::memory(), EventStore::memory(), balances());
        deposit(&old, "alice", 1).await;
        deposit(&old, "alice", 1).await;
        Projector::start(&old, view.clone()).catch_up(PATIENCE).await.unwrap();
        for _ in 0..commits {
            deposit(&new, "alice", 10).await;
        }
        let projector = Projector::start(&new, view.clone());
        assert!(projector.wait_for(1, PATIENCE).await.is_err());
        assert!(matches!(projector.error(), Some(Error::Diverged { position: 2, .. })));
        assert_eq!(view.read(|balances| balances["alice"]), 2);

        projector.rebuild().await.unwrap();
        projector.catch_up(PATIENCE).await.unwrap();
        assert_eq!(view.read(|balances| balances.values().sum::<i64>()), 10 * commits);
        assert!(projector.error().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_is_reported_and_its_half_applied_commit_is_discarded() {
    let (store, view) = (EventStore::memory(), MemoryView::<i64>::new());
    store.append(&stream("alice"), 0, &[Changed(1), Changed(2)]).await.unwrap();
    let adding = view.on::<Account>(|sum, _, Changed(amount)| *sum += amount);
    let panicking = Projector::start(&store, adding.clone().on::<Account>(|_, _, _| panic!("a bug")));
    assert!(matches!(panicking.catch_up(PATIENCE).await, Err(Error::Stopped)));
    assert!(matches!(panicking.error(), Some(Error::Stopped)));
    assert!(matches!(panicking.rebuild().await, Err(Error::Stopped)));

    Projector::start(&store, adding.clone()).catch_up(PATIENCE).await.unwrap();
    assert_eq!(adding.read(|sum| *sum), 3);
}
