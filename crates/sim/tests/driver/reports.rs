//! What the async driver notices: panics that are caught, lost messages, and runs that differ.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_sim::driver::{self, Boot, Cluster, Plan, Program};
use quorate_sim::links::{Partition, PartitionKind};
use quorate_sim::seeds::Failure;
use quorate_sim::{Seeds, Violation};
use quorate_transport::{Incoming, Message, ProtocolId, Transport};

struct Transports;

impl Program for Transports {
    type Node = Arc<dyn Transport>;

    async fn start(&self, boot: Boot) -> Result<Self::Node, String> {
        Ok(boot.transport)
    }

    fn describe(&self, message: &Incoming) -> String {
        String::from_utf8_lossy(&message.body).into_owned()
    }
}

fn failure(scenario: impl AsyncFn(Cluster<Transports>) -> Result<(), Violation> + Sync) -> Failure {
    let seeds = Seeds::exactly(0..1, "cargo test").with_shrink_runs(0);
    *seeds.run(|run| driver::simulate(run, &Plan::default(), Transports, &scenario)).unwrap_err()
}

#[test]
fn a_panic_in_any_task_fails_the_run() {
    let failure = failure(async |cluster| {
        tokio::spawn(async { panic!("in a plain task") });
        cluster.pass(Duration::from_millis(1)).await;
        Ok(())
    });
    assert_eq!(failure.violation.invariant, "nothing panics");
    assert!(failure.violation.detail.starts_with("in a plain task, at "), "{failure}");
    assert!(failure.violation.detail.contains("reports.rs:"), "{failure}");
}

#[test]
fn lost_messages_and_calls_are_shown() {
    let failure = failure(async |cluster| {
        let [one, two, three] = [1, 2, 3].map(NodeId::new);
        let (sender, message) = (cluster.node(one).unwrap(), |text| Message::new(ProtocolId::USER, text));
        cluster.cut(Partition { kind: PartitionKind::OneWay, cuts: [(one, two)].into() });
        sender.try_send(two, message("into the cut")).unwrap();
        sender.call(two, message("unanswered").within(Duration::from_secs(1))).await.unwrap_err();
        sender.try_send(three, message("in flight")).unwrap();
        cluster.crash(three);
        Err(Violation::new("the end", ""))
    });
    let report = failure.to_string();
    for line in ["n2  dropped   into the cut", "n2  dropped   call unanswered", "n3  unheard   in flight"] {
        assert!(report.contains(line), "{report}");
    }
}

#[test]
fn a_run_that_does_not_replay_shows_its_first_difference() {
    let runs = AtomicU64::new(0);
    let failure = failure(async |cluster| {
        let run = runs.fetch_add(1, Ordering::Relaxed);
        cluster.trace().line(|| format!("run {run}"));
        Err(Violation::new("the end", ""))
    });
    let report = failure.to_string();
    let difference =
        Vec::from_iter(report.lines().skip_while(|line| !line.contains("first difference")).skip(1));
    assert!(
        !failure.replayed && difference[0].ends_with("run 1") && difference[1].ends_with("run 2"),
        "{report}"
    );
}
