//! Reads the cluster's status on each node, as an operator does. Its verdict must name the cause of each
//! event.

mod model;
mod timers;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::cluster::Cluster;
use quorate_life_cycle::{Release, Result};
use serde_json::Value;
use tokio::time::{Instant, sleep};

pub(crate) use self::timers::{let_timers_run_out, wait_and_compare};
use crate::observer::{Cause, Causes};

/// The causes that the status must give during an event. A problem must be the verdict. A warning can follow
/// another finding.
fn causes_of(event: &str, release: Release) -> &'static [&'static str] {
    match event {
        "added_store" => &["awaits_init", "check_failing"],
        // After an upgrade, these only restart nodes.
        "canary" | "upgrade" if release != Release::Old => &["node_unreachable"],
        "canary" | "upgrade" => &["versions_differ"],
        "crash" | "rolling_restart" => &["node_unreachable"],
        "fast_clock" => &["wrong_clock"],
        "full_stop" => &["no_majority"],
        "full_store" => &["store_nearly_full"],
        // The two sides of the partition see different things.
        "isolation" => &["no_majority", "node_unreachable"],
        // The event reads the status of the empty nodes itself.
        "missing_volumes" => &[],
        "new_disk" => &["catching_up", "node_replaced"],
        "new_disk_same_id" | "slow_snapshot" => &["catching_up"],
        "resize" => &["size_differs", "catching_up"],
        "restore" => &["restoring"],
        "slow_network" => &["slow_network"],
        "stalled_disk" => &["disk_stalled"],
        _ => panic!("list the causes of the event `{event}` in status.rs"),
    }
}

/// What the status has yet to say about the current event.
#[derive(Clone, Default)]
pub(crate) struct Expectation(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    expected: &'static [&'static str],
    missing: BTreeSet<&'static str>,
    verdicts: BTreeSet<String>,
    false_claim: Option<String>,
}

impl Expectation {
    pub(crate) fn begin(&self, event: &str, release: Release) {
        let expected = causes_of(event, release);
        *self.0.lock().unwrap() =
            State { expected, missing: expected.iter().copied().collect(), ..State::default() };
    }

    /// Checks the verdicts since `begin`, and that the status now calls the cluster healthy.
    pub(crate) async fn end(&self, node: &Cluster) -> Result {
        let State { missing, verdicts, false_claim, .. } = std::mem::take(&mut *self.0.lock().unwrap());
        if let Some(claim) = false_claim {
            return Err(format!("the status has named a cause that the event did not give: {claim}").into());
        }
        if !missing.is_empty() {
            return Err(format!("no verdict has named {missing:?}; the verdicts were {verdicts:#?}").into());
        }
        let start = Instant::now();
        loop {
            let status: Value = serde_json::from_str(&node.status_json().await?)?;
            if status["state"] == "healthy" {
                return Ok(());
            }
            if start.elapsed() > RECOVERY_MAX {
                return Err(
                    format!("the event has ended, but the status says: {}", status["findings"]).into()
                );
            }
        }
    }

    /// A status costs CPU time, so the node is asked only until all causes have been named.
    pub(crate) async fn watch(self, node: Cluster, causes: Causes) {
        loop {
            if !self.0.lock().unwrap().missing.is_empty() {
                let Ok(json) = node.status_json().await else { return };
                self.record(&serde_json::from_str(&json).unwrap(), &causes);
            }
            sleep(PAUSE).await;
        }
    }

    fn record(&self, status: &Value, causes: &Causes) {
        let mut state = self.0.lock().unwrap();
        let findings = status["findings"].as_array().unwrap();
        if let Some(first) = findings.first() {
            state.missing.remove(first["cause"].as_str().unwrap());
            state.verdicts.insert(format!("{}: {}", first["cause"], status["verdict"]));
        }
        for finding in findings {
            let cause = finding["cause"].as_str().unwrap();
            if finding["warning"] == true {
                state.missing.remove(cause);
            }
            let is_true = match cause {
                "disk_stalled" => causes.of(number(status, finding)).contains(&Cause::Disk),
                "wrong_clock" => causes.of(number(status, finding)).contains(&Cause::Clock),
                "restoring" | "majority_lost" | "damaged" | "migration_failed" | "disputed" => {
                    state.expected.contains(&cause)
                }
                // A node passes through the others whenever it stops or starts.
                _ => true,
            };
            if !is_true {
                state.false_claim = Some(finding.to_string());
            }
        }
    }
}

/// The number of the node that a finding names. The address of node 0 is `memory:1`.
fn number(status: &Value, finding: &Value) -> usize {
    let node =
        status["nodes"].as_array().unwrap().iter().find(|node| node["id"] == finding["nodes"][0]).unwrap();
    node["address"].as_str().unwrap().trim_start_matches("memory:").parse::<usize>().unwrap() - 1
}

const PAUSE: Duration = Duration::from_millis(100);
const RECOVERY_MAX: Duration = Duration::from_secs(30);
