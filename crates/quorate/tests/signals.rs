//! A process that takes its config from the environment, and stops on a signal.

use std::process::Stdio;
use std::time::Duration;

use quorate::cluster::{Cluster, Config, Error, Handle};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::fixture::{SECRET, alone, soon};

#[tokio::test]
async fn a_signal_stops_a_node_even_if_that_never_becomes_safe() {
    if std::env::var_os("QUORATE_TEST_NODE").is_some() {
        let cluster = Cluster::start(Config::from_env().unwrap()).await.unwrap();
        cluster.kv("kv").await.unwrap();
        // The first poll installs the handlers.
        return tokio::join!(biased; cluster.run(), async { eprintln!("running") }).0.unwrap();
    }
    for (signal, stop_timeout) in [("-TERM", "0s"), ("-INT", "1day")] {
        let directory = tempfile::tempdir().unwrap();
        let address = alone(directory.path()).listen;
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["signals::a_signal_stops", "--nocapture"])
            .env("QUORATE_TEST_NODE", "")
            .env("QUORATE_ZONE", "");
        command.env("QUORATE_CLUSTER_NAME", "\"test\"\r").env("QUORATE_SECRET", format!("{SECRET}\n"));
        command.env("QUORATE_DIRECTORY", directory.path()).env("QUORATE_STOP_TIMEOUT", stop_timeout);
        command.env("QUORATE_LISTEN", &address).env("QUORATE_SEED_ADDRESS", &address);
        let mut node =
            command.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(node.stderr.take().unwrap()).lines();
        assert_eq!(soon(lines.next_line()).await.unwrap().as_deref(), Some("running"));
        let kill = format!("kill {signal} {}", node.id().unwrap());
        assert!(Command::new("sh").args(["-c", &kill]).status().await.unwrap().success());
        assert!(soon(node.wait()).await.unwrap().success(), "{signal}");
    }
}

/// Each program prints `running` once it listens for signals, and must then end after one SIGTERM.
async fn program(name: &str) {
    let directory = tempfile::tempdir().expect("a directory");
    let mut config = Config::local(directory.path());
    config.stop_delay = Duration::from_millis(50);
    config.size = if name == "waiting" { 3 } else { 1 };
    let cluster = Cluster::start(config).await.expect("it starts");
    let kv = cluster.kv("kv").await.expect("it starts");
    let application = async {
        let stopping = cluster.stopping();
        cluster.ready().await.expect("it is alone");
        eprintln!("running");
        stopping.await;
        assert!(cluster.health().is_err());
        kv.put("request", "in flight").await.expect("the node still serves");
    };
    match name {
        "draining" => cluster.run_until(application).await.expect("it stops"),
        "drained" => {
            application.await;
            cluster.run().await.expect("it stops");
        }
        _ => {
            let waiting = async {
                eprintln!("running");
                cluster.ready().await
            };
            assert!(matches!(cluster.run_until(waiting).await, Ok(Err(Error::Stopping))));
        }
    }
}

#[tokio::test]
async fn one_signal_drains_the_application_and_then_stops_the_node() {
    if let Ok(name) = std::env::var("TEST_PROGRAM") {
        return program(&name).await;
    }
    let run = async |name: &str| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["signals::one_signal_drains", "--nocapture"]).env("TEST_PROGRAM", name);
        let mut node =
            command.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(node.stderr.take().unwrap()).lines();
        assert_eq!(soon(lines.next_line()).await.unwrap().as_deref(), Some("running"), "{name}");
        let kill = format!("kill -TERM {}", node.id().unwrap());
        assert!(Command::new("sh").args(["-c", &kill]).status().await.unwrap().success());
        assert_eq!(soon(lines.next_line()).await.unwrap(), None, "{name}");
        assert!(soon(node.wait()).await.unwrap().success(), "{name}");
    };
    tokio::join!(run("draining"), run("drained"), run("waiting"));
}
