//! The commands for a leaderless store.

use std::path::PathBuf;

use clap::Subcommand;
use quorate_quorum::NodeId;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the nodes, with their health and their background work
    Status,
    /// The same, but fail unless all nodes are healthy
    Health,
    /// Move the keys off live or dead nodes, and remove those nodes. Name all dead nodes in one command
    RemoveNode {
        /// The nodes
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<NodeId>,
        /// Go on even if too many nodes are dead. Writes that only these nodes held are lost, and the nodes
        /// must stay off
        #[arg(long, requires = "yes")]
        lost: bool,
        /// Accept the loss
        #[arg(long, requires = "lost")]
        yes: bool,
    },
    /// Bring each write to all its replicas, and refetch corrupt records. All members must be up
    Repair,
    /// Download a backup of each member, or one file with the whole store
    Backup {
        /// A new or empty directory on this machine; with --whole-store, a new file
        path: PathBuf,
        /// Read each key from a quorum, into one file that a `Cluster` can restore as a service
        #[arg(long)]
        whole_store: bool,
    },
    /// Check backup files, and describe them. It needs no server
    Verify {
        /// The files
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Write one stopped node's storage from that node's backup. It needs no server, and overwrites nothing
    Restore {
        /// The node's backup file
        backup: PathBuf,
        /// The file that the node opens; for `quorate::Cluster`, SERVICE.quorum.redb in the node's directory
        storage: PathBuf,
    },
}

impl Command {
    /// Whether it changes the cluster.
    pub(crate) fn has_effect(&self) -> bool {
        matches!(self, Self::RemoveNode { .. } | Self::Repair)
    }
}
