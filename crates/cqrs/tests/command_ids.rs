//! Command IDs that are older than the 1,000 in a snapshot.

use std::cell::Cell;

use quorate_cqrs::store::Backend;
use quorate_cqrs::{Aggregate, CommandOptions, Commit, EventStore, Repository};

use crate::account::{Account, Changed};
use crate::faulty::Faulty;

/// Returns the version after a deposit with this ID.
async fn send(repository: &Repository<Account>, id: u64) -> u64 {
    let options = CommandOptions::new().with_id(id.to_string());
    repository.execute_with("alice", vec![1], options).await.unwrap().version
}

/// What release 0.1.1 left after commands with the IDs `1..=count`: the commits, and a snapshot with the last
/// IDs.
async fn released(count: u64) -> (Faulty, Repository<Account>) {
    let backend = Faulty::default();
    for id in 1..=count {
        let stream = r#""stream":{"aggregate":"account","id":"alice"}"#;
        let versions = format!(r#""expected_version":{},"event_version":1"#, id - 1);
        let json =
            format!(r#"{{"format":1,"id":{id},{stream},{versions},"command_id":"{id}","events":[1]}}"#);
        backend.append(&Commit::from_bytes(0, json.as_bytes()).unwrap()).await.unwrap();
    }
    let snapshot = serde_json::json!({
        "schema_version": 1,
        "last": { "position": count, "commit_id": count },
        "command_ids": Vec::from_iter((count - 999..=count).map(|id| id.to_string())),
        "state": { "balance": count },
    });
    backend.put("snapshot1/7/account/alice", snapshot.to_string().into()).await.unwrap();
    let repository = Repository::new(&backend.store()).with_snapshots(10, 1);
    (backend, repository)
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn repeating_all_commands_applies_none_twice() {
    let repository = Repository::<Account>::new(&EventStore::memory()).with_snapshots(10, 1);
    for id in (1..=2200).chain(1..=2200) {
        send(&repository, id).await;
    }
    assert_eq!(repository.load("alice").await.unwrap().version, 2200);
}

#[tokio::test]
async fn an_old_id_is_recognised_with_and_without_snapshots() {
    let (backend, with_snapshots) = released(1300).await;
    for repository in [Repository::new(&backend.store()), with_snapshots.clone()] {
        for id in [1, 2, 128, 129, 300, 301, 1300] {
            assert_eq!(send(&repository, id).await, 1300, "{id}");
        }
    }
    assert_eq!(send(&with_snapshots, 1301).await, 1301);
}

#[tokio::test]
async fn a_command_does_not_read_the_history_again() {
    let (backend, repository) = released(1300).await;
    send(&repository, 1301).await;
    backend.state().commits_read = 0;
    assert_eq!((send(&repository, 1302).await, send(&repository, 5).await), (1302, 1302));
    assert!(backend.state().commits_read < 10);
}

#[tokio::test]
async fn an_index_that_was_saved_only_in_part_forgets_nothing() {
    for puts in [0, 100, 128, 129, 200] {
        let (backend, repository) = released(1300).await;
        backend.state().puts_left = Some(puts);
        assert_eq!(send(&repository, 300).await, 1300);
        backend.state().puts_left = None;
        for id in 120..140 {
            assert_eq!(send(&repository, id).await, 1300, "{id} after {puts} writes");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_index_that_another_transaction_has_locked_blocks_one_call_to_the_store() {
    let (backend, repository) = released(1300).await;
    backend.state().blocked_puts = Some(0);
    tokio::time::timeout(std::time::Duration::from_secs(1), send(&repository, 300)).await.unwrap_err();
    assert_eq!(backend.state().blocked_puts, Some(1));
}

#[tokio::test]
async fn the_index_of_a_rewound_store_does_not_drop_a_command() {
    let (backend, repository) = released(1300).await;
    send(&repository, 1).await;
    let (rewound, repository) = released(1100).await;
    let index = backend.state().values.clone().into_iter().filter(|(key, _)| key.starts_with("command"));
    rewound.state().values.extend(index);
    for (id, version) in [(1300, 1101), (1101, 1102), (1, 1102), (1300, 1102)] {
        assert_eq!(send(&repository, id).await, version);
    }
}

#[tokio::test]
async fn a_command_can_be_spawned_although_its_types_are_not_sync() {
    #[derive(Default)]
    struct Unshared(Cell<i64>);

    impl Aggregate for Unshared {
        const NAME: &str = "unshared";
        type Command = Cell<i64>;
        type Event = Changed;
        type Error = Cell<()>;

        fn decide(&self, amount: &Cell<i64>) -> Result<Vec<Changed>, Cell<()>> {
            Ok(vec![Changed(amount.get())])
        }

        fn apply(&mut self, Changed(amount): &Changed) {
            self.0.set(*amount);
        }
    }

    let repository = Repository::<Unshared>::new(&EventStore::memory());
    let task = tokio::spawn(async move { repository.execute("a", Cell::new(1)).await });
    assert_eq!(task.await.unwrap().unwrap().version, 1);
}
