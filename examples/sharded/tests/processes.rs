//! The store on real processes, sockets and disks.

use std::collections::BTreeMap;
use std::process::{Command, Output};
use std::time::Duration;

use bytes::Bytes;
use quorate_example_sharded::metadata::{Metadata, State};
use quorate_example_sharded::{BoxError, Client, ClientError, Processes, Workload};
use quorate_partition::Step;
use tokio::time::timeout;

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn nothing_is_lost_when_nodes_are_killed_in_the_middle_of_moves() -> Result<(), BoxError> {
    let (mut processes, client, _) = cluster().await?;
    let entries =
        Vec::from_iter((0..1000).map(|key| (format!("{key:04}").into(), Bytes::from(vec![b'x'; 100]))));
    client
        .put_all(BTreeMap::from_iter(entries.iter().cloned().map(|(key, value)| (key, Some(value)))), |_| {})
        .await?;
    client.wait(PATIENCE, |metadata, _| metadata.groups.len() >= 8).await?;
    let mut workload = Workload::new(client.clone(), entries);
    let moves = async {
        // The target of a move dies and returns.
        processes.start(4).await?;
        kill_during_a_move(&mut processes, &client, 4).await?;
        processes.start(4).await?;
        client.wait(PATIENCE, |metadata, _| metadata.replicas_on(4) >= 6).await?;
        // The source is not restarted. It is node 1, which has been the coordinator since it bootstrapped the cluster.
        client.drain(1).await?;
        kill_during_a_move(&mut processes, &client, 1).await?;
        client.wait(PATIENCE, |metadata, _| metadata.nodes[&1].state == State::Removed).await
    };
    workload.during(moves).await?;
    assert!(workload.verify().await?.len() > 1000, "writes went on");
    Ok(())
}

/// Kills `node` while the catalog lists a step of a move from or to it.
async fn kill_during_a_move(processes: &mut Processes, client: &Client, node: u64) -> Result<(), BoxError> {
    let is_moving = |metadata: Metadata| {
        let catalog = metadata.catalog().unwrap();
        catalog.steps().any(|(index, step)| {
            let operation = &catalog.plan().operations()[index];
            matches!(step, Step::AddReplica { .. })
                && [operation.source(), operation.target()].contains(&Some(node.into()))
        })
    };
    timeout(PATIENCE, async { while !client.metadata().await.is_ok_and(is_moving) {} }).await?;
    processes.kill(node).await
}

#[tokio::test]
async fn the_commands_serve_requests_and_refuse_mistakes() -> Result<(), BoxError> {
    let (mut processes, client, address) = cluster().await?;
    let send = |request: &[&str]| run(&[&["client", &address], request].concat());
    let file = processes.data(0);
    std::fs::write(&file, "\u{feff}pear\tgreen\r\n\nfig\n\tempty key\napple\tred\tround\npear\tyellow")?;
    assert_eq!(printed(send(&["load", file.to_str().unwrap()])), "");
    assert_eq!(printed(send(&["scan"])), "\tempty key\napple\tred\tround\nfig\t\npear\tyellow\n");
    assert_eq!(printed(send(&["scan", "b", "pear"])), "fig\t\n");
    assert_eq!(printed(send(&["scan", "z", "a"])), "");
    printed(send(&["put", "größe", "a b"]));
    assert_eq!(printed(send(&["get", "größe"])), "a b\n");
    printed(send(&["delete", "größe"]));
    assert_refused(send(&["get", "größe"]), "does not exist");
    assert!(printed(send(&["status"])).contains("replicas: 1 on node 1, 1 on node 2, 1 on node 3"));

    assert_refused(send(&["drain", "9"]), "node 9 is not in the cluster");
    assert_refused(send(&["drain", "1"]), "fewer than 3 nodes");
    assert_refused(send(&["--cluster", "2", "status"]), "cluster");
    assert!(matches!(
        client.put("key", Some(vec![0; 1 << 16].into())).await,
        Err(ClientError::TooLarge(65_539))
    ));
    std::fs::write(&file, format!("a\tb\nc\t{}", "x".repeat(1 << 16)))?;
    assert_refused(send(&["load", file.to_str().unwrap()]), ":2: 65537 bytes");

    processes.kill(3).await?;
    let start = |id, data| {
        run(&[
            "node",
            "--id",
            id,
            "--listen",
            "127.0.0.1:0",
            "--data",
            processes.data(data).to_str().unwrap(),
        ])
    };
    assert_refused(start("4", 3), "node 4 was given the storage of node 3");
    assert_refused(start("3", 5), "the data directory is empty");
    Ok(())
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn the_demonstration_splits_moves_scans_and_merges() {
    let output = printed(run(&["--keys", "600", "--range-bytes", "32768"]));
    for line in [
        "plan: split",
        "to node 4",
        "node 2 removed",
        "p99 during",
        "keys in order",
        "plan: merge",
        "verified",
    ] {
        assert!(output.contains(line), "no {line:?} in:\n{output}");
    }
}

/// Three nodes, a client, and the address of node 1.
async fn cluster() -> Result<(Processes, Client, String), BoxError> {
    let mut processes = Processes::new(PROGRAM, &["--range-bytes", "16384", "--log", "error"])?;
    let address = processes.start(1).await?;
    processes.start(2).await?;
    processes.start(3).await?;
    let client = processes.client().await?;
    Ok((processes, client, address))
}

fn run(arguments: &[&str]) -> Output {
    Command::new(PROGRAM).args(arguments).output().unwrap()
}

fn printed(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn assert_refused(output: Output, reason: &str) {
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
        "{output:?}"
    );
}

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate-sharded");
const PATIENCE: Duration = Duration::from_secs(60);
