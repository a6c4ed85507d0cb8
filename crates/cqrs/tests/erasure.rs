//! Erasing a stream.

use quorate_cqrs::{CommandOptions, Commit, Error, EventStore, Projector, Repository};

use crate::account::{Account, PATIENCE, balances, deposit, stream};
use crate::faulty::Faulty;

#[tokio::test]
async fn an_erased_aggregate_is_gone_from_loads_commits_and_views() {
    let store = EventStore::memory();
    let accounts = Repository::<Account>::new(&store).with_snapshots(1, 1);
    let view = balances().on_erasure::<Account>(|balances, commit| _ = balances.remove(commit.stream().id()));
    let projector = Projector::start(&store, view.clone());
    accounts.execute_with("alice", vec![1, 2], CommandOptions::new().with_id("secret")).await.unwrap();
    projector.wait_for(deposit(&store, "bob", 5).await, PATIENCE).await.unwrap();

    for (id, position) in [("alice", Some(3)), ("alice", Some(3)), ("nobody", None)] {
        assert_eq!(store.erase(&stream(id)).await.unwrap(), position);
    }
    projector.catch_up(PATIENCE).await.unwrap();
    assert_eq!(view.read(Clone::clone), [("bob".to_owned(), 5)].into());
    for commit in store.read_stream(&stream("alice"), 1, 10).await.unwrap() {
        let stored = commit.to_bytes();
        assert!(!String::from_utf8_lossy(&stored).contains("secret"));
        assert_eq!(Commit::from_bytes(commit.position(), &stored).unwrap().version(), commit.version());
    }
    let after = accounts.execute("alice", vec![7]).await.unwrap();
    assert_eq!((after.state.balance, after.version), (7, 4));
}

#[tokio::test]
async fn a_backend_that_cannot_erase_says_so() {
    assert!(matches!(Faulty::default().store().erase(&stream("alice")).await, Err(Error::Invalid { .. })));
}
