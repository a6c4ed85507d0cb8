//! The command line.

pub(crate) mod cluster;
#[cfg(feature = "kv")]
pub(crate) mod kv;
#[cfg(feature = "quorum")]
pub(crate) mod quorum;
#[cfg(feature = "sharded")]
pub(crate) mod sharded;

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Parser, Subcommand};
use quorate_net::{ClusterId, NodeId};
use quorate_operator::layout::group_of;
use quorate_raft::storage::EntryId;

/// Administers a `quorate::Cluster`, a Raft cluster whose members allow it with `ServerConfig::with_admin`,
/// and the files of a stopped node.
#[derive(Parser)]
#[command(name = "quorate-admin", version, after_help = STATUSES)]
pub(crate) struct Arguments {
    /// A name that resolves to the members, or addresses separated by commas
    #[arg(long, global = true, env = "QUORATE_SEED_ADDRESS", value_name = "HOST:PORT")]
    pub(crate) seed: Option<String>,
    /// The cluster's name
    #[arg(long, global = true, env = "QUORATE_CLUSTER_NAME", value_parser = name)]
    pub(crate) name: Option<ClusterId>,
    /// The ID of a cluster without a name, in hexadecimal; by default, 1. With --name, the ID in the
    /// certificates, if that is another
    #[arg(long, global = true, env = "QUORATE_CLUSTER", value_name = "ID")]
    pub(crate) cluster: Option<ClusterId>,
    /// The Raft group; by default, that of --service, or 0
    #[arg(long, global = true)]
    group: Option<u64>,
    /// A service of `quorate::Cluster`, in place of --group. Without both, `members`, `health`,
    /// `safe-to-stop`, `backup`, `reclaim-space`, `verify`, `inspect` and `recover` cover all services
    #[arg(long, global = true, env = "QUORATE_SERVICE", value_name = "NAME", value_parser = service)]
    service: Option<String>,
    /// How long to look for a server and a leader; by default, 10s. For `wait` and `init`, how long to wait; by
    /// default, 5m and 1m
    #[arg(long, global = true, value_parser = humantime::parse_duration)]
    pub(crate) timeout: Option<Duration>,
    /// Print one JSON object instead of a table
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Without a secret or a certificate, also connect to other hosts. The traffic is then neither
    /// authenticated nor encrypted
    #[arg(long, global = true)]
    pub(crate) allow_insecure_plaintext: bool,
    #[cfg(feature = "tls")]
    #[command(flatten)]
    pub(crate) tls: TlsArguments,
    #[command(subcommand)]
    pub(crate) action: Action,
}

impl Arguments {
    pub(crate) fn group(&self) -> u64 {
        self.group.or(self.service().map(group_of)).unwrap_or(0)
    }

    /// The service that was named, unless `--group` overrides it.
    pub(crate) fn service(&self) -> Option<&str> {
        self.service.as_deref().filter(|name| !name.is_empty() && self.group.is_none())
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(10))
    }

    pub(crate) fn has_group(&self) -> bool {
        self.group.is_some()
    }
}

/// Reads a name as `quorate::Cluster` reads its variables.
fn service(text: &str) -> Result<String, &'static str> {
    let name = text.trim_matches(|letter: char| letter.is_whitespace() || "\"'\u{feff}".contains(letter));
    let is_valid = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_valid.then(|| name.to_owned()).ok_or("a service's name has only ASCII letters, digits, - and _")
}

fn member_directory(text: &str) -> Result<(NodeId, PathBuf), String> {
    let (node, path) = text.split_once('=').ok_or("expected ID=PATH, such as 1=/var/lib/node-1")?;
    Ok((node.parse().map_err(|error| format!("invalid node ID: {error}"))?, path.into()))
}

