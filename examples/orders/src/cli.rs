//! The command line.

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::{Parser, Subcommand, value_parser};
use tracing_subscriber::filter::LevelFilter;

use crate::roles::Role;
use crate::storage::Storage;
use crate::{Result, audit, roles, tour};

/// Places orders while killing the processes that handle them, then checks the charges and the views.
#[derive(Parser)]
#[command(name = "orders")]
struct Cli {
    /// The number of orders to place.
    #[arg(long, default_value_t = 2000, value_parser = value_parser!(u32).range(1..))]
    orders: u32,

    /// The number of times to kill a process.
    #[arg(long, default_value_t = 12)]
    kills: u32,

    #[command(flatten)]
    storage: Storage,

    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Runs parts of the application until standard input ends.
    Run {
        /// The parts to run. Default: all.
        roles: Vec<Role>,
    },
    /// Checks the charges and the views of an earlier run.
    Audit,
}

/// Runs the program with the process's arguments.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    let color = std::io::stderr().is_terminal();
    tracing_subscriber::fmt()
        .with_ansi(color)
        .with_max_level(LevelFilter::WARN)
        .with_writer(std::io::stderr)
        // Reporting a closed stderr on stderr would panic.
        .log_internal_errors(false)
        .init();
    match block_on(run(cli)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", crate::with_causes(&*error));
            ExitCode::FAILURE
        }
    }
}

fn block_on(program: impl Future<Output = Result>) -> Result {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(program);
    // A read of standard input cannot be cancelled.
    runtime.shutdown_background();
    result
}

async fn run(Cli { orders, kills, storage, command }: Cli) -> Result {
    match command {
        None => tour::run(storage, orders, kills).await,
        Some(Command::Run { roles }) => {
            roles::run(&storage, if roles.is_empty() { &Role::ALL } else { &roles }).await
        }
        Some(Command::Audit) => audit::run(&storage).await.map(drop),
    }
}
