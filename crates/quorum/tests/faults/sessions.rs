//! Sessions whose versions were purged or lost.

use quorate_quorum::error::Error;
use quorate_quorum::keyspace::Context;
use quorate_storage::{Key, Write};
use quorate_test_support::warnings::Warnings;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_session_writes_and_reads_a_key_again_after_its_tombstone_is_purged() {
    for level in [Level::QUORUM, Level::ONE] {
        let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
        let stores = network.bootstrap(&disks, &view(3)).await;
        let (writer, reader) = (stores[0].session(), stores[0].session());
        let carts = |at: usize, session| stores[at].causal(CARTS).unwrap().at(level).in_session(session);
        let context = carts(0, &writer).put("cart", "old", &Context::default()).await.unwrap();
        carts(0, &writer).delete("cart", &context).await.unwrap();
        tokio::time::sleep(GRACE - Duration::from_secs(5)).await;
        assert!(carts(2, &reader).get("cart").await.unwrap().values.is_empty());
        settle().await;
        assert!(disks[0].scan(CARTS, &[], 1).unwrap().records.is_empty(), "the tombstone is purged");
        if level == Level::ONE {
            // No quorum is known to have held the deletion, so the session cannot tell its purge from a loss.
            let first = carts(1, &writer).put("cart", "new", &Context::default()).await;
            assert_eq!(first, Err(Error::SessionExpired.into()));
        }
        carts(1, &writer).put("cart", "new", &Context::default()).await.unwrap();
        reader.follow(&writer.token());
        if level == Level::ONE {
            assert_eq!(carts(0, &reader).get("cart").await.unwrap_err(), Error::SessionExpired.into());
        }
        for (at, session) in [(0, &reader), (1, &writer), (2, &writer)] {
            assert_eq!(carts(at, session).get("cart").await.unwrap().values, ["new"], "{level:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_says_once_that_its_write_was_lost_before_it_reads_an_older_value() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    let session = stores[0].session();
    let names = |at: usize| names(&stores[at]).at(Level::ONE).in_session(&session);
    names(0).at(Level::ALL).put("replaced", "old").await.unwrap();
    network.links.isolate(NodeId::new(1));
    for key in ["replaced", "created"] {
        names(0).put(key, "new").await.unwrap();
    }
    stores[0].shutdown().await;
    network.links.heal_all();
    tokio::time::sleep(2 * GRACE).await;
    assert_eq!(names(1).get("replaced").await, Err(Error::Behind.into()), "the only holder is down");
    let wiped = network.start(&disk(11), config(1, &view(3))).await;
    wiped.filled().await.unwrap();
    for (key, older) in [("replaced", Some("old".into())), ("created", None)] {
        assert_eq!(names(1).get(key).await, Err(Error::SessionExpired.into()));
        assert_eq!(names(1).get(key).await, Ok(older));
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_says_when_it_has_more_unreplicated_writes_than_it_can_track() {
    let warnings = Warnings::capture();
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    let (default, strict, quorum) =
        (stores[0].session(), stores[0].session().strict(), stores[1].session().strict());
    let weak = |session| names(&stores[0]).at(Level::ONE).in_session(session);
    network.links.isolate(NodeId::new(1));
    for key in 0..17 {
        assert!(!default.token().has_overflowed());
        for session in [&default, &strict] {
            weak(session).put(format!("key {key}"), "value").await.unwrap();
        }
    }
    assert!(default.token().has_overflowed());
    assert_eq!(weak(&strict).put("refused", "value").await, Err(Error::SessionExpired.into()));
    assert_eq!(names(&stores[0]).at(Level::ONE).get("refused").await, Ok(None), "it had no effect");
    weak(&strict).put("retried", "value").await.expect("an overflow is reported once");
    assert!(!warnings.contains("no quorum holds"));
    weak(&default).put("accepted", "value").await.unwrap();
    assert!(warnings.contains("no quorum holds"));

    for key in 0..40 {
        names(&stores[1])
            .in_session(&quorum)
            .put(format!("safe {key}"), "value")
            .await
            .expect("a quorum holds it");
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_says_that_the_only_copy_of_its_write_was_corrupt() {
    let (network, mut disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    let session = stores[0].session();
    let names = names(&stores[0]).at(Level::ONE).in_session(&session);
    network.links.isolate(NodeId::new(1));
    names.put("key", "value").await.unwrap();
    disks[0].write(&[Write::Record { key: Key::new(NAMES, "key"), record: Some("garbage".into()) }]).unwrap();
    // The hints expire.
    tokio::time::sleep(GRACE / 2).await;
    network.links.heal_all();
    settle().await;
    let _starts_the_repair = stores[0].last_writer(NAMES).unwrap().at(Level::ALL).get("key").await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(names.get("key").await, Err(Error::SessionExpired.into()));
    assert_eq!(names.get("key").await, Ok(None));
}
