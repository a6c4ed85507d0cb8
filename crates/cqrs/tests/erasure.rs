//! Erasing a stream.

use std::sync::Arc;

use quorate_cqrs::{CommandOptions, Commit, Error, EventStore, Projector, Relay, Repository};
use quorate_messaging::{Embedded, Message, Queue};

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
async fn a_repeated_command_does_not_bring_erased_data_back() {
    // Without a snapshot, with the ID in the snapshot, and with it in the index.
    for (interval, commands) in [(u64::MAX, 3), (1, 3), (50, 1100)] {
        let store = EventStore::memory();
        let accounts = Repository::<Account>::new(&store).with_snapshots(interval, 1);
        let run = async |id: u32| {
            let options = CommandOptions::new().with_id(id.to_string());
            accounts.execute_with("alice", vec![1], options).await.unwrap().state.balance
        };
        for id in 0..commands {
            run(id).await;
        }
        for round in 0..2 {
            store.erase(&stream("alice")).await.unwrap();
            assert_eq!([run(0).await, run(commands + round).await], [0, 1]);
            assert_eq!([run(0).await, run(1).await, run(commands - 1).await], [1; 3]);
        }
    }
}

#[tokio::test]
async fn a_relay_announces_an_erasure_in_the_place_of_the_messages_that_it_has_not_sent() {
    let store = EventStore::memory();
    let queue = Queue::<String>::attach(Arc::new(Embedded::memory()), "mail").await.unwrap();
    let relay = Relay::new(&store, "mail", queue.topic()).unwrap();
    let relay = relay
        .on::<Account>(|commit, _| Some(Message::new(format!("paid {}", commit.stream().id()))))
        .on_erasure::<Account>(|commit| Some(Message::new(format!("forget {}", commit.stream().id()))));
    deposit(&store, "alice", 1).await;
    deposit(&store, "bob", 1).await;
    store.erase(&stream("alice")).await.unwrap();
    Projector::start(&store, relay).catch_up(PATIENCE).await.unwrap();
    let sent = queue.group().list(0, 9).await.unwrap();
    assert_eq!(
        Vec::from_iter(sent.iter().map(|it| it.decode::<String>().unwrap().body)),
        ["paid bob", "forget alice"]
    );
}

#[tokio::test]
async fn a_backend_that_cannot_erase_says_so() {
    assert!(matches!(Faulty::default().store().erase(&stream("alice")).await, Err(Error::Invalid { .. })));
}
