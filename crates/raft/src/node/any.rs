//! A node without the type of its state machine.
//!
//! Generic code is compiled again for each state machine type, in the user's crate. So [`Node`](super::Node)
//! only converts commands, responses and reads, and leaves the work to [`AnyNode`], which is compiled once.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{NodeId, Schema};
use quorate_driver::handle::Observer;
use quorate_driver::{Driver, simulation};
#[cfg(feature = "typed")]
use quorate_transport::Transport;
use tokio::sync::watch;

use super::driver::seed::Seeding;
use super::driver::{Findings, Quota, RaftHost, ReadLimit};
use super::feed::buffer::Buffer;
use super::logging::Origin;
use super::no_leader::NoLeader;
use super::read_clock::ReadClock;
use super::stop::{Stop, StopReason};
#[cfg(feature = "typed")]
use super::typed_state::TypedState;
use crate::engine::{Event, Status};
use crate::storage::StorageClaim;
use crate::types::read_token::ReadToken;
use crate::types::seed::WaitReason;

/// What the handles of one node share. The node stops when this is dropped.
pub(crate) struct AnyNode {
    pub(super) node: NodeId,
    pub(super) origin: Origin,
    pub(super) driver: Arc<Driver<RaftHost>>,
    pub(super) seeding: Option<Seeding>,
    /// The name that its backups have.
    pub(super) service: std::sync::OnceLock<String>,
    pub(super) published: Observer<Status, Event>,
    pub(super) token: Arc<Mutex<ReadToken>>,
    /// Whether the node has been ready since it started.
    #[cfg_attr(not(feature = "typed"), expect(dead_code, reason = "only clients need it"))]
    pub(super) was_ready: Arc<AtomicBool>,
    #[cfg_attr(not(feature = "typed"), expect(dead_code, reason = "only clients need it"))]
    pub(super) feed: Arc<Buffer>,
    pub(super) command_bytes_max: usize,
    pub(super) proposal_timeout: Duration,
    pub(super) change_timeout: Duration,
    pub(super) uses_time: bool,
    pub(super) schema: Schema,
    /// The program's version under an exact schema, and otherwise zero. Until the cluster has it, commands
    /// may be transcoded.
    pub(super) exact_version: u32,
    pub(super) sessions: Sessions,
    pub(super) quota: Arc<Quota>,
    pub(super) reads: ReadLimit,
    pub(super) read_clock: ReadClock,
    pub(super) findings: Arc<Findings>,
    pub(super) no_leader: Arc<Mutex<NoLeader>>,
    #[cfg(feature = "typed")]
    pub(crate) typed: TypedState,
    pub(super) _claim: StorageClaim,
}

/// What a node needs to open sessions.
pub(super) struct Sessions {
    pub(super) has_codec: bool,
    /// The upper half of this process's session IDs.
    pub(super) prefix: u64,
    pub(super) opened: AtomicU64,
    pub(super) timeout: Duration,
    pub(super) max: u64,
}

impl AnyNode {
    pub(crate) fn id(&self) -> NodeId {
        self.node
    }

    pub(crate) fn status(&self) -> Status {
        self.published.status()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Status> {
        let mut status = self.published.receiver().clone();
        // Changes are signalled only while there is a subscriber.
        status.mark_changed();
        status
    }

    pub(crate) async fn wait(&self, until: impl FnMut(&Status) -> bool) -> Result<Status, StopReason> {
        let mut status = self.published.receiver().clone();
        if let Ok(status) = simulation::in_order(status.wait_for(until)).await {
            return Ok(*status);
        }
        Err(self.stopped().await)
    }

    pub(super) async fn stopped(&self) -> StopReason {
        StopReason::of(self.driver.stopped().await)
    }

    pub(super) async fn shutdown(&self) -> StopReason {
        StopReason::of(self.driver.shutdown().await)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        !self.driver.inbox().is_running()
    }

    pub(super) fn doubt(&self) -> Option<WaitReason> {
        let doubt = self.seeding.as_ref()?.doubt()?;
        (!self.status().is_caught_up()).then_some(doubt)
    }

    pub(crate) fn dropped_fields(&self) -> Vec<String> {
        self.findings.lock().all_fields()
    }

    /// The dropped fields that were in use. Those of a canary that was rolled back are no problem for an
    /// operator.
    #[cfg(feature = "typed")]
    pub(crate) fn lost_fields(&self) -> Vec<String> {
        self.findings.lock().dropped_fields.iter().cloned().collect()
    }
}

/// What a server for clients needs.
#[cfg(feature = "typed")]
impl AnyNode {
    pub(crate) fn feed(&self) -> &Arc<Buffer> {
        &self.feed
    }

    pub(crate) fn schema(&self) -> Schema {
        self.schema
    }

    pub(crate) fn endpoint(&self) -> Option<(Arc<dyn Transport>, u64)> {
        self.typed.endpoint()
    }

    pub(crate) fn session_timeout(&self) -> Duration {
        self.sessions.timeout
    }

    pub(crate) fn was_ready(&self) -> bool {
        self.was_ready.load(std::sync::atomic::Ordering::Relaxed)
    }
}

impl Drop for AnyNode {
    fn drop(&mut self) {
        // Only an explicit shutdown waits for a leadership transfer.
        self.driver.inbox().stop(Stop::Shutdown);
    }
}
