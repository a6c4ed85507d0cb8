//! The log lines of a service name that service.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]

use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::cluster::{Cluster, TestCluster};
use tracing::subscriber::NoSubscriber;

use crate::fixture::Counters;

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn each_line_of_a_sharded_service_names_it_once() {
    // With only one dispatcher, tracing disables a callsite that another test's thread reaches first.
    let _second_dispatcher = tracing::Dispatch::new(NoSubscriber::new());
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);

    let start = async |node: &Cluster| node.sharded::<Counters>("orders").await;
    let mut nodes = TestCluster::start(3, start).await.unwrap();
    nodes.crash(2).await;
    tokio::time::sleep(Duration::from_secs(20)).await;

    let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    for target in [" quorate_sharded::", " quorate_raft::"] {
        assert!(text.contains(target), "{text}");
        for line in text.lines().filter(|line| line.contains(target)) {
            assert_eq!(line.matches("service=\"orders\"").count(), 1, "{line}");
        }
    }
}
