//! The arguments of the commands for a whole `Cluster`.

use std::time::Duration;

use clap::Args;
use quorate_raft::NodeId;

#[derive(Args)]
pub(crate) struct WaitArguments {
    /// Also wait until this many nodes answer. Give it after you have started a new node, which the others
    /// may not know yet
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    pub(crate) nodes: usize,
}

#[derive(Args)]
pub(crate) struct RemoveArguments {
    /// The nodes, which must have stopped
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<NodeId>,
    /// How long the other nodes may take to get the data
    #[arg(long, default_value = "10m", value_parser = humantime::parse_duration)]
    pub(crate) wait: Duration,
    /// Go on even if the data has no majority without these nodes. Writes that only they held are lost, and
    /// they must stay off
    #[arg(long, requires = "yes")]
    pub(crate) lost: bool,
    /// Accept the loss
    #[arg(long, requires = "lost")]
    pub(crate) yes: bool,
}

#[derive(Args)]
pub(crate) struct RaiseArguments {
    /// How long the new replicas may take to get the data
    #[arg(long, default_value = "1h", value_parser = humantime::parse_duration)]
    pub(crate) wait: Duration,
}

#[derive(Args)]
pub(crate) struct ReclaimArguments {
    /// The nodes; by default, all that answer
    #[arg(value_name = "NODE")]
    pub(crate) nodes: Vec<NodeId>,
    /// How long each node may take
    #[arg(long, default_value = "1h", value_parser = humantime::parse_duration)]
    pub(crate) wait: Duration,
}
