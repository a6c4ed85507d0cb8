//! Leads a command to the services of a `quorate::Cluster`, whatever their kinds, or else to a Raft group.

mod all;
mod nodes;
pub(crate) mod reclaim;
pub(crate) mod removal;
pub(crate) mod replicas;
mod service;
pub(crate) mod status;

use std::time::Duration;

use tokio::time::Instant;

use self::nodes::Nodes;
use crate::arguments::{Arguments, Command};
use crate::connect::Connection;
use crate::output::Report;
use crate::{Failure, commands};

pub(crate) async fn run(arguments: &Arguments, command: &Command) -> Result<Report, Failure> {
    let connection = Connection::open(arguments)?;
    let group = connection.raft(arguments.group())?;
    let name = arguments.service();
    if arguments.has_group() || (name.is_none() && !all::covers(command)) {
        return commands::run(&group, command).await;
    }
    // The nodes may still be starting, so the search is a part of `--wait`.
    let start = Instant::now();
    let wait = if let Command::SafeToStop { wait, .. } = command { *wait } else { Duration::ZERO };
    let nodes = Nodes::find(&connection, connection.timeout.max(wait)).await?;
    let command = match *command {
        Command::SafeToStop { node, reserve, .. } => {
            &Command::SafeToStop { node, wait: wait.saturating_sub(start.elapsed()), reserve }
        }
        _ => command,
    };
    if !nodes.is_cluster() {
        return commands::run(&group, command).await;
    }
    let Some(name) = name else { return all::run(&nodes, command).await };
    match nodes.services().iter().find(|service| service.name == name) {
        Some(service) => service::run(&nodes, service, command).await,
        // The Raft client waits for a service that is about to start, and its error lists the others.
        None => commands::run(&group, command).await,
    }
}
