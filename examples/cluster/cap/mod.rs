//! Demonstrates the CAP theorem by partitioning real processes, with Raft and with quorums at level ONE.
//!
//! Two of five nodes are partitioned for a few seconds. One client on each side writes the same key, and one
//! client per node reads it. With Raft, the minority rejects requests and later adopts the majority's value.
//! At level ONE, both sides stay available and diverge; after healing, both values are siblings. The exit
//! code is 1 if any of this is not observed.

mod picture;
mod story;
mod watch;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};

use self::story::Story;
use self::watch::Watch;
use crate::app::{run_node, start_tracing};
use crate::cli::{Internal, LevelName, RestartAfter, StoreKind};
use crate::console::Console;
use crate::directory::{Directory, DirectoryError, Wanted};
use crate::supervisor::{Cluster, ClusterError, Plan};

/// The CAP theorem on real processes: one partition against raft, and against quorums at level ONE.
#[derive(Debug, Parser)]
#[command(name = "cap", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    internal: Option<Internal>,
    /// Where the picture goes [default: target/cap.svg]
    #[arg(long)]
    picture: Option<PathBuf>,
}

/// Runs the program. The exit code is 0 if all expected behaviour was observed, otherwise 1.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    start_tracing(tracing::level_filters::LevelFilter::OFF);
    if let Some(Internal::Node(options)) = cli.internal {
        return run_node(options);
    }
    let console = Console::default();
    let show = || -> Result<bool, CapError> {
        let program = std::env::current_exe()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let file = cli.picture.unwrap_or_else(default_file);
        runtime.block_on(async { timeout(LONGEST, show(&program, &file, &console)).await })?
    };
    match show() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            console.line(format_args!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Runs the demonstration, starting nodes as `program node …`. Returns whether all expectations held.
///
/// # Errors
///
/// Returns [`CapError`] if the demonstration could not finish.
pub async fn show(program: &Path, picture: &Path, console: &Console) -> Result<bool, CapError> {
    console.line("five processes; two of them are cut off from the other three");
    let raft = run(StoreKind::Raft, None, program, console).await?;
    let quorum = run(StoreKind::Quorum, Some(raft.minority.clone()), program, console).await?;
    console.line(story::table(&raft, &quorum));
    if let Some(folder) = picture.parent() {
        std::fs::create_dir_all(folder)?;
    }
    std::fs::write(picture, picture::draw(&raft, &quorum))?;
    console.line(format_args!("picture: {}", picture.display()));
    let missing: Vec<&str> = raft.missing(StoreKind::Raft).chain(quorum.missing(StoreKind::Quorum)).collect();
    for what in &missing {
        console.line(format_args!("not observed: {what}"));
    }
    Ok(missing.is_empty())
}

/// Runs one cluster through a partition and its healing.
async fn run(
    store: StoreKind,
    minority: Option<Vec<u64>>,
    program: &Path,
    console: &Console,
) -> Result<Story, CapError> {
    let chosen = store == StoreKind::Quorum;
    let (replicas, level) = (chosen.then_some(NODES as u8), chosen.then_some(LevelName::One));
    let directory =
        Directory::open(None, Wanted { nodes: Some(NODES), store: Some(store), replicas, level })?;
    let plan = Plan {
        program: program.to_owned(),
        restart_after: RestartAfter::Never,
        console: Console::silent(),
        refuse_after: REFUSE_AFTER,
        faulty: true,
    };
    let cluster = Cluster::start(directory, plan);
    let view = cluster.whole().await?;
    // Put the leader on the minority side, which is the worst case.
    let leader = view.leader.map_or(1, |(leader, _)| leader);
    let minority = minority.unwrap_or_else(|| vec![leader, leader % NODES + 1]);
    let majority: Vec<u64> = (1..=NODES).filter(|node| !minority.contains(node)).collect();
    console.line(format_args!("{store}: cutting off {minority:?} from {majority:?}"));

    let watch = Watch::start(&view.serving());
    watch.write(minority[0], BEFORE).await;
    watch.until_all(|read| read == [BEFORE]).await;
    sleep(PAUSE).await;
    cluster.cut(minority.clone()).await?;
    let cut = watch.now();
    // Messages that were in flight when the partition began may still arrive.
    sleep(SETTLE).await;
    let end = Instant::now() + CUT;
    let writing = async |node: u64, value: &str| {
        while Instant::now() < end {
            watch.write(node, value).await;
            sleep(WRITE_EACH).await;
        }
    };
    tokio::join!(writing(minority[0], LEFT), writing(majority[0], RIGHT));
    let healed = watch.now();
    cluster.heal().await?;
    let agreed = watch.until_all_agree().await;
    sleep(PAUSE).await;
    let mut joined = None;
    if agreed.as_ref().is_some_and(|values| values.len() > 1) {
        watch.write(majority[0], JOINED).await;
        joined = watch.until_all(|read| read == [JOINED]).await;
        sleep(PAUSE).await;
    }
    let seen = watch.finish().await;
    cluster.shutdown(std::future::pending()).await;
    Ok(Story { minority, majority, seen, cut: cut + SETTLE, healed, agreed, joined })
}

/// A file in Cargo's target directory.
fn default_file() -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from);
    target.join("cap.svg")
}

/// An error that stopped the demonstration.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CapError {
    /// An I/O operation failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The data directory could not be created.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The cluster failed.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The demonstration timed out.
    #[error("the demonstration timed out after {} s", LONGEST.as_secs())]
    Slow(#[from] tokio::time::error::Elapsed),
}

/// The key that all clients use. The quorum store keeps its concurrent values as siblings.
const KEY: &str = "causal:cart";
const BEFORE: &str = "bread";
const LEFT: &str = "milk";
const RIGHT: &str = "wine";
const JOINED: &str = "milk and wine";

const NODES: u64 = 5;
const LONGEST: Duration = Duration::from_secs(55);
const PAUSE: Duration = Duration::from_millis(500);
const SETTLE: Duration = Duration::from_millis(100);
/// The partition's duration. Raft's majority needs part of it to elect a leader.
const CUT: Duration = Duration::from_secs(4);
const WRITE_EACH: Duration = Duration::from_millis(250);
/// Shorter than the partition. A node holds a write this long while it waits for a leader, and would apply it
/// if the partition healed first.
const REFUSE_AFTER: Duration = Duration::from_millis(900);
