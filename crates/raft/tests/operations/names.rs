//! The stored cluster name.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::sync::Arc;

use quorate_net::Endpoint;
use quorate_raft::error::{Misconfiguration, StartError};
use quorate_raft::recovery::{RecoveryError, clone_as, force_recover};
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node};
use quorate_transport::{ClusterId, MemoryNetwork};

use super::fleet::{Fleet, Journal, pass, three};
use crate::driver::cluster::config_alone;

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

#[tokio::test]
async fn a_named_node_can_go_back_to_adopting_that_name_only() {
    let (disk, name) = (Memory::new(1), named("production"));
    let adopting = |name| Endpoint::builder(1.into(), 1.into()).adopting(name);
    let steps =
        [adopting(name), Endpoint::builder(name, 1.into()), adopting(name), adopting(named("staging"))];
    for (step, builder) in steps.into_iter().enumerate() {
        let (config, endpoint) = (config_alone(1), builder.bind("127.0.0.1:0").await.unwrap());
        match Node::start(config, disk.clone(), Journal::default(), Arc::new(endpoint)).await {
            Ok(node) if step < 3 => {
                node.read(|_| ()).await.unwrap();
                node.shutdown().await;
            }
            Err(StartError::Misconfigured(Misconfiguration::WrongCluster { .. })) if step == 3 => {}
            result => panic!("step {step}: {result:?}"),
        }
    }
}
