//! A process that takes its config from the environment, and stops on a signal.

use std::process::Stdio;

use quorate::cluster::{Cluster, Config};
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
