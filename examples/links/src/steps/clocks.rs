//! Step 3: a hybrid logical clock gives each link its code, so a failed write can be retried.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::post;
use axum::{BoxError, Router};
use quorate::clocks::hybrid::UniqueStamp;
use quorate::clocks::{HybridClock, NodeId, WallSource};

use super::resilience;
use super::ring::{self, Peers};
use crate::data_path;
use crate::database::Database;
use crate::server::{Reply, serve};

pub(crate) async fn run() -> Result<(), BoxError> {
    let peers = Peers::connect().await?;
    serve(resilience::shed_load(link_routes(&peers)?)?, || true).await?;
    peers.disconnect().await;
    Ok(())
}

pub(super) fn link_routes(peers: &Peers) -> Result<Router, BoxError> {
    let database = resilience::database()?;
    Ok(shorten_route(peers.node, database.clone())?.merge(ring::follow_route(peers, database)?))
}

struct Codes {
    clock: HybridClock<WallSource>,
    node: NodeId,
    database: Database,
}

pub(super) fn shorten_route(node: NodeId, database: Database) -> Result<Router, BoxError> {
    let codes = Codes { clock: HybridClock::open(data_path("clock")?)?, node, database };
    Ok(Router::new().route("/links", post(shorten)).with_state(Arc::new(codes)))
}

async fn shorten(State(codes): State<Arc<Codes>>, target: String) -> Reply<String> {
    let code = UniqueStamp::new(codes.clock.now()?, codes.node).to_string();
    codes.database.put(&code, target).await?;
    Ok(code)
}
