//! The command line.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, value_parser};
use quorate_net::{Endpoint, Tcp};
use quorate_raft::{Draws, Log};
use tracing::Level;

use crate::demo::{self, picture, progress, records};
use crate::metadata::State;
use crate::range::Span;
use crate::{BoxError, Client, Settings, Start, serve};

/// An ordered key-value store that splits, merges and moves its ranges while it serves.
///
/// Without a command, it runs a demonstration on four local processes.
#[derive(Parser)]
#[command(name = "sharded", args_conflicts_with_subcommands = true)]
struct Arguments {
    /// The file to load: one line for each key, with a tab before its value [default: generated].
    #[arg(long, conflicts_with = "keys")]
    file: Option<PathBuf>,
    /// How many keys to generate.
    #[arg(long, default_value_t = 30_000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    keys: u32,
    #[command(flatten)]
    tuning: Tuning,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Args)]
pub(crate) struct Tuning {
    /// Ranges split above this size, and merge at a quarter of it.
    #[arg(long, default_value_t = 256 << 10, value_parser = value_parser!(u64).range(1 << 10..=64 << 20))]
    pub(crate) range_bytes: u64,
    /// How fast replicas move. A higher rate rebalances sooner, and delays more requests.
    #[arg(long, default_value_t = 1 << 20, value_parser = value_parser!(u64).range(1..))]
    pub(crate) move_bytes_per_second: u64,
}

#[derive(Subcommand)]
enum Command {
    /// Run one node.
    Node(NodeArguments),
    /// Send a request to a running cluster.
    Client {
        /// The address of any node.
        address: String,
        /// The cluster's ID.
        #[arg(long, default_value_t = DEFAULT_CLUSTER)]
        cluster: u64,
        #[command(subcommand)]
        request: Request,
    },
}

#[derive(Args)]
struct NodeArguments {
    /// The node's ID, which no other node has ever had.
    #[arg(long)]
    id: u32,
    /// The address to listen on, such as 127.0.0.1:7001.
    #[arg(long)]
    listen: String,
    /// The data directory.
    #[arg(long)]
    data: PathBuf,
    /// Form a new cluster. Pass it to one node, at its first start.
    #[arg(long, conflicts_with = "join")]
    bootstrap: bool,
    /// Join the cluster of the node at this address.
    #[arg(long, value_name = "ADDRESS")]
    join: Option<String>,
    /// The cluster's ID. Nodes and clients with another one are refused.
    #[arg(long, default_value_t = DEFAULT_CLUSTER)]
    cluster: u64,
    #[command(flatten)]
    tuning: Tuning,
    /// The least severe messages to log.
    #[arg(long, default_value = "warn")]
    log: Level,
    /// Exit when the parent process closes the standard input.
    #[arg(long, hide = true)]
    exit_with_stdin: bool,
}

#[derive(Subcommand)]
enum Request {
    /// Print a key's value.
    Get { key: String },
    /// Set a key.
    Put { key: String, value: String },
    /// Delete a key.
    Delete { key: String },
    /// Print the keys from START up to, but not including, END.
    Scan { start: Option<String>, end: Option<String> },
    /// Load a file that has one line for each key, with a tab before its value.
    Load { file: PathBuf },
    /// Move all replicas off a node, which may be dead, and remove it.
    Drain { node: u64 },
    /// Draw which node holds which range.
    Status,
}

/// Runs the program with the process's arguments.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // Several nodes share this machine, and the disk has threads of its own.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.map_err(BoxError::from).and_then(|runtime| runtime.block_on(run(arguments))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: Arguments) -> Result<(), BoxError> {
    match arguments.command {
        Some(Command::Node(arguments)) => run_node(arguments).await,
        Some(Command::Client { address, cluster, request }) => {
            send(&connect(cluster, &address).await?, request).await
        }
        // Dropping the demonstration kills its processes and deletes their directories.
        None => tokio::select! {
            result = demo::run(arguments.file, arguments.keys, arguments.tuning) => result,
            _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
        },
    }
}

async fn run_node(arguments: NodeArguments) -> Result<(), BoxError> {
    let NodeArguments { id, listen, data, bootstrap, join, cluster, tuning, log, exit_with_stdin } =
        arguments;
    // Reporting a closed stderr on stderr would panic.
    tracing_subscriber::fmt().with_max_level(log).with_writer(io::stderr).log_internal_errors(false).init();
    if exit_with_stdin {
        std::thread::spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::exit(0)
        });
    }
    let log = Log::open(&data).map_err(|error| format!("{}: {error}", data.display()))?;
    let endpoint = Endpoint::builder(cluster.into(), u64::from(id).into()).bind(&listen).await?;
    println!("listening on {}", endpoint.local_addr());
    let start = join.map_or(if bootstrap { Start::Bootstrap } else { Start::Restart }, Start::Join);
    let mut settings = Settings::new(id.into(), start, tuning.range_bytes, Draws::random()?.seed);
    settings.executor.bytes_per_second = Some(tuning.move_bytes_per_second);
    match serve(settings, Arc::new(endpoint), Arc::new(log)).await? {}
}

pub(crate) async fn connect(cluster: u64, address: &str) -> Result<Client, BoxError> {
    // Clients need unique IDs too. Those of nodes have 32 bits.
    let id = Draws::random()?.seed | 1 << 63;
    let endpoint = Endpoint::builder(cluster.into(), id.into()).start_client(Tcp)?;
    Client::connect(Arc::new(endpoint), address, Duration::from_secs(3)).await
}

async fn send(client: &Client, request: Request) -> Result<(), BoxError> {
    let print = |parts: &[&[u8]]| io::stdout().write_all(&[&parts.join(&b'\t')[..], b"\n"].concat());
    match request {
        Request::Get { key } => print(&[&client.get(key).await?.ok_or("the key does not exist")?])?,
        Request::Put { key, value } => client.put(key, Some(value.into())).await?,
        Request::Delete { key } => client.put(key, None).await?,
        Request::Scan { start, end } => {
            let keys = Span { start: start.unwrap_or_default().into(), end: end.map(Into::into) };
            client.scan(keys).await?.iter().try_for_each(|(key, value)| print(&[key, value]))?;
        }
        Request::Load { file } => progress::load(client, &records::read(&file)?).await?,
        Request::Drain { node } => {
            client.drain(node).await?;
            progress::follow(client, |metadata, _| metadata.nodes[&node].state == State::Removed).await?;
            println!("node {node} is drained and can be stopped");
        }
        Request::Status => println!("{}", picture::draw(client).await?),
    }
    Ok(())
}

pub(crate) const DEFAULT_CLUSTER: u64 = 1;
