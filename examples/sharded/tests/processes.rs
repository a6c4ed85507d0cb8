//! The store on real processes, sockets and disks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_example_sharded::{BoxError, Client, Processes, Workload};
use quorate_sharded::partition::Step;
use quorate_sharded::{Error, NodeId, NodeState, RangeStatus, Status};
use tokio::time::timeout;

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn nothing_is_lost_when_nodes_are_killed_in_the_middle_of_moves() -> Result<(), BoxError> {
    let (mut processes, client, _) = cluster(3, "300").await?;
    let mut workload = Workload::new(client.clone(), fill(&client).await?);
    let moves = async {
        // The target of a move dies and returns.
        processes.start(4).await?;
        kill_during_a_move(&mut processes, &client, 4).await?;
        processes.start(4).await?;
        client.wait(PATIENCE, |status| status.nodes[3].replicas >= 6).await?;
        // The source is not restarted. It is node 1, which has been the coordinator since it bootstrapped the
        // cluster.
        let drain = async { Ok(client.0.drain(1).await?) };
        timeout(PATIENCE, async { tokio::try_join!(drain, kill_during_a_move(&mut processes, &client, 1)) })
            .await?
    };
    workload.during(moves).await?;
    assert!(workload.verify().await?.len() > 1000, "writes went on");
    Ok(())
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn after_two_of_five_nodes_die_the_surviving_ranges_are_repaired_and_the_others_named()
-> Result<(), BoxError> {
    let (mut processes, client, _) = cluster(5, "3").await?;
    let entries = fill(&client).await?;
    // The cluster is also idle between two plans, and a move on a range that loses its majority cannot end.
    let is_balanced = |status: &Status| {
        let replicas = 3 * status.ranges.len();
        status.nodes.iter().all(|node| (replicas / 5..=replicas.div_ceil(5)).contains(&node.replicas))
    };
    let before = client.wait(PATIENCE, |status| status.nodes.len() == 5 && is_balanced(status)).await?;
    let held = |nodes: &[NodeId], pair: &[NodeId]| pair.iter().filter(|node| nodes.contains(node)).count();
    // Two nodes of one range, of which some other range has only one.
    let pairs = before.ranges.iter().flat_map(|range| range.partition.replicas().windows(2));
    let mut pairs =
        pairs.filter(|pair| before.ranges.iter().any(|it| held(it.partition.replicas(), pair) == 1));
    let victims = pairs.next().unwrap();
    for node in victims {
        processes.kill(node.get()).await?;
    }

    let (lost, kept): (Vec<_>, Vec<_>) =
        before.ranges.iter().partition(|it| held(it.partition.replicas(), victims) == 2);
    let is_repaired = |status: &Status| {
        let damaged = status.ranges.iter().filter(|range| held(range.partition.replicas(), victims) > 0);
        damaged.map(|range| range.partition.id()).eq(lost.iter().map(|range| range.partition.id()))
    };
    let after = client.wait(PATIENCE, is_repaired).await?;
    assert!(after.ranges.iter().all(|range| range.partition.replicas().len() == 3));
    for (key, value) in entries.iter().filter(|(key, _)| kept.iter().any(|it| it.partition.contains(key))) {
        assert_eq!(client.get(key.clone()).await?.as_ref(), Some(value));
    }
    let address = &after.nodes.iter().find(|node| node.state == NodeState::Up).unwrap().address;
    let picture = printed(run(&["client", address, "status"]));
    let named =
        picture.lines().filter_map(|line| line.strip_prefix("no majority, so restart one of its nodes: "));
    assert!(
        named
            .map(|line| line.split(' ').next().unwrap())
            .eq(lost.iter().map(|it| it.partition.id().to_string())),
        "{picture}"
    );
    assert!(victims.iter().all(|node| picture.contains(&format!("on node {node} (dead)"))), "{picture}");
    assert_refused(run(&["client", address, "drain", &victims[0].to_string()]), "has no majority");

    // One of them returns after all.
    processes.start(victims[1].get()).await?;
    timeout(PATIENCE, async { while client.0.drain(victims[0]).await.is_err() {} }).await?;
    assert_eq!(client.scan(Bytes::new(), None).await?, entries);
    Ok(())
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn five_nodes_under_load_are_backed_up_destroyed_and_restored_onto_three() -> Result<(), BoxError> {
    let (processes, client, _) = cluster(5, "300").await?;
    let (directory, acknowledged) = (tempfile::tempdir()?, RefCell::new(Vec::new()));
    let path = directory.path().join("backup");
    // The keys are spread, so ranges keep splitting and moving.
    let load = try_join_all((0..4u64).map(async |writer| {
        for number in (writer..).step_by(4) {
            let (key, value) = (format!("{:04}/{number}", number * 7919 % 10_000), format!("{number:0200}"));
            client.put(key.clone(), Some(value.clone().into())).await?;
            acknowledged.borrow_mut().push((Bytes::from(key), Bytes::from(value)));
        }
        Ok::<_, Error>(())
    }));
    let back_up = async {
        while !client
            .0
            .status()
            .await
            .is_ok_and(|status| status.ranges.len() >= 8 && !status.steps.is_empty())
        {}
        let before = acknowledged.borrow().clone();
        client.0.backup_to(&path).await.map(|()| before)
    };
    let before = tokio::select! {
        before = timeout(PATIENCE, back_up) => before??,
        result = load => panic!("the load ended: {result:?}"),
    };
    drop(processes);

    let (_processes, client, _) = cluster(3, "300").await?;
    timeout(PATIENCE, client.0.restore_from(&path)).await??;
    let restored = BTreeMap::from_iter(client.scan(Bytes::new(), None).await?);
    assert!(before.len() > 400 && before.iter().all(|(key, value)| restored.get(key) == Some(value)));
    assert_eq!(client.0.status().await?.nodes.len(), 3);
    client.put("after", Some("the restore".into())).await?;
    Ok(())
}

/// Writes enough for eight ranges.
async fn fill(client: &Client) -> Result<Vec<(Bytes, Bytes)>, BoxError> {
    let entries =
        Vec::from_iter((0..1000).map(|key| (format!("{key:04}").into(), Bytes::from(vec![b'x'; 100]))));
    client
        .put_all(BTreeMap::from_iter(entries.iter().cloned().map(|(key, value)| (key, Some(value)))), |_| {})
        .await?;
    let is_split = |range: &RangeStatus| {
        104 * entries.iter().filter(|(key, _)| range.partition.contains(key)).count() <= 16384
    };
    client.wait(PATIENCE, |status| status.ranges.iter().all(is_split)).await?;
    Ok(entries)
}

/// Kills `node` while the status lists a step of a move from or to it.
async fn kill_during_a_move(processes: &mut Processes, client: &Client, node: u64) -> Result<(), BoxError> {
    let is_moving = |Status { plan, steps, .. }| {
        let operations = plan.iter().flat_map(|plan| plan.operations());
        let mut own = operations.filter(|it| [it.source(), it.target()].contains(&Some(node.into())));
        own.any(|it| steps.iter().any(|step| matches!(step, Step::AddReplica { partition, .. } if partition.id() == it.partitions()[0])))
    };
    timeout(PATIENCE, async { while !client.0.status().await.is_ok_and(is_moving) {} }).await?;
    processes.kill(node).await
}

#[tokio::test]
async fn the_commands_serve_requests_and_refuse_mistakes() -> Result<(), BoxError> {
    let (mut processes, client, address) = cluster(3, "300").await?;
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
        Err(Error::Rejected(cause)) if cause.contains("65539 bytes")
    ));
    std::fs::write(&file, format!("a\tb\nc\t{}", "x".repeat(1 << 16)))?;
    assert_refused(send(&["load", file.to_str().unwrap()]), ":2: 65537 bytes");
    let utf16 = |unit: fn(u16) -> [u8; 2], text: &str| Vec::from_iter(text.encode_utf16().flat_map(unit));
    let texts = [
        utf16(u16::to_le_bytes, "\u{feff}z1\tü\r\n"),
        utf16(u16::to_be_bytes, "z2\t2\n"),
        b"z3\t3\rz4\t4\r".into(),
    ];
    for text in texts {
        std::fs::write(&file, text)?;
        printed(send(&["load", file.to_str().unwrap()]));
    }
    assert_eq!(printed(send(&["scan", "z"])), "z1\tü\nz2\t2\nz3\t3\nz4\t4\n");
    std::fs::write(&file, "key,value\na,b\n")?;
    assert_refused(send(&["load", file.to_str().unwrap()]), "commas but no tab");
    std::fs::write(&file, "\"a\"\t\"b\"\n")?;
    assert_refused(send(&["load", file.to_str().unwrap()]), "in quotes");

    let data = processes.data(7);
    let join = ["node", "--id", "7", "--listen", "127.0.0.1:0", "--data", data.to_str().unwrap(), "--join"];
    assert_refused(run(&[&join[..], &[&address, "--cluster", "2"]].concat()), "check --join, --cluster");
    let dead = client.0.status().await?.nodes[2].address.clone();
    processes.kill(3).await?;
    let mut waiting =
        Command::new(PROGRAM).args(join).arg(dead).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let said = BufReader::new(waiting.stderr.take().unwrap())
        .lines()
        .take(5)
        .any(|it| it.unwrap().contains("waiting for the node of --join"));
    waiting.kill().and_then(|()| waiting.wait())?;
    assert!(said);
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

/// The nodes, a client, and the address of node 1.
async fn cluster(nodes: u64, dead_after: &str) -> Result<(Processes, Client, String), BoxError> {
    let mut processes = Processes::new(
        PROGRAM,
        &["--range-bytes", "16384", "--log", "error", "--dead-after-seconds", dead_after],
    )?;
    let address = processes.start(1).await?;
    for node in 2..=nodes {
        processes.start(node).await?;
    }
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
