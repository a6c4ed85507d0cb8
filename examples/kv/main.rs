//! One node of a durable key-value store with encrypted traffic. README.md lists its settings.

use std::process::ExitCode;

use quorate::cluster::{Cluster, Config, Error};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

async fn serve() -> Result<(), Error> {
    let config = match std::env::args_os().nth(1) {
        Some(file) => Config::from_file(file)?.with_env()?,
        None => Config::from_env()?,
    };
    let cluster = Cluster::start(config).await?;
    cluster.kv("kv").await?;
    cluster.run().await
}

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_ansi(false).init();
    serve()
        .await
        .inspect_err(|error| eprintln!("error: {error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
