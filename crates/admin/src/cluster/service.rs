//! Runs a command on one service, with the client of that service's kind.

use quorate_operator::layout::group_of;
use quorate_raft::NodeId;
use quorate_raft::client::ClientError;

use super::nodes::{Nodes, Service};
use crate::arguments::Command;
use crate::connect::Connection;
use crate::kind::Kind;
use crate::output::Report;
use crate::progress::with_progress;
#[cfg(feature = "quorum")]
use crate::quorum::service::run as leaderless;
#[cfg(feature = "sharded")]
use crate::sharded::service::run as sharded;
use crate::{Failure, commands};

pub(super) async fn run(nodes: &Nodes<'_>, service: &Service, command: &Command) -> Result<Report, Failure> {
    let connection = nodes.connection;
    let name = &service.name;
    if service.kind == Kind::Group {
        return commands::run(&connection.raft(group_of(name))?, command).await;
    }
    if let Command::SafeToStop { node, wait, reserve } = command {
        let ask = async |time| nodes.reserve_stop(*node, Some(name), time).await;
        return commands::safe_to_stop(ask, *node, *wait, *reserve).await;
    }
    let work = async {
        match service.kind {
            Kind::Sharded => sharded(connection, name, command).await,
            _ => leaderless(connection, name, command).await,
        }
    };
    with_progress(work, async || format!("waiting for `{name}`")).await
}

/// Makes a service do without these nodes, and gives up the writes that only they held. Returns a line for
/// each change.
///
/// After a [transient](ClientError::is_transient) error, the caller tries again.
pub(super) async fn give_up(
    connection: &Connection,
    service: &Service,
    lost: &[NodeId],
) -> Result<Vec<String>, ClientError> {
    match service.kind {
        // Without a majority it does not run, so `recover` has done this before its start.
        Kind::Group => Ok(Vec::new()),
        #[cfg(feature = "sharded")]
        Kind::Sharded => crate::sharded::service::give_up(connection, lost).await,
        #[cfg(feature = "quorum")]
        Kind::Leaderless => crate::quorum::service::give_up(connection, lost).await,
        #[cfg(not(all(feature = "sharded", feature = "quorum")))]
        _ => {
            let _ = (connection, lost);
            Err(missing_feature(&service.name))
        }
    }
}

/// Returns the number of each key's replicas once they have their data, or `None` for a Raft group.
pub(super) async fn raise_replicas(
    connection: &Connection,
    service: &Service,
) -> Result<Option<usize>, Failure> {
    match service.kind {
        Kind::Group => Ok(None),
        #[cfg(feature = "sharded")]
        Kind::Sharded => crate::sharded::service::raise_replicas(connection).await.map(Some),
        #[cfg(feature = "quorum")]
        Kind::Leaderless => crate::quorum::service::raise_replicas(connection).await.map(Some),
        #[cfg(not(all(feature = "sharded", feature = "quorum")))]
        _ => {
            let _ = connection;
            Err(missing_feature(&service.name).into())
        }
    }
}

#[cfg(not(feature = "sharded"))]
async fn sharded(_: &Connection, name: &str, _: &Command) -> Result<Report, Failure> {
    Err(missing_feature(name).into())
}

#[cfg(not(feature = "quorum"))]
async fn leaderless(_: &Connection, name: &str, _: &Command) -> Result<Report, Failure> {
    Err(missing_feature(name).into())
}

#[cfg(not(all(feature = "sharded", feature = "quorum")))]
fn missing_feature(name: &str) -> ClientError {
    let remedy = "build quorate-admin with the features `sharded` and `quorum`";
    ClientError::Refused(format!("this build cannot administer the kind of `{name}`; {remedy}"))
}
