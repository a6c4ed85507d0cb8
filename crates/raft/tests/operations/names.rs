//! The stored cluster name.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::sync::Arc;

use quorate_raft::error::Misconfiguration;
use quorate_raft::recovery::{RecoveryError, clone_as, force_recover};
use quorate_raft::{Config, Memory, Node, StartError};
use quorate_transport::{ClusterId, MemoryNetwork};

use super::fleet::{Fleet, Journal, pass, three};

fn named(name: &str) -> ClusterId {
    ClusterId::from_name(name).unwrap()
}

/// Runs node 1 alone, and returns the number of writes if it can read them.
async fn run(disk: &Memory, cluster: ClusterId) -> Result<Option<usize>, StartError> {
    let transport = Arc::new(MemoryNetwork::new(cluster).join(1.into()));
    let node = Node::start(Config::new(1), disk.clone(), Journal::default(), transport).await?;
    pass(5).await;
    let writes = node.read(|journal| journal.0.len()).await.ok();
    node.shutdown().await;
    Ok(writes)
}

async fn is_refused(disk: &Memory, cluster: ClusterId) -> bool {
    matches!(run(disk, cluster).await, Err(StartError::Misconfigured(Misconfiguration::WrongCluster { .. })))
}

#[tokio::test(start_paused = true)]
async fn the_first_name_with_a_leader_stays_until_a_clone() {
    let disk = Fleet::formed(1, three).await.wipe(1);
    assert_eq!(run(&disk, named("mistyped")).await.unwrap(), None);
    force_recover(disk.clone(), 1).unwrap();
    for cluster in [2.into(), 3.into(), named("production"), named("production")] {
        assert_eq!(run(&disk, cluster).await.unwrap(), Some(1));
    }
    force_recover(disk.clone(), 1).unwrap();
    assert!(is_refused(&disk, named("staging")).await && is_refused(&disk, 1.into()).await);
    for name in [named("production"), 1.into()] {
        assert!(matches!(clone_as(disk.clone(), 1, name), Err(RecoveryError::Name(_))));
    }
    clone_as(disk.clone(), 1, named("staging")).unwrap();
    assert!(is_refused(&disk, named("production")).await);
    assert_eq!(run(&disk, named("staging")).await.unwrap(), Some(1));
}
