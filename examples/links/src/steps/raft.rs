//! Step 4: feature flags in a Raft group, so each process sees a change as soon as it is acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::put;
use axum::{BoxError, Router};
use quorate::raft::handle::Replicated;
use quorate::raft::{ApplyContext, Config, Log, Node, Seed, SerdeStateMachine};
use serde::{Deserialize, Serialize};

use super::ring::Peers;
use super::{clocks, resilience};
use crate::data_path;
use crate::server::{Reply, serve};

/// How long a stopping process waits until the other processes can do without it.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn run() -> Result<(), BoxError> {
    let peers = Peers::connect().await?;
    let flags = start(&peers).await?;
    let router = clocks::link_routes(&peers)?.merge(flag_routes(flags.clone()));
    // The group forms only after the last process runs this release, so `/ready` must not wait for the group.
    serve(resilience::shed_load(router)?, || true).await?;
    stop(flags).await;
    peers.disconnect().await;
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Flags {
    values: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    Set { name: String, value: String },
}

impl SerdeStateMachine for Flags {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, Command::Set { name, value }: Command, _: &ApplyContext) {
        self.values.insert(name, value);
    }
}

pub(super) async fn start(peers: &Peers) -> Result<Node<Flags>, BoxError> {
    let config = Config::new(peers.node).seed(Seed::new(&peers.addresses, peers.members.len()));
    let log = Log::open_healing(data_path("flags")?)?;
    Ok(Node::start(config, log, Flags::default(), peers.endpoint.clone()).await?)
}

pub(super) async fn stop(flags: Node<Flags>) {
    if let Err(reason) = flags.shutdown_when_safe(STOP_TIMEOUT).await {
        tracing::warn!(%reason, "stopping the flags anyway");
        flags.shutdown().await;
    }
}

pub(super) fn flag_routes(flags: Node<Flags>) -> Router {
    Router::new().route("/flags/{name}", put(set_flag).get(flag)).with_state(flags)
}

async fn set_flag(State(flags): State<Node<Flags>>, Path(name): Path<String>, value: String) -> Reply<()> {
    Ok(flags.propose(Command::Set { name, value }).await?)
}

async fn flag(
    State(flags): State<Node<Flags>>,
    Path(name): Path<String>,
) -> Reply<Result<String, StatusCode>> {
    let value = flags.read(move |flags| flags.values.get(&name).cloned()).await?;
    Ok(value.ok_or(StatusCode::NOT_FOUND))
}
