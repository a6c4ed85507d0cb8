//! The command line.

use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

/// Runs a replicated key-value store for Redis clients as several local processes.
#[derive(Debug, Parser)]
#[command(name = "cluster", args_conflicts_with_subcommands = true)]
pub struct Cli {
    /// The subcommand that the supervisor uses to start a node.
    #[command(subcommand)]
    pub internal: Option<Internal>,
    /// User-facing options.
    #[command(flatten)]
    pub options: Options,
}

/// Subcommands for child processes.
#[derive(Debug, Subcommand)]
pub enum Internal {
    /// Runs one node, which reads control commands from standard input and exits when it closes.
    #[command(hide = true)]
    Node(NodeOptions),
}

/// Options for a local cluster.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Number of nodes, 1 to 9 [default: 3, or the value saved in --dir]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=9))]
    pub nodes: Option<u64>,
    /// Replication protocol [default: raft, or the value saved in --dir]
    #[arg(long)]
    pub store: Option<StoreKind>,
    /// Consistency level for --store quorum, saved until you pass another [default: quorum, or the value
    /// saved in --dir]
    #[arg(long)]
    pub level: Option<LevelName>,
    /// Replication factor for --store quorum [default: 3, at most the node count]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub replicas: Option<u8>,
    /// Data directory [default: a temporary directory, removed on exit]
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Delay before a dead node restarts, such as 2s or 500ms, or never
    #[arg(long, value_name = "TIME", default_value = "2s")]
    pub restart_after: RestartAfter,
}

/// Options for one node.
#[derive(Clone, Debug, Args)]
pub struct NodeOptions {
    /// The node ID.
    #[arg(long)]
    pub id: u64,
    /// The cluster ID, in hexadecimal.
    #[arg(long)]
    pub cluster: String,
    /// The node's own directory.
    #[arg(long)]
    pub dir: PathBuf,
    /// The port for Redis clients, if it is free; otherwise the system chooses.
    #[arg(long, default_value_t = 0)]
    pub redis_port: u16,
    /// How many nodes the cluster has; they are numbered from 1.
    #[arg(long)]
    pub nodes: u64,
    /// Bootstraps a new cluster.
    #[arg(long)]
    pub found: bool,
    /// The replication protocol.
    #[arg(long)]
    pub store: StoreKind,
    /// The consistency level.
    #[arg(long, default_value = "quorum")]
    pub level: LevelName,
    /// The replication factor.
    #[arg(long, default_value_t = 3)]
    pub replicas: u8,
    /// The request timeout, in milliseconds.
    #[arg(long, default_value_t = 5000)]
    pub refuse_after: u64,
    /// Enables partition injection.
    #[arg(long)]
    pub faulty: bool,
}

/// The replication protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum StoreKind {
    /// Raft consensus (quorate-raft).
    Raft,
    /// Leaderless quorum replication (quorate-quorum).
    Quorum,
}

/// The consistency level: how many replicas must respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LevelName {
    /// One replica.
    One,
    /// A majority of replicas.
    Quorum,
    /// All replicas.
    All,
}

/// As on the command line.
impl Display for StoreKind {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Raft => "raft",
            Self::Quorum => "quorum",
        })
    }
}

/// As on the command line.
impl Display for LevelName {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::One => "one",
            Self::Quorum => "quorum",
            Self::All => "all",
        })
    }
}

/// The restart policy for dead nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartAfter {
    /// After this time.
    After(Duration),
    /// No automatic restart.
    Never,
}

impl FromStr for RestartAfter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "never" { Ok(Self::Never) } else { time(text).map(Self::After) }
    }
}

fn time(text: &str) -> Result<Duration, String> {
    let units = [("ms", 1), ("s", 1000), ("m", 60_000)];
    let split = units.iter().find_map(|(unit, millis)| Some((text.strip_suffix(unit)?, millis)));
    let (number, millis) = split.ok_or("expected a duration with a unit, such as 500ms, 2s or 1m")?;
    let number: u64 = number.trim().parse().map_err(|_| format!("{number:?} is not a whole number"))?;
    let millis = number.checked_mul(*millis).filter(|millis| *millis <= DAY_MILLIS);
    Ok(Duration::from_millis(millis.ok_or("the maximum is one day (1440m)")?))
}

const DAY_MILLIS: u64 = 24 * 60 * 60 * 1000;

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn times_are_read_with_their_units() {
        let after = |millis| Ok(RestartAfter::After(Duration::from_millis(millis)));
        assert_eq!("2s".parse(), after(2000));
        assert_eq!("500ms".parse(), after(500));
        assert_eq!("1m".parse(), after(60_000));
        assert_eq!("never".parse(), Ok(RestartAfter::Never));
        for wrong in ["", "2", "s", "-1s", "1.5s", "99999999999999999999s", "25000000000000m", "1441m"] {
            assert!(wrong.parse::<RestartAfter>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_cluster_has_at_most_nine_nodes() {
        assert!(Cli::try_parse_from(["cluster", "--nodes", "9"]).is_ok());
        assert!(Cli::try_parse_from(["cluster", "--nodes", "10"]).is_err());
    }
}
