//! The entry point of the `cluster` example.

use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser as _, Subcommand as _};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::level_filters::LevelFilter;

use crate::cli::{Cli, Internal, NodeOptions, Options};
use crate::console::Console;
use crate::directory::{Directory, DirectoryError, Wanted};
use crate::host;
use crate::node::{self, NodeError};
use crate::supervisor::{Cluster, ClusterError, Plan, REFUSE_AFTER, Shutdown};

/// Runs the program with the process's arguments.
///
/// The exit code is 0 on success, 1 if a node cannot run, 2 for invalid arguments, and 130 if the shutdown was
/// interrupted.
pub fn main() -> ExitCode {
    let about = Cli::command().get_about().cloned().unwrap_or_default();
    let matches = host::Command::augment_subcommands(Cli::command()).about(about).get_matches();
    if let Ok(command) = host::Command::from_arg_matches(&matches) {
        return run_host(command);
    }
    let cli = Cli::parse();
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
    let run = || parent_runtime().map_err(ClusterError::Io)?.block_on(supervise(options));
    match run() {
        Ok(Shutdown::InOrder) => ExitCode::SUCCESS,
        Ok(Shutdown::ByForce) => ExitCode::from(130),
        Err(error) => fail(error),
    }
}

/// Runs a local cluster until a signal arrives or a node cannot run.
async fn supervise(options: Options) -> Result<Shutdown, AppError> {
    let mut signals = Signals::new().map_err(ClusterError::Io)?;
    let Options { nodes, store, replicas, level, dir, restart_after } = options;
    let directory = Directory::open(dir.as_deref(), Wanted { nodes, store, replicas, level })?;
    let plan = Plan {
        program: std::env::current_exe().map_err(ClusterError::Io)?,
        restart_after,
        console: Console::default(),
        refuse_after: REFUSE_AFTER,
        faulty: false,
    };
    let cluster = Cluster::start(directory, plan);
    let end = tokio::select! {
        end = serve(&cluster) => end,
        () = signals.next() => Ok(()),
    };
    let shutdown = cluster.shutdown(signals.next()).await;
    end?;
    Ok(shutdown)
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

/// Prints how to connect once the cluster is up.
async fn serve(cluster: &Cluster) -> Result<(), ClusterError> {
    let view = cluster.whole().await?;
    if let Some((_, address)) = view.serving().first() {
        Console::default().line(format_args!("redis-cli -p {}", address.port()));
    }
    // From here on, only a failure ends the run.
    let mut view = cluster.watch();
    let failed = view.wait_for(|view| view.failure.is_some()).await.map_err(|_| ClusterError::Gone)?;
    Err(ClusterError::Failed(failed.failure.clone().unwrap_or_default()))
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

/// One thread is enough for the supervisor, which only waits.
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
}
