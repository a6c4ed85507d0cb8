//! The command line.

use std::ffi::OsString;
use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Args, CommandFactory as _, Parser, Subcommand, ValueEnum};

/// A replicated key-value store of several processes on this machine, which any Redis client can talk to.
#[derive(Debug, Parser)]
#[command(name = "cluster", args_conflicts_with_subcommands = true)]
pub struct Cli {
    /// What the program is started with by itself.
    #[command(subcommand)]
    pub internal: Option<Internal>,
    /// What people start it with.
    #[command(flatten)]
    pub options: Options,
}

impl Cli {
    /// Reads the command line.
    ///
    /// # Errors
    ///
    /// What is wrong with it, or the help that was asked for.
    pub fn read<T: Into<OsString> + Clone>(args: impl IntoIterator<Item = T>) -> Result<Self, clap::Error> {
        let cli = Self::try_parse_from(args)?;
        let Options { cycles, restart_after, .. } = &cli.options;
        if cycles.is_some() && *restart_after == Some(RestartAfter::Never) {
            let why = "the cycles wait until killed nodes are back: \
                       --cycles can't be used with --restart-after never";
            return Err(Self::command().error(ErrorKind::ArgumentConflict, why));
        }
        Ok(cli)
    }
}

/// The program as its own child.
#[derive(Debug, Subcommand)]
pub enum Internal {
    /// One node. It takes orders on its standard input and ends with it.
    #[command(hide = true)]
    Node(NodeOptions),
}

/// How the cluster is run.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// How many nodes, 1 to 9 [default: 3, or as many as the data directory has]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=9))]
    pub nodes: Option<u64>,
    /// What keeps the data: one log that all agree on, or quorums without a leader [default: raft, or what the
    /// data directory has]
    #[arg(long)]
    pub store: Option<StoreKind>,
    /// With --store quorum, how many replicas must have answered; the data directory remembers it until another is given
    /// [default: quorum, or what the data directory has]
    #[arg(long)]
    pub level: Option<LevelName>,
    /// With --store quorum, how many nodes have a copy of each key [default: 3, or all if they are fewer]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub replicas: Option<u8>,
    /// Where the data is kept [default: a temporary directory that is removed at the end]
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// When a node that died is started again: a time as 2s or 500ms, or never [default: 2s]
    #[arg(long, value_name = "TIME")]
    pub restart_after: Option<RestartAfter>,
    /// Show what the cluster is for: load it, kill the leader, look whether anything was lost
    #[arg(long, conflicts_with = "cycles")]
    pub tour: bool,
    /// What the tour and the cycles load: the lines of this file [default: the packages of Cargo.lock]
    #[arg(long)]
    pub load: Option<PathBuf>,
    /// Kill or halt random nodes this many times under load, then look whether anything was lost
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub cycles: Option<u32>,
    /// With --store quorum: kill and halt random nodes under load for this time, 30m at most, then check the history of
    /// the clients and compare the replicas
    #[arg(long, value_name = "TIME", value_parser = soak_time)]
    #[arg(conflicts_with_all = ["tour", "cycles", "load", "restart_after"])]
    pub soak: Option<Duration>,
    /// What chance does in the cycles and the soak [default: drawn]
    #[arg(long)]
    pub seed: Option<u64>,
    /// A tour of a few seconds, for tests
    #[arg(long, hide = true)]
    pub short: bool,
}

/// How one node is run.
#[derive(Clone, Debug, Args)]
pub struct NodeOptions {
    /// The node's number.
    #[arg(long)]
    pub id: u64,
    /// The cluster's name, in hexadecimal.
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
    /// The cluster is being founded.
    #[arg(long)]
    pub found: bool,
    /// What keeps the data.
    #[arg(long)]
    pub store: StoreKind,
    /// How many replicas must have answered.
    #[arg(long, default_value = "quorum")]
    pub level: LevelName,
    /// How many nodes have a copy of each key.
    #[arg(long, default_value_t = 3)]
    pub replicas: u8,
    /// After how many milliseconds a request that can't be done is refused.
    #[arg(long, default_value_t = 5000)]
    pub refuse_after: u64,
    /// The node can be cut off from others.
    #[arg(long)]
    pub faulty: bool,
}

/// What keeps the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum StoreKind {
    /// One log, and a leader that orders it: quorate-raft.
    Raft,
    /// Overlapping quorums, and no leader: quorate-replication.
    Quorum,
}

/// How many replicas must have answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LevelName {
    /// Any one.
    One,
    /// More than half.
    Quorum,
    /// All.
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

/// When a node that died is started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartAfter {
    /// After this time.
    After(Duration),
    /// Not by itself.
    Never,
}

impl FromStr for RestartAfter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "never" { Ok(Self::Never) } else { time(text).map(Self::After) }
    }
}

fn soak_time(text: &str) -> Result<Duration, String> {
    let time = time(text)?;
    if time <= SOAK_MAX { Ok(time) } else { Err("30m is the longest: the history is kept in memory".into()) }
}

fn time(text: &str) -> Result<Duration, String> {
    let units = [("ms", 1), ("s", 1000), ("m", 60_000)];
    let split = units.iter().find_map(|(unit, millis)| Some((text.strip_suffix(unit)?, millis)));
    let (number, millis) = split.ok_or("give a time with its unit, as 500ms, 2s or 1m")?;
    let number: u64 = number.trim().parse().map_err(|_| format!("{number:?} is not a whole number"))?;
    let millis = number.checked_mul(*millis).filter(|millis| *millis <= DAY_MILLIS);
    Ok(Duration::from_millis(millis.ok_or("a day is the longest time")?))
}

const SOAK_MAX: Duration = Duration::from_secs(30 * 60);
const DAY_MILLIS: u64 = 24 * 60 * 60 * 1000;

#[cfg(test)]
mod tests {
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
    fn a_tour_and_cycles_exclude_each_other() {
        assert!(Cli::try_parse_from(["cluster", "--tour", "--cycles", "3"]).is_err());
        assert!(Cli::try_parse_from(["cluster", "--cycles", "0"]).is_err());
        assert!(Cli::try_parse_from(["cluster", "--nodes", "10"]).is_err());
    }

    #[test]
    fn cycles_without_restarts_are_refused() {
        let error = Cli::read(["cluster", "--cycles", "3", "--restart-after", "never"]).unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("--restart-after never"), "{error}");
        assert!(Cli::read(["cluster", "--cycles", "3", "--restart-after", "1s"]).is_ok());
        assert!(Cli::read(["cluster", "--restart-after", "never"]).is_ok());
    }
}
