//! The entry point of the `cluster` example.

use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory as _, FromArgMatches as _, Subcommand as _};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::level_filters::LevelFilter;

use crate::cli::{Cli, Internal, NodeOptions, Options, RestartAfter, StoreKind};
use crate::console::Console;
use crate::directory::{Directory, DirectoryError, Wanted};
use crate::host;
use crate::node::{self, NodeError};
use crate::supervisor::{Cluster, ClusterError, Plan, REFUSE_AFTER, Shutdown};
use crate::tour::{self, Copies, Findings, Report, TourError};

/// Runs the program with the process's arguments.
///
/// The exit code is 0 on success, 1 on failure (a lost write, or a node that cannot run), 2 for invalid
/// arguments, and 130 if a tour or the shutdown was interrupted.
pub fn main() -> ExitCode {
    let about = Cli::command().get_about().cloned().unwrap_or_default();
    let matches = host::Command::augment_subcommands(Cli::command()).about(about).get_matches();
    if let Ok(command) = host::Command::from_arg_matches(&matches) {
        return run_host(command);
    }
    let cli = Cli::read(std::env::args_os()).unwrap_or_else(|error| error.exit());
    start_tracing(LevelFilter::OFF);
    match cli.internal {
        Some(Internal::Node(options)) => run_node(options),
        None => run_cluster(cli.options),
    }
}

fn run_host(command: host::Command) -> ExitCode {
    start_tracing(LevelFilter::INFO);
    match node_runtime().map_err(Into::into).and_then(|runtime| runtime.block_on(command.run())) {
        Ok(text) => {
            Console::default().line(text);
            ExitCode::SUCCESS
        }
        Err(error) => fail(error),
    }
}

pub(crate) fn run_node(options: NodeOptions) -> ExitCode {
    let id = options.id;
    let run = || -> Result<(), NodeError> { node_runtime()?.block_on(node::run(options)) };
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(format_args!("node {id}: {error}")),
    }
}

fn run_cluster(options: Options) -> ExitCode {
    let console = Console::default();
    let run = || -> Result<End, AppError> {
        parent_runtime().map_err(ClusterError::Io)?.block_on(supervise(options, &console))
    };
    let conclude = |table: &dyn Display, is_clean| {
        console.line(table);
        if is_clean { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    };
    match run() {
        Ok(End::Asked) => ExitCode::SUCCESS,
        Ok(End::Interrupted) => ExitCode::from(130),
        Ok(End::Reported(report)) => conclude(&report, report.is_clean()),
        Ok(End::Soaked(findings)) => conclude(&findings, findings.is_clean()),
        Err(error) => fail(error),
    }
}

/// Why a cluster stopped.
enum End {
    /// A signal requested a normal shutdown.
    Asked,
    /// A signal interrupted unfinished work or the shutdown.
    Interrupted,
    Reported(Report),
    Soaked(Findings),
}

async fn supervise(options: Options, console: &Console) -> Result<End, AppError> {
    let mut signals = Signals::new().map_err(ClusterError::Io)?;

    let loads = options.tour || options.cycles.is_some();
    let has_work = loads || options.soak.is_some();
    let items =
        if loads { tour::read(options.load.as_deref()).map_err(TourError::Input)? } else { Vec::new() };
    let Options { nodes, store, replicas, level, .. } = options;
    let directory = Directory::open(options.dir.as_deref(), Wanted { nodes, store, replicas, level })?;
    if has_work && directory.nodes() < 3 {
        return Err(AppError::TooFew(directory.nodes()));
    }
    if options.soak.is_some() && directory.store() != StoreKind::Quorum {
        return Err(AppError::NoQuorums);
    }
    let seed = match options.seed {
        Some(seed) => seed,
        None => getrandom::u64().map_err(|error| AppError::Random(error.to_string()))?,
    };
    let program = std::env::current_exe().map_err(ClusterError::Io)?;
    let plan = Plan {
        program,
        restart_after: restart_after(&options),
        console: console.clone(),
        refuse_after: REFUSE_AFTER,
        faulty: false,
    };
    let copies = Copies::of(&directory);
    let cluster = Cluster::start(directory, plan);

    let work = work(&cluster, &copies, &options, items, seed, console);
    let end = tokio::select! {
        end = work => end,
        () = signals.next() => Ok(None),
    };
    let shutdown = cluster.shutdown(signals.next()).await;
    Ok(match end? {
        Some(end) => end,
        None if has_work || shutdown == Shutdown::ByForce => End::Interrupted,
        None => End::Asked,
    })
}

/// The signals that request a shutdown. A second signal ends the program immediately.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hangup.recv() => {}
        }
    }
}

