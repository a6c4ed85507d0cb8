//! Removes two nodes and adds them again, over and over, while the faults go on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_core::Rng;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::choose;
use crate::console::Console;
use crate::supervisor::{Cluster, ClusterError, View};
use crate::tour::client::connect;

/// Dropping it ends it.
pub(super) struct Operator {
    is_ending: Arc<AtomicBool>,
    /// The number of changes so far. It closes when the work ends.
    changes: watch::Receiver<usize>,
    _task: JoinSet<()>,
}

impl Operator {
    pub(super) fn start(cluster: &Cluster, mut rng: Rng, console: Console) -> Self {
        let (view, is_ending) = (cluster.watch(), Arc::<AtomicBool>::default());
        let (nodes, ends) = (Vec::from_iter(cluster.view().nodes.into_keys()), Arc::clone(&is_ending));
        let (count, changes) = watch::channel(0);
        let work = async move {
            while !ends.load(Ordering::Relaxed) {
                let chosen = choose(&nodes, nodes.len().saturating_sub(1).min(2), &mut rng);
                for (verb, done) in [("REMOVE", "removed"), ("ADD", "added")] {
                    for node in &chosen {
                        // The caller may be killed, and then another node takes the call over.
                        while !change(&view, verb, *node, &mut rng).await {
                            sleep(PAUSE).await;
                        }
                        console.line(format_args!("{done}={node}"));
                        count.send_modify(|count| *count += 1);
                    }
                }
                sleep(PAUSE).await;
            }
        };
        Self { is_ending, changes, _task: JoinSet::from_iter([work]) }
    }

    /// Waits until all nodes are members again, and returns the number of changes.
    pub(super) async fn finish(&mut self) -> Result<usize, ClusterError> {
        self.is_ending.store(true, Ordering::Relaxed);
        let too_slow = |_| ClusterError::Slow("a membership change ends");
        while timeout(CHANGE_MAX, self.changes.changed()).await.map_err(too_slow)?.is_ok() {}
        Ok(*self.changes.borrow())
    }
}

/// Makes the call on a random node. Returns whether it succeeded.
async fn change(view: &watch::Receiver<View>, verb: &str, node: u64, rng: &mut Rng) -> bool {
    let serving = view.borrow().serving();
    let Some((_, address)) = serving.get(rng.index(serving.len().max(1))) else { return false };
    let Ok(mut connection) = connect(*address, true).await else { return false };
    redis::cmd("QUORUM").arg(verb).arg(node).exec_async(&mut connection).await.is_ok()
}

const PAUSE: Duration = Duration::from_millis(100);
const CHANGE_MAX: Duration = Duration::from_secs(60);
