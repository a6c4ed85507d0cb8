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

#[test]
fn a_directory_in_raft_format_1_is_converted_when_it_is_opened() -> Result<(), Box<dyn std::error::Error>> {
    let data = releases::since("590fed3").next().ok_or("no release")?;
    let path = data.path().join("cluster");
    std::fs::create_dir(&path)?;
    let metadata = "version=1\ncluster=1\nnodes=3\nfounded=yes\nstore=raft\nlevel=quorum\n";
    std::fs::write(path.join(crate::directory::FILE), metadata)?;
    for id in 1..=3 {
        std::fs::rename(data.path().join(format!("raft-{id}")), path.join(format!("node-{id}")))?;
    }
    for _ in 0..2 {
        let directory = Directory::open(Some(&path), Wanted::default())?;
        for id in 1..=3 {
            let replica =
                quorate_raft::recovery::offline::Replica::read(Log::open(directory.node(id))?, true)?;
            assert!(!replica.is_format_1 && replica.last.index > 100);
        }
    }
    Ok(())
}
