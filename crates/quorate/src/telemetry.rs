//! Connects the crates' metrics to a recorder of your own, and gives them their help texts.
//!
//! The crates record with version 0.24 of [`metrics`], which `quorate` re-exports. Version 0.25 has a
//! separate global recorder.
//!
//! | The recorder | What to do |
//! |---|---|
//! | is that of a `Cluster` with the setting `http` | Record your own series with `quorate::metrics`. If you use 0.25, call [`forward_from_metrics_0_25`]. |
//! | is yours, for `metrics` 0.24 | Install it before you start a node. Without a `Cluster`, call [`describe`]. |
//! | is yours, for `metrics` 0.25 | Install it, and call [`forward_to_metrics_0_25`] before you start a node. |
//!
//! ```
//! quorate::metrics::counter!("orders_total").increment(1);
//! ```
#![doc(alias("Prometheus", "monitoring"))]

mod bridge;
#[cfg(feature = "cluster-http")]
pub(crate) mod prometheus;

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_core::Outcome;

/// Gives the current recorder the help text of each of the crates' metrics. A `Cluster` calls it when it
/// starts, and with each service.
pub fn describe() {
    for line in HELP.lines() {
        let mut columns = line.splitn(3, ' ');
        let mut column =
            || columns.next().expect("a test checks that each line has a name, a type and a text");
        let name = column();
        let kind = column();
        let text = column();
        match kind {
            "counter" => metrics::describe_counter!(name, text),
            "gauge" => metrics::describe_gauge!(name, text),
            _ => metrics::describe_histogram!(name, text),
        }
    }
}

/// Sends all that is recorded with `metrics` 0.24 to the recorder of `metrics` 0.25, and calls [`describe`].
///
/// Call it after you have installed that recorder, and before you start a node. A `Cluster`'s `/metrics`
/// route then has only `quorate_cluster_healthy`, as beside any recorder of your own.
///
/// # Errors
///
/// [`RecorderInUse`] if `metrics` 0.24 already has a global recorder, as after the start of a `Cluster` with
/// `http`, or if the process already forwards in either direction.
pub fn forward_to_metrics_0_25() -> Result<(), RecorderInUse> {
    forward(|| metrics::set_global_recorder(bridge::to_newer::Bridge).is_ok())?;
    describe();
    Ok(())
}

/// Sends all that is recorded with `metrics` 0.25 to the recorder of `metrics` 0.24, such as that of a
/// `Cluster`'s `/metrics` route.
///
/// It takes the global recorder of 0.25, which a node never does by itself. A series counts only from when
/// both this call has returned and 0.24 has its recorder, so register yours after the node's start.
///
/// # Errors
///
/// [`RecorderInUse`] if `metrics` 0.25 already has a global recorder, or if the process already forwards in
/// either direction.
pub fn forward_from_metrics_0_25() -> Result<(), RecorderInUse> {
    forward(|| metrics_025::set_global_recorder(bridge::to_older::Bridge).is_ok())
}

/// Installs at most one bridge in a process, because two would form a loop.
fn forward(install: impl FnOnce() -> bool) -> Result<(), RecorderInUse> {
    let mut is_forwarding = is_forwarding();
    if *is_forwarding || !install() {
        return Err(RecorderInUse);
    }
    *is_forwarding = true;
    Ok(())
}

fn is_forwarding() -> MutexGuard<'static, bool> {
    static IS_FORWARDING: Mutex<bool> = Mutex::new(false);
    IS_FORWARDING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The error of [`forward_to_metrics_0_25`] and [`forward_from_metrics_0_25`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RecorderInUse;

impl RecorderInUse {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

impl fmt::Display for RecorderInUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not forwarded: a recorder is in the way; forward once, in one direction, and before the source version of `metrics` has a recorder")
    }
}

impl std::error::Error for RecorderInUse {}

quorate_core::impl_has_outcome!(RecorderInUse);

/// A line has a metric's name, its type and its help text. A test compares the list with `docs/metrics.md`.
const HELP: &str = include_str!("telemetry/help.txt");
