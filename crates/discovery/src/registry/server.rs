use std::fmt;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use quorate_raft::{Config, Node, StartError, StateMachine, StopReason, Storage};
use quorate_transport::{Body, Handler, Incoming, NodeIdentity, Registration, Status, StatusCode, Transport};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::client::{Client, call};
use super::message::{Command, Request, Response};
use super::table::{Machine, Table};
use super::{CALL_MAX, POLL_MAX, REGISTRY_PROTOCOL, expiry};
use crate::provider::{Lease, Renewal};
use crate::{Error, wire};

/// One replica of the registry. Dropping it stops it. See the [example](super).
///
/// Any replica answers clients, as long as it reaches a majority. Registrations, health changes and removals are
/// Raft writes. Renewals stay in the leader's memory, and a new leader starts each lease again.
pub struct Server {
    replica: Arc<Replica>,
    expiry: JoinHandle<()>,
    _registration: Registration,
}

pub(super) struct Replica {
    raft: Node<Machine>,
    table: watch::Sender<Table>,
    transport: Arc<dyn Transport>,
}

/// Weak, because the transport owns its handlers.
struct Calls(Weak<Replica>);

impl Server {
    /// Starts a replica. The arguments are those of a Raft [`Node`], which must be the only one on `transport`.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops what it started.
    ///
    /// # Errors
    ///
    /// [`StartError`]. Nothing is left running.
    pub async fn start(
        config: Config,
        storage: impl Storage,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        let table = watch::Sender::new(Table::default());
        let raft = Node::start(config, storage, Machine(table.clone()), Arc::clone(&transport)).await?;
        let replica = Arc::new(Replica { raft: raft.clone(), table: table.clone(), transport });
        let registration = replica
            .transport
            .register(REGISTRY_PROTOCOL, Arc::new(Calls(Arc::downgrade(&replica))))
            .map_err(|error| StartError::Transport(error.to_string()))?;
        Ok(Self { replica, expiry: tokio::spawn(expiry::run(raft, table)), _registration: registration })
    }

    /// A provider for this process, which calls this replica directly.
    pub fn client(&self) -> Client {
        Client::local(Arc::downgrade(&self.replica))
    }

    /// The Raft node, for status, membership changes and backups.
    pub fn raft(&self) -> &Node<impl StateMachine + use<>> {
        &self.replica.raft
    }

    /// Transfers leadership if this replica has it, stops, and releases the storage.
    ///
    /// # Cancel safety
    ///
    /// The replica stops even if the future is dropped.
    pub async fn shutdown(self) -> StopReason {
        self.replica.raft.shutdown().await
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.expiry.abort();
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Server").field(&self.replica.raft.status()).finish()
    }
}

impl Replica {
    pub(super) async fn handle(replica: &Weak<Self>, request: Request) -> Result<Response, Error> {
        let replica =
            replica.upgrade().ok_or_else(|| Error::unavailable("the registry server has stopped"))?;
        if let Request::List { service, known } = &request {
            let mut table = replica.table.subscribe();
            let _ = timeout(POLL_MAX, table.wait_for(|table| table.digest(service) != *known)).await;
        }
        // Shorter than the client's timeout, so that the client learns the cause.
        timeout(CALL_MAX * 9 / 10, replica.answer(request))
            .await
            .map_err(|_| Error::unavailable("the registry has no leader, or cannot reach a majority"))?
    }

    async fn answer(&self, request: Request) -> Result<Response, Error> {
        match request {
            Request::Put(lease) => match lease.validate() {
                Ok(()) => self.raft.propose(Command::Put(lease)).await.map_err(Error::unavailable),
                Err(error) => Ok(Response::Refused(error.to_string())),
            },
            Request::Revoke(lease) => {
                self.raft.propose(Command::Revoke(lease)).await.map_err(Error::unavailable)
            }
            Request::Renew(lease) => {
                let status =
                    self.raft.wait(|status| status.leader.is_some()).await.map_err(Error::unavailable)?;
                match status.leader.filter(|leader| *leader != status.node) {
                    Some(leader) => call(&*self.transport, leader, &Request::Forwarded(lease)).await,
                    None => self.renew(&lease).await,
                }
            }
            Request::Forwarded(lease) => self.renew(&lease).await,
            Request::List { service, known } => {
                // A replica that is cut off or still replaying its log must not answer.
                self.raft.read(|_| ()).await.map_err(Error::unavailable)?;
                let table = self.table.borrow();
                Ok(if table.digest(&service) == known { Response::Done } else { table.list(&service) })
            }
        }
    }

    async fn renew(&self, lease: &Lease) -> Result<Response, Error> {
        let extend = || {
            let mut renewal = Renewal::Outdated;
            self.table.send_if_modified(|table| {
                renewal = table.renew(lease);
                false
            });
            renewal
        };
        // The renewal counts from its arrival. The answer needs an up-to-date table, on a confirmed leader.
        extend();
        self.raft.read(|_| ()).await.map_err(Error::unavailable)?;
        if self.raft.status().leader != Some(self.raft.id()) {
            return Err(Error::unavailable("the registry's leader has changed"));
        }
        Ok(Response::Renewed(extend()))
    }
}

#[async_trait]
impl Handler for Calls {
    async fn on_call(&self, _from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let request = wire::decode(&call.body).map_err(|cause| Status::new(StatusCode::Rejected, cause))?;
        match Replica::handle(&self.0, request).await {
            Ok(response) => Ok(wire::encode(&response).into()),
            Err(Error::Unavailable(cause)) => Err(Status::new(StatusCode::Failed, cause.to_string())),
            Err(error) => Err(Status::new(StatusCode::Failed, error.to_string())),
        }
    }
}
