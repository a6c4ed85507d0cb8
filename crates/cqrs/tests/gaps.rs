//! A store that has lost commits gives errors, not wrong states.

use quorate_cqrs::{Error, Projector, Repository};

use crate::account::{Account, Changed, PATIENCE, balances, deposit, stream};
use crate::faulty::Faulty;

/// Alice deposits 1, 2, 4 and 8, with a snapshot of all four. Then some of the commits are lost.
async fn losing(lost: &[u64]) -> Faulty {
    let backend = Faulty::default();
    let repository = Repository::<Account>::new(&backend.store()).with_snapshots(4, 1);
    for amount in [1, 2, 4, 8] {
        repository.execute("alice", vec![amount]).await.unwrap();
    }
    backend.state().lost.extend(lost);
    backend
}

fn is_corrupt<T>(result: Result<T, Error>) -> bool {
    matches!(result, Err(Error::Corrupt { .. }))
}

#[tokio::test]
async fn reads_and_loads_do_not_pass_over_a_lost_commit() {
    for lost in [&[1][..], &[2], &[1, 2, 3]] {
        let store = losing(lost).await.store();
        assert!(is_corrupt(Repository::<Account>::new(&store).load("alice").await), "{lost:?}");
        assert!(is_corrupt(store.read_all(0, 9).await), "{lost:?}");
        assert!(is_corrupt(store.read_stream(&stream("alice"), 0, 9).await), "{lost:?}");
    }
}

#[tokio::test]
async fn a_snapshot_of_lost_commits_is_an_error_and_not_an_earlier_state() {
    for lost in [&[4][..], &[1, 2, 3, 4]] {
        let store = losing(lost).await.store();
        for schema_version in [1, 2] {
            let repository = Repository::<Account>::new(&store).with_snapshots(4, schema_version);
            assert!(is_corrupt(repository.load("alice").await), "{lost:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_projection_stops_before_a_lost_commit_until_it_is_back() {
    for (lost, reached) in [(&[1][..], 0), (&[3], 2), (&[4], 3), (&[1, 2, 3, 4], 0)] {
        let (backend, view) = (losing(lost).await, balances());
        let projector = Projector::start(&backend.store(), view.clone());
        assert!(projector.catch_up(PATIENCE).await.is_err(), "{lost:?}");
        assert!(matches!(projector.error(), Some(Error::Corrupt { .. })), "{lost:?}");
        assert_eq!(view.read(|balances| balances.values().sum::<i64>()), (1 << reached) - 1);

        backend.state().lost.clear();
        projector.catch_up(PATIENCE).await.unwrap();
        assert_eq!(view.read(|balances| balances["alice"]), 15);
    }
}

#[tokio::test(start_paused = true)]
async fn a_projection_stops_at_a_commit_that_skips_or_repeats_a_version() {
    for (id, version) in [("alice", 2), ("alice", 0), ("bob", 1)] {
        let (store, view) = (Faulty::default().store(), balances());
        deposit(&store, "alice", 1).await;
        store.append(&stream(id), version, &[Changed(10)]).await.unwrap();
        // The second projector continues from the first one's checkpoint.
        for _ in 0..2 {
            let projector = Projector::start(&store, view.clone());
            assert!(projector.catch_up(PATIENCE).await.is_err(), "{id} {version}");
            assert!(matches!(projector.error(), Some(Error::Corrupt { .. })));
            assert_eq!(view.read(|balances| balances.values().sum::<i64>()), 1);
        }
    }
}
