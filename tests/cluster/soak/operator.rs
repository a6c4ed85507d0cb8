//! Removes two nodes and adds them again, over and over, while the faults go on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_core::Rng;
use quorate_examples::client::connect;
use quorate_examples::supervisor::{Cluster, View};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::choose;
use crate::PATIENCE;

/// Dropping it ends it.
pub(super) struct Operator {
    is_ending: Arc<AtomicBool>,
    /// The number of changes so far. It closes when the work ends.
    changes: watch::Receiver<usize>,
    _task: JoinSet<()>,
}

impl Operator {
    pub(super) fn start(cluster: &Cluster, mut rng: Rng) -> Self {
        let (view, is_ending) = (cluster.watch(), Arc::<AtomicBool>::default());
        let (nodes, ends) = (Vec::from_iter(cluster.view().nodes.into_keys()), Arc::clone(&is_ending));
        let (count, changes) = watch::channel(0);
        let work = async move {
            while !ends.load(Ordering::Relaxed) {
                let chosen = choose(&nodes, nodes.len().saturating_sub(1).min(2), &mut rng);
                for verb in ["REMOVE", "ADD"] {
                    for node in &chosen {
                        // The caller may be killed, and then another node takes the call over.
                        while !change(&view, verb, *node, &mut rng).await {
                            sleep(PAUSE).await;
                        }
                        println!("{verb} {node}");
                        count.send_modify(|count| *count += 1);
                    }
                }
                sleep(PAUSE).await;
            }
        };
        Self { is_ending, changes, _task: JoinSet::from_iter([work]) }
    }

    /// Waits until all nodes are members again, and returns the number of changes.
    pub(super) async fn finish(&mut self) -> usize {
        self.is_ending.store(true, Ordering::Relaxed);
        while timeout(PATIENCE, self.changes.changed()).await.expect("a membership change ends").is_ok() {}
        *self.changes.borrow()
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
