//! Administration. The client sends its words as the Redis command `RAFT`, and the node parses them again.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Parser};
use quorate_core::Outcome;
use quorate_raft::Node;
use quorate_raft::error::AdminError;
use quorate_raft::members::Change;
use quorate_raft::recovery::Backup;
use redis::{AsyncConnectionConfig, Client};

use super::{Failure, member};
use crate::resp::Token;
use crate::store::Store;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The Redis address of any member
    #[arg(long, global = true, default_value = "127.0.0.1:6379")]
    at: String,
    #[command(subcommand)]
    request: Request,
}

#[derive(Debug, Parser)]
enum Request {
    /// List the members with their role and lag
    Members {
        /// Show this node's own view and log position, which needs no leader
        #[arg(long)]
        local: bool,
    },
    /// Change the membership, and wait until the change is committed
    #[command(arg_required_else_help = true)]
    Change {
        /// Add voters, or promote learners
        #[arg(long, value_name = "ID=HOST:PORT", value_delimiter = ',', value_parser = member)]
        add: Vec<(u64, String)>,
        /// Add learners, or demote voters
        #[arg(long, value_name = "ID=HOST:PORT", value_delimiter = ',', value_parser = member)]
        learner: Vec<(u64, String)>,
        /// Change the addresses of members
        #[arg(long, value_name = "ID=HOST:PORT", value_delimiter = ',', value_parser = member)]
        address: Vec<(u64, String)>,
        /// Remove members
        #[arg(long, value_name = "ID", value_delimiter = ',')]
        remove: Vec<u64>,
        /// Fail unless `members` still shows this version
        #[arg(long)]
        if_version: Option<u64>,
    },
    /// Make a voter the leader
    Transfer { id: u64 },
    /// Save a backup to a new file on this host
    Backup { file: PathBuf },
}

#[derive(Parser)]
#[command(name = "RAFT")]
struct Received {
    #[command(flatten)]
    options: Options,
}

pub(super) async fn send(Options { at, request }: Options) -> Result<String, Failure> {
    // The words after `cluster admin`.
    let words: Vec<_> = std::env::args_os().skip(2).map(|word| word.into_encoded_bytes()).collect();
    let config = AsyncConnectionConfig::new().set_response_timeout(Some(RESPONSE_TIMEOUT));
    let client = Client::open(format!("redis://{at}/"))?;
    let connection = client.get_multiplexed_async_connection_with_config(&config).await;
    let mut connection =
        connection.map_err(|error| format!("cannot reach a node's Redis port at {at}: {error}"))?;
    let reply: Vec<u8> =
        redis::cmd("RAFT").arg(words).query_async(&mut connection).await.map_err(|error| {
            error
                .detail()
                .map_or_else(|| format!("outcome unknown: no answer from {at}: {error}"), str::to_owned)
        })?;
    let Request::Backup { file } = request else { return Ok(String::from_utf8(reply)?) };
    let backup = Backup::from_bytes(reply)?;
    backup.save(&file)?;
    Ok(format!("saved the state as of entry {} to {}", backup.last(), file.display()))
}

/// Answers `RAFT ...`. A backup is returned to the client; the node writes no file.
pub(crate) async fn answer(node: &Node<Store>, words: &[Bytes]) -> Token {
    let failed = |code: &str, error: &dyn std::fmt::Display| Token::Error(format!("{code} {error}").into());
    let request =
        match Received::try_parse_from(words.iter().map(|word| String::from_utf8_lossy(word).into_owned())) {
            Ok(received) => received.options.request,
            Err(error) => return failed("ERR", &error),
        };
    let text: Result<String, AdminError> = match request {
        Request::Backup { .. } => {
            return node
                .backup()
                .await
                .map_or_else(|error| failed("ERR", &error), |backup| Token::Bulk(backup.to_bytes()));
        }
        Request::Members { local: false } => node.members().await.map(|members| members.to_string()),
        Request::Members { local: true } => {
            node.local_members().await.map(|members| format!("last={} {members}", node.status().last))
        }
        Request::Transfer { id } => node.transfer_leadership(id).await.map(|()| format!("leader={id}")),
        Request::Change { add, learner, address, remove, if_version } => {
            let mut change = remove.into_iter().fold(Change::new(), Change::remove);
            change = add.into_iter().fold(change, |change, (id, at)| change.add_voter(id, at));
            change = learner.into_iter().fold(change, |change, (id, at)| change.add_learner(id, at));
            change = address.into_iter().fold(change, |change, (id, at)| change.set_address(id, at));
            change = if_version.into_iter().fold(change, Change::if_version);
            if change == Change::new() {
                return failed("ERR", &"nothing to change; see `admin change --help`");
            }
            node.change_members(change).await.map(|members| members.to_string())
        }
    };
    match text {
        Ok(text) => Token::Bulk(text.into()),
        Err(error) => failed(if error.outcome() == Outcome::Unknown { "UNKNOWN" } else { "ERR" }, &error),
    }
}

/// Longer than the node's `change_timeout`, so that the node reports the outcome.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
