//! Shows progress. The bars are hidden unless the standard error is a terminal.

use std::sync::Mutex;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use quorate_sharded::{NodeState, Status};

use crate::store::Entry;
use crate::{BoxError, Client};

/// Writes the entries. Of two with the same key, the later one counts.
pub(crate) async fn load(client: &Client, entries: &[Entry]) -> Result<(), BoxError> {
    let bar = bar(entries.len())?.with_message("keys");
    let writes = entries.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
    Ok(client.put_all(writes.collect(), |written| bar.inc(written as u64)).await?)
}

/// Prints each plan and shows its progress, until `done` holds and no plan is running.
pub(crate) async fn follow(client: &Client, done: impl Fn(&Status) -> bool) -> Result<Status, BoxError> {
    let (bar, mut printed) = (bar(0)?, None);
    let watch = client.wait(WAIT_MAX, |status| {
        if let Status { plan: Some(plan), progress, .. } = status {
            // A plan that had ended before the first poll is not printed.
            let previous = printed.replace(plan.clone());
            if previous.map_or(!status.is_idle, |previous| previous != *plan) {
                let shown = Vec::from_iter(plan.operations().iter().take(2).map(ToString::to_string));
                let rest = match progress.total - shown.len() {
                    0 => String::new(),
                    rest => format!("; and {rest} more"),
                };
                bar.suspend(|| println!("plan: {}{rest}", shown.join("; ")));
            }
            bar.set_length(progress.total as u64);
            bar.set_position(progress.done as u64);
            bar.set_message(status.steps.first().map(ToString::to_string).unwrap_or_default());
        }
        done(status)
    });
    watch.await
}

/// Drains a node. It prints the plans, how many replicas are left, and the silent nodes that hold them up.
pub(crate) async fn drain(client: &Client, node: u64) -> Result<(), BoxError> {
    let printed = Mutex::new(String::new());
    let report = |status: &Status| {
        let Some(own) = status.node(node).filter(|own| !matches!(own.state, NodeState::Up | NodeState::Down))
        else {
            return false;
        };
        let silent = status
            .nodes
            .iter()
            .filter(|it| matches!(it.state, NodeState::Down | NodeState::Dead) && it.id != own.id);
        let silent = String::from_iter(silent.map(|other| format!("; node {} does not answer", other.id)));
        let line = format!("replicas left on node {node}: {}{silent}", own.replicas);
        if printed.lock().is_ok_and(|mut printed| std::mem::replace(&mut *printed, line.clone()) != line) {
            println!("{line}");
        }
        false
    };
    let show = async {
        loop {
            drop(follow(client, report).await)
        }
    };
    tokio::select! {
        result = client.0.drain(node) => Ok(result?),
        () = show => Ok(()),
    }
}

fn bar(length: usize) -> Result<ProgressBar, BoxError> {
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} {msg}")?;
    Ok(ProgressBar::new(length as u64).with_style(style).with_finish(ProgressFinish::AndClear))
}

const WAIT_MAX: Duration = Duration::from_secs(600);
