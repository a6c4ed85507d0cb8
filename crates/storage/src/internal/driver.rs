//! What the three replication modes share to run on `quorate-driver`. It makes no protocol decision.

pub mod alarms;
pub mod health;
#[cfg(feature = "leaders")]
pub mod host;
pub mod network;

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Outcome};
use quorate_driver::{Builder, Host};
use tokio::task::spawn_blocking;

use crate::StorageError;

/// The event loop's stop reason.
pub type Stop = quorate_driver::StopReason<Arc<StorageError>>;

/// A driver's builder with this crate's limits.
pub fn builder<H: Host>(node: NodeId, requests_max: usize) -> Builder<H> {
    Builder::new()
        .name(node)
        .requests_max(requests_max)
        .messages_max(MESSAGES_MAX)
        .tick_interval(TICK_INTERVAL)
}

/// Reads a node's stored state, on the blocking pool if the storage blocks.
pub async fn recover<R: Send + 'static>(
    blocks: bool,
    read: impl FnOnce() -> Result<R, StorageError> + Send + 'static,
) -> Result<R, StorageError> {
    if !blocks {
        return read();
    }
    spawn_blocking(read).await.unwrap_or_else(|error| {
        let (doing, reason) = ("recovering its state", error.to_string());
        Err(StorageError::Failed { doing, reason, outcome: Outcome::NotDone })
    })
}

/// How many peer messages may wait for a turn.
const MESSAGES_MAX: usize = 65_536;
/// How often the wall clock and the failure detector are read, and the status is published.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
