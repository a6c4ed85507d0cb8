//! Step 6: a `Cluster` replaces the endpoint, the ring, the detector, and the code that starts and stops them.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;
use axum::{BoxError, Router};
use quorate::cluster::{Cluster, Config};
use quorate::replication::quorum::Keyspace;
use tokio::net::{TcpListener, TcpStream};

use super::raft::{self, Flags};
use super::ring::{Cache, LOOK_UP};
use super::{clocks, plain, quorum, resilience};
use crate::server::Reply;
use crate::setting;

pub(crate) async fn run() -> Result<(), BoxError> {
    let cluster = Cluster::start(Config::from_env()?).await?;
    let address = setting("LINKS_HTTP")?;
    let checked = address.clone();
    cluster.add_check("port", Duration::from_secs(1), move || TcpStream::connect(checked.clone()))?;

    let database = resilience::database()?;
    let cache = Cache::new(database.clone());
    cluster.serve(LOOK_UP, move |_, code| cache.clone().look_up(code))?;
    let flags = cluster.state_machine("flags", Flags::default()).await?;
    let store = cluster.quorum("hits", [("hits".into(), Keyspace::COUNTER)]).await?;
    cluster.set_optional("hits")?;

    let router = Router::new()
        .route("/links/{code}", get(follow).with_state(cluster.clone()))
        .merge(clocks::shorten_route(cluster.node_id(), database)?)
        .merge(raft::flag_routes(flags))
        .merge(quorum::hit_routes(store.counter("hits")?));
    let server = axum::serve(TcpListener::bind(address).await?, resilience::shed_load(router)?);
    Ok(cluster.run_until(server.with_graceful_shutdown(cluster.stopping())).await??)
}

async fn follow(State(cluster): State<Cluster>, Path(code): Path<String>) -> Reply<Response> {
    Ok(plain::redirect(cluster.call_owner(LOOK_UP, &code, &code).await?))
}
