//! Runs two clusters of real processes under load, through the events of a deployment's later life.
//!
//! usage: `unshare --mount quorate-soak run MINUTES`. It needs Linux, and root to mount the disk that it
//! fills. The nodes use only `quorate::Cluster`, and the operator only signals, the routes and
//! `quorate-admin`. A failed run keeps its directory and logs.

mod deployment;
mod load;
mod node;
mod scenario;

use std::env;
use std::process::ExitCode;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn ensure(holds: bool, problem: impl Into<String>) -> Result {
    if holds { Ok(()) } else { Err(problem.into().into()) }
}

#[tokio::main]
async fn run(role: &str, argument: &str) -> Result {
    match role {
        "node" => node::serve(argument).await,
        "run" => scenario::run(Duration::from_secs(60 * argument.parse::<u64>()?)).await,
        _ => Err("usage: quorate-soak run MINUTES".into()),
    }
}

fn main() -> ExitCode {
    let word = |position| env::args().nth(position).unwrap_or_default();
    if word(1) == "admin" {
        return quorate::admin::run(env::args_os().skip(1));
    }
    run(&word(1), &word(2))
        .inspect_err(|error| eprintln!("error: {error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
