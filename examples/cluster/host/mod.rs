//! The commands for running one Raft node per host.

pub(crate) mod admin;
mod serve;

use std::path::PathBuf;

use clap::Subcommand;
use quorate_raft::Log;
use quorate_raft::recovery::{Backup, force_recover};

type Failure = Box<dyn std::error::Error>;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run one Raft node
    Serve(serve::Options),
    /// List or change members, transfer leadership or take a backup
    Admin(admin::Options),
    /// Fill an empty directory from a backup, as the only voter of a new cluster
    Restore {
        /// The ID that the node will have
        #[arg(long)]
        id: u64,
        /// The new data directory
        #[arg(long)]
        dir: PathBuf,
        /// The backup file
        file: PathBuf,
    },
    /// Make a stopped node the only voter of a new cluster, after a majority was lost
    Recover {
        /// The node's ID
        #[arg(long)]
        id: u64,
        /// The node's data directory
        #[arg(long)]
        dir: PathBuf,
        /// Confirm that writes which had not reached this node are lost
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
}

impl Command {
    /// Returns what to print.
    pub(crate) async fn run(self) -> Result<String, Failure> {
        let (id, last) = match self {
            Self::Serve(options) => return serve::run(options).await,
            Self::Admin(options) => return admin::send(options).await,
            Self::Restore { id, dir, file } => {
                let backup = Backup::load(file)?;
                backup.restore(Log::open(dir)?, id)?;
                (id, backup.last())
            }
            Self::Recover { dir, .. } if !dir.is_dir() => {
                return Err(format!("{dir:?} is not a directory").into());
            }
            Self::Recover { id, dir, .. } => (id, force_recover(Log::open(dir)?, id)?),
        };
        Ok(format!(
            "node {id} is the only voter of a new cluster, with the log up to {last}; start it with `serve`"
        ))
    }
}

/// Parses `ID=HOST:PORT`.
fn member(text: &str) -> Result<(u64, String), &'static str> {
    let parse = || {
        let (id, address) = text.split_once('=')?;
        let (host, port) = address.trim().rsplit_once(':')?;
        let port: std::num::NonZeroU16 = port.parse().ok()?;
        let is_host = !host.is_empty() && !host.contains(['/', '=', ' ']);
        is_host.then_some((id.trim().parse().ok()?, format!("{host}:{port}")))
    };
    parse().ok_or("expected ID=HOST:PORT, such as 2=db2:7000")
}