#[cfg(feature = "tls")]
#[derive(Args)]
#[command(next_help_heading = "TLS")]
pub(crate) struct TlsArguments {
    /// A file with a client's secret, or the cluster's. Without one, QUORATE_SECRET or QUORATE_SECRET_FILE is
    /// used
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "certificate")]
    pub(crate) secret_file: Option<PathBuf>,
    /// This program's certificate chain, in PEM
    #[arg(long, global = true, value_name = "FILE", requires_all = ["key", "roots"])]
    pub(crate) certificate: Option<PathBuf>,
    /// The certificate's private key, in PEM
    #[arg(long, global = true, value_name = "FILE", requires = "certificate")]
    pub(crate) key: Option<PathBuf>,
    /// The trusted roots, in PEM
    #[arg(long, global = true, value_name = "FILE", requires = "certificate")]
    pub(crate) roots: Option<PathBuf>,
    /// The node ID that the certificate names, unless it is a client's. No running node may have it
    #[arg(long, global = true, requires = "certificate")]
    pub(crate) id: Option<NodeId>,
}

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Create the services of a new cluster, or those that an upgrade has added. It needs an answer from all
    /// nodes, and changes no service that exists
    Init,
    /// Show all nodes and services of a `Cluster`, what is wrong, and the next step. It needs no leader
    Status,
    /// Wait until a `Cluster` is healthy and has its full fault tolerance, for at most --timeout
    Wait(cluster::WaitArguments),
    /// Print the ID of a `Cluster`'s node, which need not be running
    NodeId {
        /// The node's address, as `status` shows it
        address: String,
    },
    #[command(flatten)]
    Online(Command),
    /// Remove stopped nodes from all services of a `Cluster`, and wait until the other nodes have their data
    RemoveNode(cluster::RemoveArguments),
    /// Give each key of a `Cluster`'s sharded service and leaderless store `size` replicas, and wait until
    /// those have their data
    RaiseReplicas(cluster::RaiseArguments),
    /// Have the nodes of a `Cluster` return their unused disk space, one node at a time
    ReclaimSpace(cluster::ReclaimArguments),
    #[cfg(feature = "kv")]
    #[command(flatten)]
    Kv(kv::Command),
    /// Administer a leaderless store of quorate-quorum
    #[cfg(feature = "quorum")]
    #[command(subcommand)]
    Quorum(quorum::Command),
    /// Administer a running cluster of quorate-sharded
    #[cfg(feature = "sharded")]
    #[command(subcommand)]
    Sharded(sharded::Command),
    #[command(flatten)]
    Offline(OfflineCommand),
    /// Print a script that makes a shell complete this program's commands and options
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
}

