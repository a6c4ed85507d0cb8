//! The conformance kit: tests a [`Transport`](crate::Transport) implementation against the trait's numbered contract.
//!
//! Use [`Members`] if a closure can start a node and dropping the transport stops it. Otherwise implement
//! [`Cluster`].
//!
//! ```
//! use std::sync::Arc;
//! use quorate_transport::conformance::{self, Revision};
//! use quorate_transport::{ClusterId, MemoryNetwork, NodeId, Transport};
//!
//! fn start(network: &MemoryNetwork, index: usize) -> Arc<dyn Transport> {
//!     Arc::new(network.join(NodeId::new(index as u64 + 1)))
//! }
//!
//! # tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
//! let report = conformance::run_revision(Revision::V2, |count| async move {
//!     let network = MemoryNetwork::new(ClusterId::new(1));
//!     conformance::Members::start(count, move |index| start(&network, index))
//! });
//! report.await.assert_kept();
//! # });
//! ```
//!
//! A [`Revision`] gains no cases in later releases, so an upgrade does not fail a transport that has passed.
//! From revision 2, the [`Report`] also says whether the transport can carry each [`Workload`], and why not.
//!
//! # Limits
//!
//! - The partition cases run only if the fixture implements [`Cluster::partition`]. Partitions cut both
//!   directions.
//! - A lost peer must be detected within [`Cluster::loss_detection`], which is 5 s by default.
//! - The kit sees a queue's byte limit from outside. The limit must be under 1 GiB, and low enough that the
//!   largest bodies reach it before the message limit. A queue of the largest bodies that holds at most 16
//!   MiB always passes.
//! - Clause 23 is broken if a burst of 512 small messages takes longer than both 2 s and ten round trips,
//!   three times in a row.
//! - A run first [measures the bandwidth](Report::bandwidth), and its time limits allow each transfer twice
//!   the time that it needs at that rate. The cases move over 10 MB, so they can take minutes on a slow
//!   network unless Tokio's clock is paused.
//! - The kit tests the contract, and does not run the protocols. Raft's timeouts must still suit the
//!   network's round trip, and the application's commands and snapshots its bandwidth.

mod addresses;
mod bandwidth;
mod bodies;
mod calls;
mod case;
mod cluster;
mod delivery;
mod ends;
mod handlers;
mod handling;
mod identity;
mod life;
mod measurement;
mod members;
mod partitions;
mod queues;
mod report;
mod revision;
mod steps;
mod throughput;
mod tracked;
mod workload;

use std::future::Future;
use std::time::Duration;

use self::bandwidth::{Bandwidth, allowance};
use self::case::{Case, Stop};
pub use self::cluster::Cluster;
use self::cluster::{HANG, NODES};
pub use self::members::Members;
pub use self::report::{CaseOutcome, Report, clause};
pub use self::revision::Revision;
use self::tracked::Tracked;
pub use self::workload::{CannotCarry, Workload};

/// Runs the cases of a revision, each on a new cluster.
///
/// `start` receives the number of nodes to create. A case fails after 60 s of Tokio time, or later if the
/// network is slow or [`Cluster::loss_detection`] exceeds its default. The runtime needs its timer enabled
/// and may be single-threaded. For in-process transports, Tokio's paused clock removes the waits.
pub async fn run_revision<S, F, C>(revision: Revision, start: S) -> Report
where
    S: Fn(usize) -> F,
    F: Future<Output = C>,
    C: Cluster + 'static,
{
    run_if(|case| case.revision <= revision, start).await
}

/// Runs [`Revision::V1`], as [`run_revision`] does. That revision does not show whether a transport can carry
/// a cluster.
pub async fn run<S, F, C>(start: S) -> Report
where
    S: Fn(usize) -> F,
    F: Future<Output = C>,
    C: Cluster + 'static,
{
    run_revision(Revision::V1, start).await
}

/// Runs the cases of [`Revision::V1`] whose name contains `part`.
pub async fn run_some<S, F, C>(part: &str, start: S) -> Report
where
    S: Fn(usize) -> F,
    F: Future<Output = C>,
    C: Cluster + 'static,
{
    run_if(|case| case.revision == Revision::V1 && case.name.contains(part), start).await
}

/// Runs the cases of one clause of the contract, in whichever [`Revision`] they are.
pub async fn run_clause<S, F, C>(clause: u8, start: S) -> Report
where
    S: Fn(usize) -> F,
    F: Future<Output = C>,
    C: Cluster + 'static,
{
    run_if(|case| case.clause == clause, start).await
}

async fn run_if<S, F, C>(chosen: impl Fn(&Case) -> bool, start: S) -> Report
where
    S: Fn(usize) -> F,
    F: Future<Output = C>,
    C: Cluster + 'static,
{
    let bandwidth = Bandwidth::measure(&start(NODES).await).await;
    let mut report = Report::new(bandwidth);
    for case in all().into_iter().filter(|case| chosen(case)) {
        let cluster = Box::new(start(NODES).await);
        if let Some(outcome) = Bandwidth::scope(bandwidth, case.run(cluster)).await {
            report.add(outcome);
        }
    }
    report
}

impl Case {
    async fn run(self, cluster: Box<dyn Cluster>) -> Option<CaseOutcome> {
        let mut cluster = Tracked::new(cluster);
        let slower = cluster.loss_detection().saturating_sub(HANG);
        let limit = (CASE_MAX + allowance(CASE_BYTES_MAX)).saturating_add(slower.saturating_mul(LOSSES_MAX));
        let verdict = tokio::time::timeout(limit, (self.body)(&mut cluster)).await;
        let verdict = verdict.unwrap_or_else(|_| Err(format!("timed out after {limit:?}").into()));
        let (breach, not_applicable) = match verdict {
            Ok(()) => (None, None),
            Err(Stop::Broken(how)) => (Some(describe(&how, &cluster)), None),
            Err(Stop::NotApplicable(why)) => (None, Some(why)),
            Err(Stop::NoPartitions) => return None,
        };
        Some(CaseOutcome { clause: self.clause, name: self.name, breach, not_applicable })
    }
}

/// Makes one short line of a breach, with the transport's own error if it has one.
fn describe(breach: &str, cluster: &Tracked) -> String {
    match cluster.last_error() {
        Some(error) => format!("{}; {}", shorten(breach), shorten(&error)),
        None => shorten(breach),
    }
}

/// An unexpected result can hold a body of megabytes.
fn shorten(text: &str) -> String {
    let mut short: String = text.chars().take(BREACH_CHARS_MAX).collect();
    if short.len() < text.len() {
        short.push_str("...");
    }
    short.replace('\n', " ")
}

fn all() -> Vec<Case> {
    let parts = [
        identity::cases(),
        bodies::cases(),
        delivery::cases(),
        queues::cases(),
        calls::cases(),
        handling::cases(),
        ends::cases(),
        life::cases(),
        partitions::cases(),
        addresses::cases(),
        throughput::cases(),
    ];
    let mut all: Vec<Case> = parts.into_iter().flatten().collect();
    all.sort_by_key(|case| case.clause);
    all
}

const BREACH_CHARS_MAX: usize = 300;
const CASE_MAX: Duration = Duration::from_secs(60);
/// What the largest case transfers: a request and a response of 4 MiB.
const CASE_BYTES_MAX: usize = 8 << 20;
/// How often one case may wait for a loss to be detected.
const LOSSES_MAX: u32 = 10;
