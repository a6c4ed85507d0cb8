//! The directory that each release's program wrote; see `tests/stored-data/run_examples.py`.

use std::sync::Arc;

use quorate_raft::storage::Storage;
use quorate_raft::{Config, Log, Node};
use quorate_test_support::releases;
use quorate_transport::MemoryNetwork;

use super::*;
use crate::cli::StoreKind;
use crate::directory::{Directory, Wanted};

#[tokio::test]
async fn a_released_directory_keeps_its_keys_and_deadlines() -> Result<(), Box<dyn std::error::Error>> {
    for data in releases::since("82db914") {
        let directory = Directory::open(Some(&data.path().join("cluster")), Wanted::default())?;
        assert_eq!(
            (directory.nodes(), directory.store(), directory.is_founded()),
            (1, StoreKind::Raft, true)
        );
        let mut log = Log::open(directory.node(1))?;
        log.recover()?;
        let snapshot = log.snapshot()?.ok_or("the snapshot is missing")?;
        assert!(
            snapshot.data.windows(8).any(|bytes| bytes == b"quokv\0\0\x02"),
            "the snapshot has version 2"
        );

        let transport = Arc::new(MemoryNetwork::new(directory.cluster()).join(1.into()));
        let node = Node::start(Config::new(1), log, Store::default(), transport).await?;
        node.wait(|status| status.leader.is_some()).await?;
        node.propose(Batch(vec![set("new", "five")])).await?;
        for (key, value, deadline) in [
            ("plain", Some("one!"), -1),
            ("expiring", Some("two"), 32_000_000_000),
            ("deleted", None, -2),
            ("late", Some("three"), 33_000_000_000),
            ("counter", Some("4"), 34_000_000_000),
            ("new", Some("five"), -1),
        ] {
            let expiry = Query::ExpireTime(text(key), Unit::Seconds);
            let found = node.read(move |store| (store.value(&text(key)), expiry.find(store, 0))).await?;
            assert_eq!(found, (value.map(text), Found::Integer(deadline)), "{key}");
        }
        node.shutdown().await;
    }
    Ok(())
}
