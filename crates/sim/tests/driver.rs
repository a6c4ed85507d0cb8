//! Async drivers on a paused clock: Raft's driver, and a service with a bug outside its sans-IO cores.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on stops where it stands")]

mod raft;
mod register;
mod reports;

use std::time::Duration;

use quorate_core::NodeId;
use quorate_sim::driver::{self, Boot, Plan, Program};
use quorate_sim::faults::{Clocks, Disks};
use quorate_sim::links::{Link, Partition, PartitionKind};
use quorate_sim::{Faults, Run, Seeds, Violation};

/// Counts its starts and sends nothing.
struct Quiet;

impl Program for Quiet {
    type Node = u64;

    async fn start(&self, boot: Boot) -> Result<u64, String> {
        if boot.life == 1 && boot.node == NodeId::new(3) {
            return Err("no disk".to_owned());
        }
        if boot.node == NodeId::new(2) {
            boot.spawn(async {
                tokio::time::sleep(Duration::from_secs(3)).await;
                panic!("node 2 has had enough");
            });
        }
        Ok(boot.life)
    }
}

fn fails(
    scenario: impl AsyncFn(driver::Cluster<Quiet>) -> Result<(), Violation> + Sync,
) -> quorate_sim::seeds::Failure {
    let plan = Plan { limit: Duration::from_secs(60), ..Plan::default() };
    let run = |run: &mut Run| driver::simulate(run, &plan, Quiet, &scenario);
    let failure = *Seeds::exactly(4..5, "cargo test").with_shrink_runs(0).run(run).unwrap_err();
    assert!(failure.replayed, "{failure}");
    failure
}

#[test]
fn an_endless_scenario_is_stopped() {
    let failure = fails(async |cluster| {
        cluster.crash(2);
        std::future::pending().await
    });
    assert_eq!(failure.violation.invariant, "the scenario ends", "{failure}");
}

#[test]
fn a_panic_in_a_task_is_found() {
    let failure = fails(async |cluster| {
        cluster.pass(Duration::from_secs(5)).await;
        Ok(())
    });
    let detail = failure.violation.detail;
    assert!(detail.starts_with(concat!("n2: node 2 has had enough, at ", file!())), "{detail}");
}

#[test]
fn a_task_ends_with_its_node() {
    let plan = Plan::default();
    let run = |run: &mut Run| {
        driver::simulate(run, &plan, Quiet, async |cluster| {
            cluster.crash(2);
            cluster.pass(Duration::from_secs(5)).await;
            assert_eq!(cluster.running().len(), 2);
            cluster.start(2).await?;
            assert_eq!(cluster.node(2), Some(1), "its second life");
            Ok(())
        })
    };
    Seeds::exactly(0..2, "cargo test").check(run);
}

#[test]
fn a_node_that_cannot_start_is_found() {
    let failure = fails(async |cluster| {
        cluster.crash(3);
        cluster.heal().await
    });
    assert_eq!(failure.violation.to_string(), "a node starts: n3: no disk");
}

#[test]
fn an_invariant_is_checked_while_the_scenario_waits() {
    let failure = fails(async |cluster| {
        cluster.invariant("all run", |nodes| {
            if nodes.len() == 3 { Ok(()) } else { Err(format!("{} run", nodes.len())) }
        });
        cluster.crash(1);
        cluster.pass(Duration::from_secs(2)).await;
        Ok(())
    });
    assert_eq!(failure.violation.to_string(), "all run: 2 run");
}

#[test]
fn a_liveness_check_has_a_deadline() {
    let failure = fails(async |cluster| {
        let cuts = Partition { kind: PartitionKind::Isolate, cuts: Default::default() };
        let number = cluster.cut(cuts);
        cluster.heal_fault(number);
        cluster.demand("the end of time", Duration::from_secs(1), std::future::pending()).await
    });
    assert_eq!(failure.violation.invariant, "the end of time", "{failure}");
}

#[test]
fn a_fault_that_the_driver_does_not_support_fails_the_run() {
    let corrupting = Link { corruption: 1, ..Link::quiet() };
    let skewed = Clocks { skew_max: Duration::from_secs(1), ..Clocks::default() };
    for (faults, ignored) in [
        (
            Faults { link: corrupting, ..Faults::none() },
            "the async driver does not support message corruption; use driver::promise()",
        ),
        (
            Faults { clocks: skewed, ..Faults::none() },
            "the async driver does not support clock faults; use driver::promise()",
        ),
        (
            Faults { disks: Disks { failures: 1, ..Disks::default() }, ..Faults::none() },
            "`failures` exceeds the disk faults in Program::disk_faults; declare it or disable it",
        ),
    ] {
        let failure = fails(async |cluster| {
            cluster.unleash(faults.clone());
            cluster.heal().await
        });
        assert_eq!(failure.violation.to_string(), format!("drawn faults are carried out: {ignored}"));
    }
}
