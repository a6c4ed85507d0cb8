//! Health and errors name the true cause, and give only a remedy that fits it.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]

use std::time::Duration;

use quorate::cluster::{Cluster, Handle, TestCluster};
use quorate::core::Schema;
use quorate::raft::client::Queryable;
use quorate::raft::{ApplyContext, Node, SerdeStateMachine};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::fixture::{Counter, Deployment};

type Counters = TestCluster<Node<Counter>>;

async fn counters() -> Counters {
    TestCluster::start(3, async |node: &Cluster| node.raft("counter", Counter::<true>::default()).await)
        .await
        .unwrap()
}

fn reason(nodes: &Counters, number: usize) -> String {
    nodes.node(number).health().unwrap_err().to_string()
}

#[tokio::test(start_paused = true)]
async fn a_survivor_names_the_silent_voters_and_advises_a_recovery_only_beside_empty_nodes() {
    let mut nodes = counters().await;
    let lost = [1, 2].map(|number| nodes.node(number).node_id());
    nodes.crash(1).await;
    nodes.crash(2).await;
    sleep(SETTLING).await;
    let alone = reason(&nodes, 0);
    assert!(lost.iter().all(|node| alone.contains(&format!("node {node} at "))), "{alone}");
    assert!(
        alone.contains("majority of the 3 voters") && !alone.contains("secret") && !alone.contains("recover"),
        "{alone}"
    );

    nodes.replace_disk(1).await.unwrap();
    nodes.replace_disk(2).await.unwrap();
    for _ in 0..3 {
        sleep(SETTLING).await;
        for number in 0..3 {
            let reason = reason(&nodes, number);
            assert!(reason.contains("`quorate-admin recover`") && !reason.contains("secret"), "{reason}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_disks_under_the_old_ids_lead_to_the_recovery_too() {
    let mut nodes = counters().await;
    nodes.crash(1).await;
    nodes.crash(2).await;
    nodes.replace_disk_keeping_id(1).await.unwrap();
    nodes.replace_disk_keeping_id(2).await.unwrap();
    sleep(SETTLING).await;
    assert!(reason(&nodes, 0).contains("have lost their storage"), "{}", reason(&nodes, 0));
    for number in 0..3 {
        assert!(reason(&nodes, number).contains("`quorate-admin recover`"), "{}", reason(&nodes, number));
    }
}

/// Panics at each command, unless it is the node that survives.
#[derive(Default, Serialize, Deserialize)]
struct Fragile {
    #[serde(skip)]
    survives: bool,
}

impl SerdeStateMachine for Fragile {
    type Command = ();
    type Response = ();
    const SCHEMA: Schema = Schema::strict();

    fn apply(&mut self, (): (), _: &ApplyContext) {
        assert!(self.survives, "private data");
    }
}

impl Queryable for Fragile {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

#[tokio::test(start_paused = true)]
async fn a_survivor_reports_that_its_peers_have_stopped_at_a_panic() {
    let deployment = Deployment::new();
    let mut nodes = Vec::new();
    let mut services = Vec::new();
    for number in 0..3 {
        nodes.push(deployment.start(deployment.config(number)).await);
        services.push(nodes[number].raft("fragile", Fragile { survives: number == 0 }).await.unwrap());
    }
    sleep(SETTLING).await;
    services[0].transfer_leadership(nodes[0].node_id()).await.unwrap();
    services[0].propose(()).await.unwrap();
    sleep(SETTLING).await;
    let reason = nodes[0].health().unwrap_err().to_string();
    assert_eq!(reason.matches("has stopped, because its state machine failed").count(), 2, "{reason}");
    assert!(!reason.contains("secret") && !reason.contains("private data"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn no_ordinary_start_advises_adding() {
    let deployment = Deployment::new();
    for _first_and_second_start in 0..2 {
        let mut nodes = Vec::new();
        for number in 0..3 {
            nodes.push(deployment.start(deployment.config(number)).await);
        }
        for service in ["a", "b"] {
            for node in &nodes {
                node.raft(service, Counter::<true>::default()).await.unwrap();
            }
            while let Err(reason) = nodes[0].health() {
                assert!(!reason.to_string().contains("adding"), "{reason}");
                sleep(Duration::from_millis(20)).await;
            }
        }
        for node in nodes {
            node.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_with_a_misspelt_service_gets_that_name_and_the_right_one() {
    let nodes = counters().await;
    let error = nodes.client().raft::<Counter>("conter").unwrap().propose(1).await.unwrap_err();
    let text = error.to_string();
    assert!(error.is_unknown_group() && text.contains("`conter`") && text.contains("`counter`"), "{text}");
    assert!(!text.contains("Node::serve"), "{text}");
}

const SETTLING: Duration = Duration::from_secs(10);
