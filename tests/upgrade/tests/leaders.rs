//! Single-leader and multi-leader replication.

use std::sync::Arc;

use crate::group::{End, Group, STEPS};
use crate::load::Calls;
use crate::process::Process;
use crate::protocol::{COUNT_MAX, Network, Request, Role};

#[tokio::test]
#[ignore = "needs the release's program"]
async fn a_rolling_upgrade_of_a_single_leader_group_loses_nothing() {
    upgrade_single_leader(Network::Tcp).await;
}

#[tokio::test]
#[ignore = "needs the release's program"]
async fn a_rolling_upgrade_of_a_single_leader_group_on_a_channel_loses_nothing() {
    upgrade_single_leader(Network::Channel).await;
}

async fn upgrade_single_leader(network: Network) {
    let mut group = Group::start(Role::SingleLeader, network).await;
    group.load.write_only_through(&group.nodes[0]);
    group.load.progress().await;
    for step in STEPS {
        let [successor, _] = group.others(step);
        let node = &group.nodes[step.node];
        if step.end == End::Stop {
            promote(&group, &successor).await;
            node.insist::<()>(Request::SafeToStop).await;
            group.end(step).await;
        } else {
            promote(&group, node).await;
            group.load.progress().await;
            group.end(step).await;
            promote(&group, &successor).await;
        }
        group.load.progress().await;

        group.restart(step).await;
        group.until_healthy().await;
        group.load.progress().await;
        promote(&group, &group.nodes[step.node]).await;
        group.load.progress().await;
        let _paused = group.load.pause().await;
        group.load.audit_everywhere().await;
    }
    group.finish().await;
}

async fn promote(group: &Group, node: &Arc<Process>) {
    node.insist::<()>(Request::Promote).await;
    group.load.write_only_through(node);
}

#[tokio::test]
#[ignore = "needs the release's program"]
async fn a_rolling_upgrade_of_multi_leader_sites_loses_nothing() {
    let mut group = Group::start(Role::MultiLeader, Network::Tcp).await;
    let key = group.load.completed_key("multi-leader").await;
    for step in STEPS {
        // A lost disk takes the writes with it that no other site has yet.
        let paused = group.load.pause().await;
        group.load.audit_everywhere().await;
        group.end(step).await;
        drop(paused);
        // Without the middle site, the others cannot read each other's writes.
        group.load.progress_of(Calls::Writes).await;

        // The site must fetch this record from a neighbour.
        group.settings[step.node].damaged_key = (step.end == End::Stop).then(|| format!("{key}/{COUNT_MAX}"));
        group.restart(step).await;
        group.load.progress().await;
        group.until_healthy().await;
    }
    let paused = group.load.pause().await;
    group.load.audit_everywhere().await;
    drop(paused);
    group.finish().await;
}
