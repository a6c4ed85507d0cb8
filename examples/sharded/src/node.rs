//! The `node` command.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, value_parser};
use quorate_net::Endpoint;
use quorate_sharded::raft::seed::Autopilot;
use quorate_sharded::{Config, Handle, Log, Seed, Server};
use quorate_transport::Transport;
use quorate_transport::error::AddressError;
use tokio::time::timeout;
use tracing::Level;

use crate::cli::{DEFAULT_CLUSTER, Tuning};
use crate::{BoxError, Store};

#[derive(Args)]
pub(crate) struct Arguments {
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
    /// Also listen on and dial addresses other than loopback. Any host that reaches the node can then read and
    /// change all data.
    #[arg(long)]
    allow_insecure_plaintext: bool,
    #[command(flatten)]
    tuning: Tuning,
    /// How long a node may be silent before its replicas are replaced.
    #[arg(long, default_value_t = 300, value_parser = value_parser!(u64).range(2..=1_000_000))]
    dead_after_seconds: u64,
    /// The least severe messages to log.
    #[arg(long, default_value = "warn")]
    log: Level,
    /// Exit when the parent process closes the standard input.
    #[arg(long, hide = true)]
    exit_with_stdin: bool,
}

/// Settings that react within a second, for a demonstration. Ranges split above `range_bytes`, and merge at a
/// quarter of that.
pub fn config(node: u64, mut seed: Seed, range_bytes: u64, dead_after: Duration) -> Config {
    let second = Duration::from_secs(1);
    seed.interval = second / 5;
    let autopilot = Autopilot::default()
        .with_voters(5)
        .with_stable_after(3 * seed.interval)
        .with_remove_after(dead_after);
    let mut config = Config::new(node, seed.with_autopilot(autopilot));
    (config.interval, config.down_after, config.dead_after) = (second / 5, 2 * second, dead_after);
    let hot_spots = &mut config.hot_spots;
    (hot_spots.split_bytes, hot_spots.merge_bytes) = (range_bytes, range_bytes / 4);
    (hot_spots.window, hot_spots.sustain, hot_spots.cooldown) = (second / 2, second, second / 2);
    hot_spots.merge_after = Some(second);
    // This example's older directories number their groups from 0.
    (config.executor.concurrency_max, config.remote_admin, config.first_group) = (8, true, 0);
    config
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), BoxError> {
    let Arguments {
        id,
        listen,
        data,
        bootstrap,
        join,
        cluster,
        allow_insecure_plaintext,
        tuning,
        dead_after_seconds,
        log,
        exit_with_stdin,
    } = arguments;
    // Reporting a closed stderr on stderr would panic.
    tracing_subscriber::fmt()
        .with_ansi(io::IsTerminal::is_terminal(&io::stderr()))
        .with_max_level(log)
        .with_writer(io::stderr)
        .log_internal_errors(false)
        .init();
    if exit_with_stdin {
        std::thread::spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::exit(0)
        });
    }
    // With this form, a corrupt log stops the node. `Log::open_healing` rebuilds it from the peers.
    let log = Log::open(&data).map_err(|error| format!("{}: {error}", data.display()))?;
    if join.is_none() && !bootstrap && log.groups().is_empty() {
        return Err("the data directory is empty; mount it, or pass --join or --bootstrap".into());
    }
    let mut builder = Endpoint::builder(cluster.into(), u64::from(id).into());
    if allow_insecure_plaintext {
        builder = builder.allow_insecure_plaintext();
    }
    let endpoint = Arc::new(builder.bind(&listen).await?);
    let address =
        endpoint.advertised_address().ok_or("--listen needs an address that other nodes can reach")?;
    println!("listening on {}", endpoint.local_addr());
    if let Some(peer) = &join {
        match endpoint.dial(peer).await {
            Ok(_) => {}
            Err(error @ AddressError::Unreachable { .. }) => {
                eprintln!("waiting for the node of --join: {error}")
            }
            // A member finds the others without it.
            Err(error) if !log.groups().is_empty() => eprintln!("cannot use --join: {error}"),
            Err(error) => {
                return Err(format!("cannot join; check --join, --cluster and --id: {error}").into());
            }
        }
    }
    let mut seed = Seed::new(join.unwrap_or(address), 1);
    seed.may_bootstrap = bootstrap;
    let mut config = config(id.into(), seed, tuning.range_bytes, Duration::from_secs(dead_after_seconds));
    config.executor.bytes_per_second = Some(tuning.move_bytes_per_second);
    Err(report_health(Server::start(config, log, endpoint).await?).await.into())
}

/// Logs why the node is not ready, if that lasts. Returns why it stopped.
async fn report_health(server: Server<Store>) -> String {
    let mut history = [None, None];
    loop {
        if let Ok(stop) = timeout(Duration::from_secs(2), server.stopped()).await {
            return stop.to_string();
        }
        let reason = server.health().err().map(|reason| reason.to_string());
        if let Some(lasting) = reason.as_ref().filter(|_| reason == history[1] && reason != history[0]) {
            tracing::warn!("not ready: {lasting}");
        }
        history = [history[1].take(), reason];
    }
}
