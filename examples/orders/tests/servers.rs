//! The example on real servers: `cargo test -p quorate-example-orders -- --ignored servers::`

use std::process::Stdio;

use futures_util::TryStreamExt;
use quorate_messaging::nats::async_nats;
use quorate_test_support::nats::NatsCluster;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::{assert_audited, orders, outcome};

#[tokio::test]
#[ignore = "needs nats-server"]
async fn orders_survive_the_loss_of_one_of_three_servers() {
    let (mut cluster, data) = (NatsCluster::start(3).await, tempfile::tempdir().unwrap());
    let arguments = format!("--orders 450 --kills 8 --nats {}", cluster.urls());
    let mut child = orders(&arguments, data.path()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut lines, mut output) = (BufReader::new(child.stdout.take().unwrap()).lines(), String::new());
    while let Some(line) = lines.next_line().await.unwrap() {
        output += &format!("{line}\n");
        if line.contains("killed") && output.matches("killed").count() == 3 {
            cluster.kill_leader_of("orders").await;
        }
    }
    assert!(child.wait().await.unwrap().success(), "{output}");
    assert_audited(&output, 450, 8);
    print!("{output}");
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_temporary_run_leaves_no_streams() {
    let cluster = NatsCluster::start(1).await;
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-orders"));
    command.args(["--orders", "50", "--kills", "1", "--nats", &cluster.urls()]);
    assert_audited(&outcome(&mut command).await.unwrap(), 50, 1);
    let client = async_nats::connect(cluster.address(0)).await.unwrap();
    let streams = async_nats::jetstream::new(client).stream_names();
    assert_eq!(streams.try_collect::<Vec<_>>().await.unwrap(), ["probe"]);
}
