//! Runs an operator's requests on a node.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_driver::Handle;
use quorate_driver::network::Network;
use quorate_storage::error::{StartError, WireError};
use quorate_transport::{Access, Body, Incoming, Message, ProtocolId, Status, StatusCode, Transport};

use super::download::{Downloads, Scope};
use super::wire::{Call, Failure, Report, Request, Response};
use super::{ADMIN_PROTOCOL, NodeDetails, replicas};
use crate::store::Store;
use crate::types::procedure::{Completed, ProcedureError};

/// Lets an [`Admin`](super::Admin) and `quorate-admin quorum` administer this node. Start one on each node.
///
/// It serves until it is dropped, and holds a clone of the [`Store`] until then. On a transport without
/// credentials, each process that can connect may remove nodes and download all data.
///
/// ```
/// use std::{error::Error, sync::Arc};
/// use quorate_quorum::{Store, admin};
/// use quorate_transport::Transport;
///
/// async fn run(store: Store, transport: Arc<dyn Transport>) -> Result<(), Box<dyn Error>> {
///     let _server = admin::Server::start(&store, transport)?;
///     Err(store.ended().await.into())
/// }
/// ```
#[must_use = "it serves only until it is dropped"]
pub struct Server {
    _network: Network,
}

struct Service {
    store: Store,
    /// The transport owns the callbacks that own this.
    transport: Weak<dyn Transport>,
    protocol: ProtocolId,
    downloads: Downloads,
}

impl Server {
    /// Serves on the store's transport.
    ///
    /// # Errors
    ///
    /// Fails if the transport is another node's, is shut down, or already has a server.
    pub fn start(store: &Store, transport: Arc<dyn Transport>) -> Result<Self, StartError> {
        Self::start_with_protocol(store, transport, ADMIN_PROTOCOL)
    }

    /// Serves under another protocol ID, so that several stores can share a transport.
    ///
    /// # Errors
    ///
    /// As for [`start`](Self::start).
    pub fn start_with_protocol(
        store: &Store,
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
    ) -> Result<Self, StartError> {
        quorate_storage::internal::driver::check_node(&*transport, store.0.node)?;
        let service = Arc::new(Service {
            store: store.clone(),
            transport: Arc::downgrade(&transport),
            protocol,
            downloads: Downloads::new(transport.body_max()),
        });
        let on_message = |_, _| Err(WireError::Field("one-way message"));
        let on_call = move |_, incoming: Incoming| {
            let call = Call::decode(incoming.body)?;
            Ok(Arc::clone(&service).serve(call, incoming.access, incoming.deadline))
        };
        let network = Network::serve_clients(transport, protocol, on_message, on_call);
        Ok(Self { _network: network.map_err(|error| StartError::Transport(error.to_string()))? })
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").finish_non_exhaustive()
    }
}

impl Service {
    async fn serve(
        self: Arc<Self>,
        call: Call,
        access: Access,
        deadline: Option<Duration>,
    ) -> Result<Body, Status> {
        // A request that is passed on arrives with a member's access, so this is its only check.
        access.require(call.request.access())?;
        // An operator must not take the empty view of a node that searches for that of the cluster.
        if !self.store.has_found_cluster() {
            return Err(Status::new(StatusCode::Unsupported, "the node has not found its cluster yet"));
        }
        let response = if call.target == self.store.0.node {
            self.run(call.request).await.map(|response| response.encode())
        } else {
            self.pass_on(call, deadline).await
        };
        Ok(response.unwrap_or_else(|failure| Response::Failed(failure).encode()).into())
    }

    async fn run(&self, request: Request) -> Result<Response, Failure> {
        match request {
            Request::Report => Ok(Response::Report(self.report())),
            Request::Change(change) => completed(self.store.change_members(change).await),
            Request::Repair => completed(self.store.repair().await),
            Request::RaiseReplicas => {
                replicas::raise(&self.store, &self.transport, self.protocol).await.map(Response::Completed)
            }
            Request::BackupPart { download, part } => {
                self.downloads.part(&self.store, Scope::Node, download, part).await.map(Response::BackupPart)
            }
            Request::WholeBackupPart { download, part } => self
                .downloads
                .part(&self.store, Scope::WholeStore, download, part)
                .await
                .map(Response::BackupPart),
        }
    }

    async fn pass_on(&self, call: Call, deadline: Option<Duration>) -> Result<Bytes, Failure> {
        let transport = self.transport.upgrade().ok_or_else(|| Failure::not_done("the node is stopping"))?;
        let mut message = Message::new(self.protocol, call.encode()).on_lane(call.request.lane());
        // The caller should get this node's reason before it gives up itself.
        message.deadline = deadline.map(|deadline| deadline / 4 * 3);
        Ok(transport.call(call.target, message).await?)
    }

    fn report(&self) -> Report {
        let progress = self.store.progress();
        Report {
            view: self.store.view(),
            addresses: progress.addresses,
            problem: self.store.health().err().map(|unhealthy| unhealthy.to_string()),
            details: NodeDetails {
                fault_tolerance: progress.fault_tolerance as u64,
                hints_queued: progress.hints_queued as u64,
                damaged: progress.damaged as u64,
                transferred: progress.transferred,
                waiting_for: self.store.status().lacks,
            },
            replicas: replicas::settings(&self.store),
        }
    }
}

fn completed(result: Result<Completed, ProcedureError>) -> Result<Response, Failure> {
    Ok(Response::Completed(result?))
}
