//! Step 5: hit counters in a leaderless store. This release also prepares the move to `Cluster`: it allows
//! backups, and can pause its writes.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{post, put};
use axum::{BoxError, Router};
use quorate::raft::client::Server;
use quorate::replication::quorum::crdt::Counter;
use quorate::replication::quorum::handle::{Handle, Replicated};
use quorate::replication::quorum::storage::Redb;
use quorate::replication::quorum::{Config, Keyspace, Seed, Store, admin};
use tokio::sync::RwLock;

use super::raft::{self, STOP_TIMEOUT};
use super::ring::Peers;
use super::{clocks, resilience};
use crate::data_path;
use crate::server::{Reply, serve};

pub(crate) async fn run() -> Result<(), BoxError> {
    let peers = Peers::connect().await?;
    let flags = raft::start(&peers).await?;
    let store = start(&peers).await?;
    let _flags_admin = Server::admin_only(&flags)?;
    let _store_admin = admin::Server::start(&store, peers.endpoint.clone())?;

    let stored = raft::flag_routes(flags.clone()).merge(hit_routes(store.counter("hits")?));
    let router = clocks::link_routes(&peers)?.merge(with_pause(stored));
    let checked = flags.clone();
    serve(resilience::shed_load(router)?, move || checked.health().is_ok()).await?;

    tokio::join!(stop(store), raft::stop(flags));
    peers.disconnect().await;
    Ok(())
}

async fn start(peers: &Peers) -> Result<Store, BoxError> {
    let config = Config::for_node(peers.node).keyspace("hits".into(), Keyspace::COUNTER);
    let builder = Store::builder(peers.endpoint.clone(), Redb::open(data_path("hits.redb")?)?, config);
    let seed = Seed::new(&peers.addresses, peers.members.len());
    Ok(builder.seed(seed).start().await?)
}

async fn stop(store: Store) {
    if let Err(reason) = store.shutdown_when_safe(STOP_TIMEOUT).await {
        tracing::warn!(%reason, "stopping the counters anyway");
        store.shutdown().await;
    }
}

pub(super) fn hit_routes(hits: Counter) -> Router {
    Router::new().route("/hits/{key}", post(count_hit).get(hit_count)).with_state(hits)
}

async fn count_hit(State(hits): State<Counter>, Path(key): Path<String>) -> Reply<()> {
    Ok(hits.increment(key, 1).await?)
}

async fn hit_count(State(hits): State<Counter>, Path(key): Path<String>) -> Reply<String> {
    Ok(hits.get(key).await?.to_string())
}

/// Whether writes are paused. Each write holds the lock, so `PUT /pause` waits for the writes in flight.
type Pause = Arc<RwLock<bool>>;

fn with_pause(router: Router) -> Router {
    let pause = Pause::default();
    let begin = async |State(pause): State<Pause>| *pause.write().await = true;
    let end = async |State(pause): State<Pause>| *pause.write().await = false;
    router
        .route_layer(from_fn_with_state(pause.clone(), unless_paused))
        .route("/pause", put(begin).delete(end).with_state(pause))
}

async fn unless_paused(State(pause): State<Pause>, request: Request, next: Next) -> Reply<Response> {
    if request.method().is_safe() {
        return Ok(next.run(request).await);
    }
    let is_paused = pause.read().await;
    if *is_paused {
        return Err("writes are paused".into());
    }
    Ok(next.run(request).await)
}