#[derive(Subcommand)]
pub(crate) enum OfflineCommand {
    /// Check all data of a stopped node, or a backup. It changes nothing
    Verify(Source),
    /// Describe a stopped node's directory, or a backup. It changes nothing
    Inspect(Source),
    /// Prepare one node of a `Cluster` to restore a backup's folder. With --node, write the log of one Raft
    /// group instead
    Restore {
        /// The backup's folder; with --node, a file
        backup: PathBuf,
        /// The node's empty directory; with --node, the directory that the node passes to `Log::open`
        directory: PathBuf,
        /// The ID of the node that will be the group's only voter
        #[arg(long, value_name = "ID")]
        node: Option<NodeId>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Make a stopped node the only voter of a new cluster, after a majority is permanently lost
    Recover {
        #[command(flatten)]
        source: Source,
        /// For all services of a `Cluster`: what `verify --json` has printed for each surviving node,
        /// including this one. Each service goes on from its latest copy, so run the same command on each
        /// survivor
        #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["node", "store"])]
        survivors: Vec<PathBuf>,
        /// The node's ID, if the directory does not record it
        #[arg(long, value_name = "ID")]
        node: Option<NodeId>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Convert a stopped Raft group from format 1. It needs the directories of a majority of the voters
    Convert {
        /// Each member's node ID and directory
        #[arg(required = true, value_name = "ID=PATH", value_parser = member_directory)]
        members: Vec<(NodeId, PathBuf)>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Let a stopped node of a sharded cluster keep its ranges, after `recover` on another node's metadata
    Rejoin {
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        options: RejoinOptions,
    },
    /// Let a stopped node of `quorate::Cluster` join a service again, after `recover` or `skip` on another
    /// node
    RejoinService {
        /// The node's directory
        path: PathBuf,
        #[command(flatten)]
        options: RejoinOptions,
    },
    /// Take a command at which all members panic out of a stopped node's log, and recover the cluster from
    /// that node
    Skip {
        #[command(flatten)]
        source: Source,
        /// The index of the entry, from the node's error or from `inspect`
        index: u64,
        /// Skip it although the node has recorded no panic there, as after an abort
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Delete one service's data from a stopped node of `quorate::Cluster`
    DeleteService {
        /// The node's directory
        path: PathBuf,
        /// Delete it although it may be the only copy
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Make a copy of a node's directory the only voter of a new cluster, beside the original
    Clone {
        #[command(flatten)]
        source: Source,
        /// The new cluster's name
        #[arg(value_parser = name)]
        new_name: ClusterId,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args)]
pub(crate) struct RejoinOptions {
    /// The entry that `recover` has printed, as TERM/INDEX. A later copy is not deleted
    #[arg(long, value_name = "ENTRY", required_unless_present = "force")]
    pub(crate) recovered: Option<EntryId>,
    /// Delete any copy, as for a node that returns after the recovered service has served
    #[arg(long, conflicts_with = "recovered")]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Args)]
pub(crate) struct Source {
    /// The log's directory, or one that has it under `log`. `verify` and `inspect` also take a backup's file
    /// or folder
    pub(crate) path: PathBuf,
    /// quorate-kv's store; by default, `SERVICE.redb` or `store.redb`, in the directory or beside `log`
    #[arg(long, value_name = "FILE")]
    pub(crate) store: Option<PathBuf>,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the members, with their roles and lag
    Members,
    /// Ask each member whether it may serve. It needs no leader
    Health,
    /// Ask a member whether the cluster would keep working without it
    SafeToStop {
        /// The member
        node: NodeId,
        /// How long to keep asking while the answer is no
        #[arg(long, default_value = "0s", value_parser = humantime::parse_duration)]
        wait: Duration,
        /// After a yes, how long the other members count it as stopped
        #[arg(long, default_value = "0s", value_parser = humantime::parse_duration)]
        reserve: Duration,
    },
    /// Add, remove or move members in one change, and wait until it is complete
    Change(ChangeArguments),
    /// Make a voter the leader
    Transfer {
        /// The new leader
        node: NodeId,
    },
    /// End a dispute: keep this voter's state, and back up and rebuild the replicas that differ from it
    KeepReplica {
        /// The voter whose state is kept
        node: NodeId,
    },
    /// Commit an application version that all members have declared. They then cannot go back to an older
    /// program
    CommitVersion {
        /// The version
        #[arg(id = "number", value_name = "VERSION")]
        version: u32,
    },
    /// Take snapshots and compact the logs, one member at a time
    Snapshot {
        /// The members; by default, all
        nodes: Vec<NodeId>,
    },
    /// Download a backup
    Backup {
        /// A new file on this machine, or a new folder for all services
        file: PathBuf,
        /// Leave out a key-value store's history of changes
        #[arg(long)]
        without_history: bool,
    },
}

#[derive(Args)]
#[command(group = ArgGroup::new("steps").required(true).multiple(true))]
pub(crate) struct ChangeArguments {
    /// Add a voter, or promote a learner
    #[arg(long, group = "steps", value_name = "ID[=ADDRESS]", value_parser = member)]
    pub(crate) add_voter: Vec<(NodeId, String)>,
    /// Add a learner, or demote a voter
    #[arg(long, group = "steps", value_name = "ID[=ADDRESS]", value_parser = member)]
    pub(crate) add_learner: Vec<(NodeId, String)>,
    /// Remove a member
    #[arg(long, group = "steps", value_name = "ID")]
    pub(crate) remove: Vec<NodeId>,
    /// Change a member's address
    #[arg(long, group = "steps", value_name = "ID=ADDRESS", value_parser = moved)]
    pub(crate) set_address: Vec<(NodeId, String)>,
    /// Refuse the change unless the member list has this version
    #[arg(long, value_name = "VERSION")]
    pub(crate) if_version: Option<u64>,
}

fn name(text: &str) -> Result<ClusterId, String> {
    ClusterId::from_name(text).map_err(|error| error.to_string())
}

fn member(text: &str) -> Result<(NodeId, String), String> {
    let (id, address) = text.split_once('=').unwrap_or((text, ""));
    Ok((id.parse().map_err(|error| format!("{error}; write it as 4=db4:7000"))?, address.to_owned()))
}

fn moved(text: &str) -> Result<(NodeId, String), String> {
    Some(member(text)?)
        .filter(|(_, address)| !address.is_empty())
        .ok_or("it needs an address, as in 4=db4:7000".into())
}

const STATUSES: &str =
    "Exit status: 0 done; 1 not done, unhealthy or not safe; 2 wrong usage; 3 outcome unknown.
For files: 4 damaged; 5 newer format; 6 wrong path; 7 I/O error; 8 in use; 9 a database was not checked.";

impl Command {
    /// Whether it changes the cluster.
    pub(crate) fn has_effect(&self) -> bool {
        !matches!(self, Self::Members | Self::Health | Self::SafeToStop { .. } | Self::Backup { .. })
    }
}
