//! Connects the crates' metrics to a recorder of your own, and gives them their help texts.
//!
//! The crates record with [`metrics`] 0.25, which `quorate` re-exports. Each version of that crate has its
//! own global recorder, so a recorder for another version gets nothing.
//!
//! A `Cluster` with the setting `http` installs a recorder, unless you have installed yours before its start.
//! Without a `Cluster`, install yours before you start a node, and call [`describe`].
//!
//! ```
//! quorate::metrics::counter!("orders_total").increment(1);
//! ```
#![doc(alias("Prometheus", "monitoring"))]

#[cfg(feature = "cluster-http")]
pub(crate) mod prometheus;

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

/// A line has a metric's name, its type and its help text. A test compares the list with `docs/metrics.md`.
const HELP: &str = include_str!("telemetry/help.txt");
