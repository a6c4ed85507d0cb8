//! A service for short links, feature flags and hit counters that adopts quorate one crate at a time.
//!
//! Each module of `steps` is one release of the service, and the first argument selects the release. The
//! guide's chapter `docs/guide/growing.md` explains the steps and lists the settings.

mod database;
mod server;
mod steps;

use std::env;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use axum::BoxError;

fn main() -> ExitCode {
    let step = env::args().nth(1).unwrap_or_default();
    if step == "admin" {
        return quorate::admin::run(env::args_os().skip(1));
    }
    tracing_subscriber::fmt().with_ansi(false).init();
    if let Err(error) = run(&step) {
        eprintln!("error: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

#[tokio::main]
async fn run(step: &str) -> Result<(), BoxError> {
    match step {
        "plain" => steps::plain::run().await,
        "resilience" => steps::resilience::run().await,
        "ring" => steps::ring::run().await,
        "clocks" => steps::clocks::run().await,
        "raft" => steps::raft::run().await,
        "quorum" => steps::quorum::run().await,
        "cluster" => steps::cluster::run().await,
        _ => Err("usage: links plain|resilience|ring|clocks|raft|quorum|cluster|admin".into()),
    }
}

fn setting(name: &str) -> Result<String, String> {
    env::var(name).map_err(|error| format!("{name}: {error}"))
}

/// A path in the directory of this process.
fn data_path(name: &str) -> Result<PathBuf, String> {
    Ok(Path::new(&setting("LINKS_DIRECTORY")?).join(name))
}
