//! A Raft cluster for [`quorate_sim`]: the core, its storage on a simulated disk, its state machine and its
//! clients. Each has delays during which a node can crash.

mod clients;
mod disk;
mod features;
mod history;
mod holders;
mod host;
mod leases;
mod lines;
mod machine;
mod medium;
mod operator;
mod options;
mod programs;
mod scenario;
mod seen;
mod sessions;
mod shadow;
mod totals;
mod uplink;
mod workload;

pub use clients::{Client, Invocation, Level, OperationId, Request};
pub use disk::Ledger;
pub use features::Features;
pub use history::History;
pub use host::{Host, Recovery, Task};
pub use machine::{Execution, Machine};
pub use medium::Medium;
pub use operator::{Deployment, operate};
pub use options::{Options, promise};
pub use scenario::{Cluster, cluster, seen, simulate};
pub use seen::{Answer, Seen};
pub use shadow::{Digest, Shadow, Written};
pub use totals::Totals;
