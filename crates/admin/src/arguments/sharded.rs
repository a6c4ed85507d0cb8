//! The commands for a sharded service.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use quorate_raft::NodeId;
use quorate_sharded::partition::PartitionId;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the nodes and the ranges
    Status,
    /// Ask each node whether it may serve
    Health,
    /// Ask a node whether all its ranges would keep working without it
    SafeToStop {
        /// The node
        node: NodeId,
        /// After a yes, how long the other nodes count it as stopped
        #[arg(long, default_value = "0s", value_parser = humantime::parse_duration)]
        reserve: Duration,
    },
    /// Move all replicas off a node, which may be dead, and remove it permanently
    Drain {
        /// The node
        node: NodeId,
    },
    /// Commit an application version in all ranges. The nodes then cannot go back to an older program
    CommitVersion {
        /// The version
        #[arg(id = "number", value_name = "VERSION")]
        version: u32,
    },
    /// End disputes: keep this node's replicas, and back up and rebuild the replicas that differ from them
    KeepReplica {
        /// The node whose state is kept
        node: NodeId,
        /// The ranges, such as p7; by default, all disputed ranges that the node holds
        #[arg(value_parser = range)]
        ranges: Vec<PartitionId>,
    },
    /// Download a backup of all ranges
    Backup {
        /// A new file on this machine
        file: PathBuf,
    },
    /// Check a backup's checksums. It needs no server
    Verify {
        /// The backup
        file: PathBuf,
    },
    /// Restore a backup into a running cluster that has had no command, or resume that
    Restore {
        /// The backup
        file: PathBuf,
    },
    /// Make a range that has lost its majority serve from its last copy. Writes that this copy lacks are lost
    Recover {
        /// The range, such as p7
        #[arg(value_parser = range)]
        range: PartitionId,
        /// If no copy is left, start it empty
        #[arg(long)]
        abandon: bool,
        /// Take out the command at this index, at which its replicas have panicked
        #[arg(long, value_name = "INDEX", conflicts_with = "abandon")]
        skip: Option<u64>,
        /// Accept the loss
        #[arg(long, required = true)]
        yes: bool,
    },
}

impl Command {
    /// Whether it changes the cluster.
    pub(crate) fn has_effect(&self) -> bool {
        matches!(
            self,
            Self::Drain { .. }
                | Self::CommitVersion { .. }
                | Self::KeepReplica { .. }
                | Self::Restore { .. }
                | Self::Recover { .. }
        )
    }
}

fn range(text: &str) -> Result<PartitionId, String> {
    let number = text.strip_prefix('p').unwrap_or(text).parse();
    number.map(PartitionId::new).map_err(|error| format!("{error}; write it as p7"))
}