/// Runs the tour, the cycles or the soak. Without any, the cluster runs indefinitely.
async fn work(
    cluster: &Cluster,
    copies: &Copies,
    options: &Options,
    items: Vec<tour::Item>,
    seed: u64,
    console: &Console,
) -> Result<Option<End>, AppError> {
    // A run ID separates this run's keys and values from those of earlier runs on the same data.
    let run = format!("{:08x}", getrandom::u32().map_err(|error| AppError::Random(error.to_string()))?);
    if let Some(lasting) = options.soak {
        return Ok(Some(End::Soaked(tour::soak(cluster, copies, lasting, seed, &run, console).await?)));
    }
    if let Some(count) = options.cycles {
        console.line(format_args!("seed={seed}"));
        return Ok(Some(End::Reported(tour::cycles(cluster, items, count, seed, run, console).await?)));
    }
    if options.tour {
        let lasting = if options.short { SHORT } else { LONG };
        return Ok(Some(End::Reported(tour::tour(cluster, items, lasting, run, console).await?)));
    }
    let view = cluster.whole().await?;
    if let Some((_, address)) = view.serving().first() {
        console.line(format_args!("redis-cli -p {}", address.port()));
    }
    // From here on, only a failure ends the run.
    let mut view = cluster.watch();
    let failed = view.wait_for(|view| view.failure.is_some()).await.map_err(|_| ClusterError::Gone)?;
    Err(ClusterError::Failed(failed.failure.clone().unwrap_or_default()).into())
}

/// Cycles restart nodes quickly by default. A soak restarts them itself.
fn restart_after(options: &Options) -> RestartAfter {
    match (options.cycles, options.restart_after) {
        _ if options.soak.is_some() => RestartAfter::Never,
        (Some(_), None) => RestartAfter::After(CYCLE_PAUSE),
        (None, None) if options.short => RestartAfter::After(SHORT_PAUSE),
        (None, None) => RestartAfter::After(PAUSE),
        (_, Some(given)) => given,
    }
}

/// Logs to standard error, at the level that QUORATE_LOG names.
pub(crate) fn start_tracing(default: LevelFilter) {
    let level = std::env::var("QUORATE_LOG").ok().and_then(|level| level.parse().ok()).unwrap_or(default);
    tracing_subscriber::fmt()
        .with_max_level(level)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(std::io::stderr)
        // Reporting a closed stderr on stderr would panic.
        .log_internal_errors(false)
        .init();
}

/// Two threads, so that applying a long batch does not delay heartbeats. One thread is about 10% faster when
/// three nodes share two cores, but would risk that.
fn node_runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(2).enable_all().build()
}

/// One thread is enough for the supervisor, which only waits and runs the tour's clients.
fn parent_runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

fn fail(why: impl Display) -> ExitCode {
    // Write once, because the nodes and the supervisor share standard error. Ignore errors, because the pipe
    // may be closed.
    let line = format!("error: {why}\n");
    let _ = std::io::stderr().write_all(line.as_bytes());
    ExitCode::FAILURE
}

/// An error that ends the program.
#[derive(Debug, thiserror::Error)]
enum AppError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Tour(#[from] TourError),
    #[error("--tour, --cycles and --soak need at least 3 nodes to survive a failure; the cluster has {0}")]
    TooFew(u64),
    #[error("--soak requires --store quorum")]
    NoQuorums,
    #[error("cannot get random bytes from the operating system: {0}")]
    Random(String),
}

const LONG: Duration = Duration::from_secs(10);
const SHORT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_secs(2);
const SHORT_PAUSE: Duration = Duration::from_millis(500);
const CYCLE_PAUSE: Duration = Duration::from_millis(100);
