#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod arguments;
mod cluster;
mod commands;
mod connect;
mod init;
mod kind;
#[cfg(feature = "kv")]
mod kv;
#[cfg(feature = "offline")]
mod offline;
mod output;
mod progress;
#[cfg(feature = "quorum")]
mod quorum;
#[cfg(any(feature = "quorum", feature = "sharded"))]
mod reports;
#[cfg(feature = "sharded")]
mod sharded;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use quorate_raft::client::ClientError;
use quorate_raft::error::Outcome;

use self::arguments::{Action, Arguments};
use self::output::Report;

type Failure = Box<dyn std::error::Error>;

/// Runs the program with these arguments, of which the first is its name, and returns its exit status.
///
/// It starts a Tokio runtime of its own, so call it outside any.
pub fn run(arguments: impl IntoIterator<Item: Into<OsString> + Clone>) -> ExitCode {
    let words = Vec::<OsString>::from_iter(arguments.into_iter().map(Into::into));
    let arguments = match Arguments::try_parse_from(&words) {
        Ok(arguments) => arguments,
        Err(error) => {
            let _ = error.print();
            if !error.use_stderr() {
                return ExitCode::SUCCESS;
            }
            return Report::error(&error, 2).print(words.iter().any(|word| word == "--json"), 2);
        }
    };
    let (has_effect, result) = match &arguments.action {
        Action::Online(command) => {
            (command.has_effect(), execute(command.has_effect(), cluster::run(&arguments, command)))
        }
        Action::Init => (true, execute(true, init::run(&arguments))),
        Action::Status => (false, execute(false, cluster::status::show(&arguments))),
        Action::Wait(wanted) => (false, execute(false, cluster::status::wait(&arguments, wanted))),
        Action::NodeId { address } => (false, execute(false, cluster::status::node_id(&arguments, address))),
        Action::ReclaimSpace(reclaim) => (true, execute(true, cluster::reclaim::run(&arguments, reclaim))),
        Action::RaiseReplicas(raise) => (true, execute(true, cluster::replicas::run(&arguments, raise))),
        Action::Completions { shell } => return completions(*shell).print(false, 1),
        Action::RemoveNode(removal) => (true, execute(true, cluster::removal::run(&arguments, removal))),
        #[cfg(feature = "kv")]
        Action::Kv(command) => (command.has_effect(), kv::run(&arguments, command)),
        #[cfg(feature = "quorum")]
        Action::Quorum(command) => (command.has_effect(), quorum::run(&arguments, command)),
        #[cfg(feature = "sharded")]
        Action::Sharded(command) => {
            (command.has_effect(), execute(command.has_effect(), sharded::run(&arguments, command)))
        }
        #[cfg(feature = "offline")]
        Action::Offline(command) => return offline::run(command, &arguments),
        #[cfg(not(feature = "offline"))]
        Action::Offline(_) => {
            let error = "this build cannot read files; build it with the feature `kv-redb` or `offline`";
            eprintln!("error: {error}");
            return Report::error(&error, 2).print(arguments.json, 2);
        }
    };
    let report = result.unwrap_or_else(|error| {
        let error = connect::explain_unknown_group(&arguments, error);
        eprintln!("error: {}", output::printable(&error.to_string()));
        Report::error(&error, if has_effect && outcome(&error) == Some(Outcome::Unknown) { 3 } else { 1 })
    });
    report.print(arguments.json, if has_effect { 3 } else { 1 })
}

fn completions(shell: clap_complete::Shell) -> Report {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "quorate-admin", &mut script);
    Report { text: String::from_utf8_lossy(&script).into_owned(), json: serde_json::Value::Null, status: 0 }
}

fn outcome(error: &Failure) -> Option<Outcome> {
    #[cfg(feature = "quorum")]
    if let Some(error) = error.downcast_ref::<quorate_quorum::admin::AdminError>() {
        return Some(error.outcome());
    }
    #[cfg(feature = "sharded")]
    if let Some(error) = error.downcast_ref::<quorate_sharded::Error>() {
        return Some(error.outcome());
    }
    if let Some(error) = error.downcast_ref::<quorate_raft::InitError>() {
        return Some(error.outcome());
    }
    error.downcast_ref().map(ClientError::outcome)
}

fn execute(has_effect: bool, work: impl Future<Output = Result<Report, Failure>>) -> Result<Report, Failure> {
    block_on(async {
        tokio::select! {
            biased;
            // Dropping the command removes a partial backup.
            Ok(()) = interrupted() => Err(if has_effect {
                ClientError::Indeterminate("interrupted".to_owned()).into()
            } else {
                "not done: interrupted".into()
            }),
            report = work => report,
        }
    })
}

fn block_on(work: impl Future<Output = Result<Report, Failure>>) -> Result<Report, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

#[cfg(unix)]
async fn interrupted() -> std::io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        result = tokio::signal::ctrl_c() => result,
    }
}

#[cfg(not(unix))]
use tokio::signal::ctrl_c as interrupted;
