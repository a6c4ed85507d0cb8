//! Step 2: each link is cached by one process, which a hash ring and a failure detector choose.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;
use axum::{BoxError, Router};
use quorate::failure_detector::{self, FailureDetector};
use quorate::net::tls::{Secret, Tls};
use quorate::net::{ClusterId, Endpoint, NodeId};
use quorate::ring::HashRing;
use quorate::transport::{ProtocolId, Registration, Rpc, Status, StatusCode};
use tokio::sync::Mutex;

use super::{plain, resilience};
use crate::database::Database;
use crate::server::{Reply, serve};
use crate::setting;

/// Asks a process for the target of a code.
pub(super) const LOOK_UP: Rpc<String, Option<String>> = Rpc::named(ProtocolId::USER);

pub(crate) async fn run() -> Result<(), BoxError> {
    let peers = Peers::connect().await?;
    let database = resilience::database()?;
    let router = plain::shorten_route(database.clone()).merge(follow_route(&peers, database)?);
    serve(resilience::shed_load(router)?, || true).await?;
    peers.disconnect().await;
    Ok(())
}

/// The processes of the service, and the one endpoint that all protocols share.
pub(super) struct Peers {
    pub(super) node: NodeId,
    pub(super) members: Vec<NodeId>,
    pub(super) addresses: String,
    pub(super) endpoint: Arc<Endpoint>,
}

impl Peers {
    /// A process's ID is its position in the list of addresses, from 1.
    pub(super) async fn connect() -> Result<Self, BoxError> {
        let node = NodeId::new(setting("LINKS_NODE")?.parse()?);
        let addresses = setting("QUORATE_SEED_ADDRESS")?;
        let mut builder = Endpoint::builder(ClusterId::from_name(setting("QUORATE_CLUSTER_NAME")?)?, node);
        let mut members = Vec::new();
        for (member, address) in (1..).map(NodeId::new).zip(addresses.split(',')) {
            members.push(member);
            if member != node {
                builder = builder.peer(member, address);
            }
        }
        let tls = Tls::with_secret(&Secret::new(setting("QUORATE_SECRET")?)?)?;
        let endpoint = Arc::new(builder.bind_tls(&setting("QUORATE_LISTEN")?, &tls).await?);
        Ok(Self { node, members, addresses, endpoint })
    }

    pub(super) async fn disconnect(self) {
        self.endpoint.drain(Duration::from_secs(1)).await;
    }
}

/// The targets that this process has read. A link never changes, so an entry cannot be stale.
#[derive(Clone)]
pub(super) struct Cache {
    database: Database,
    targets: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Cache {
    pub(super) fn new(database: Database) -> Self {
        Self { database, targets: Arc::default() }
    }

    pub(super) async fn look_up(self, code: String) -> Result<Option<String>, Status> {
        if let Some(target) = self.targets.lock().await.get(&code) {
            return Ok(Some(target.clone()));
        }
        let stored = self.database.get(&code).await;
        let stored = stored.map_err(|error| Status::new(StatusCode::Failed, error.to_string()))?;
        if let Some(target) = &stored {
            let mut targets = self.targets.lock().await;
            if targets.len() == CACHED_MAX {
                targets.pop_first();
            }
            targets.insert(code, target.clone());
        }
        Ok(stored)
    }
}

struct Owners {
    ring: HashRing<NodeId>,
    detector: FailureDetector,
    node: NodeId,
    endpoint: Arc<Endpoint>,
    database: Database,
    _registration: Registration,
}

pub(super) fn follow_route(peers: &Peers, database: Database) -> Result<Router, BoxError> {
    let (node, endpoint) = (peers.node, Arc::clone(&peers.endpoint));
    let cache = Cache::new(database.clone());
    let registration = LOOK_UP.serve(&endpoint, move |_, code| cache.clone().look_up(code))?;

    let ring = HashRing::new(peers.members.clone())?;
    let config = failure_detector::Config::for_detection_within(Duration::from_secs(1));
    let detector = FailureDetector::start(endpoint.clone(), config)?;
    for member in peers.members.iter().filter(|member| **member != node) {
        detector.watch(*member)?;
    }

    let owners = Owners { ring, detector, node, endpoint, database, _registration: registration };
    Ok(Router::new().route("/links/{code}", get(follow)).with_state(Arc::new(owners)))
}

async fn follow(State(owners): State<Arc<Owners>>, Path(code): Path<String>) -> Reply<Response> {
    let is_trusted = |member| owners.detector.status(member) == Some(failure_detector::Status::Trusted);
    let owner = owners.ring.replicas(&code).find(|member| **member == owners.node || is_trusted(**member));
    let owner = owner.copied().unwrap_or(owners.node);
    let target = match LOOK_UP.within(Duration::from_secs(1)).call(&owners.endpoint, owner, &code).await {
        Ok(target) => target,
        // The detector suspects a process only some time after that process has stopped.
        Err(_) => owners.database.get(&code).await?,
    };
    Ok(plain::redirect(target))
}

const CACHED_MAX: usize = 10_000;
