//! Answers the calls of `quorate-admin` that concern the whole node.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_driver::network::Network;
use quorate_operator::protocol::{
    PROTOCOL, Reclaimed, Removal, Request, ServiceDescription, StopVerdict, decode, encode,
};
use quorate_transport::{Body, CallError, Incoming, Message, NodeIdentity, Status, StatusCode, Transport};

use super::ServiceStatus;
use super::error::BoxError;
use super::lifecycle::{Lifecycle, Urgency};
use super::registry::{GIVEN_UP, Registry, without_stop_reason};
use super::status::{Board, Reporter};

/// Answers operators until the result is dropped.
pub(super) fn serve(
    transport: &Arc<dyn Transport>,
    registry: Arc<Registry>,
    lifecycle: Lifecycle,
    board: Arc<Board>,
    reporter: Arc<Reporter>,
) -> Option<Network> {
    let node = transport.local().node;
    let server =
        Arc::new(Server { node, registry, lifecycle, board, reporter, transport: Arc::downgrade(transport) });
    let on_message = |_, _| Err("it takes no one-way message");
    let on_call = move |from, call| Ok(Arc::clone(&server).answer(from, call));
    let network = Network::serve_clients(Arc::clone(transport), PROTOCOL, on_message, on_call);
    // The node serves without it, and each service still answers its own administration.
    network.inspect_err(|error| tracing::warn!(%error, "cannot answer `quorate-admin`")).ok()
}

struct Server {
    node: NodeId,
    registry: Arc<Registry>,
    lifecycle: Lifecycle,
    board: Arc<Board>,
    reporter: Arc<Reporter>,
    /// The transport owns the callback that owns this.
    transport: Weak<dyn Transport>,
}

impl Server {
    async fn answer(self: Arc<Self>, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let request: Request = decode(&call.body)?;
        // A request that is passed on arrives with a member's access, so this is its only check.
        call.access.require(request.access())?;
        tokio::select! {
            biased;
            answer = self.run(from, &request, call.deadline) => answer.map(Body::from),
            // A long call must not keep the services, and with them the directory, after a stop.
            _ = self.lifecycle.requested(Urgency::Urgent) => Err(stopping()),
        }
    }

    async fn run(
        &self,
        from: NodeIdentity,
        request: &Request,
        deadline: Option<Duration>,
    ) -> Result<Bytes, Status> {
        match request {
            Request::Describe => encode(&self.reporter.describe()),
            Request::Report => encode(&self.reporter.report().await),
            Request::Status => encode(&&*self.board.current().await.ok_or_else(stopping)?),
            Request::NoteError(error) => {
                self.reporter.last_errors.note(from, error);
                encode(&())
            }
            Request::ReserveStop { node, .. } | Request::ReclaimSpace { node, .. }
                if *node != self.node.get() =>
            {
                self.pass_on(NodeId::new(*node), request, deadline).await
            }
            Request::ReserveStop { millis, service, .. } => {
                let answer = self.reserve_stop(service.as_deref(), Duration::from_millis(*millis)).await;
                encode(&StopVerdict { refusal: answer.err() })
            }
            Request::ReclaimSpace { service, .. } => {
                let bytes_before = self.reporter.disk_used_bytes().await;
                let reclaimed = self.reclaim_space(service.as_deref()).await;
                reclaimed.map_err(|error| Status::new(StatusCode::Failed, error.to_string()))?;
                encode(&Reclaimed { bytes_before, bytes_after: self.reporter.disk_used_bytes().await })
            }
            Request::RemoveNode { node } => {
                let node = NodeId::new(*node);
                // The operator's seed may not list the node, and some services would remove it while it runs.
                if node == self.node
                    || self.pass_on(node, &Request::Describe, Some(PROBE_TIMEOUT)).await.is_ok()
                {
                    return Err(Status::new(
                        StatusCode::Rejected,
                        format!("node {node} is running; stop it first"),
                    ));
                }
                let was_member = self.has_member(node).await;
                let removed = self.remove(node).await;
                encode(&Removal { was_member, obstacle: removed.err().map(|error| error.to_string()) })
            }
        }
    }

    async fn reclaim_space(&self, only: Option<&str>) -> Result<(), BoxError> {
        let mut services = self.registry.each_service()?;
        services.retain(|(name, _)| only.is_none_or(|only| only == name));
        if services.is_empty() {
            return Err("it does not run that service, or is adding or removing it".into());
        }
        for (name, service) in services {
            let service = service.map_err(|reason| format!("{name}: {reason}"))?;
            service.reclaim_space().await.map_err(|error| format!("{name}: {error}"))?;
        }
        Ok(())
    }

    async fn reserve_stop(&self, service: Option<&str>, time: Duration) -> Result<(), String> {
        let answer = match service {
            None => self.registry.reserve_stop(time).await,
            Some(name) => {
                let services = self.registry.each_service().map_err(|error| error.to_string())?;
                let unknown = || format!("it does not run `{name}`, or is adding or removing that service");
                let (_, service) =
                    services.into_iter().find(|(other, _)| other == name).ok_or_else(unknown)?;
                service?.reserve_stop(time).await
            }
        };
        answer.map_err(|refusal| refusal.reason().to_owned())
    }

    /// A service that cannot tell counts as having the node.
    async fn has_member(&self, node: NodeId) -> bool {
        for service in self.registry.services() {
            if service.members().await.map_or(true, |members| members.contains(&node)) {
                return true;
            }
        }
        false
    }

    /// One attempt, so that the operator sees each obstacle at once.
    async fn remove(&self, node: NodeId) -> Result<(), BoxError> {
        if let Some(name) = self.registry.unstarted().keys().next() {
            return Err(format!("{name} on node {}: {UNSTARTED}", self.node).into());
        }
        for (name, service) in self.registry.each_service()? {
            let service = service.map_err(|reason| format!("{name} on node {}: {reason}", self.node))?;
            service.remove_member(node).await.map_err(|error| format!("{name}: {error}"))?;
        }
        Ok(())
    }

    async fn pass_on(
        &self,
        node: NodeId,
        request: &Request,
        deadline: Option<Duration>,
    ) -> Result<Bytes, Status> {
        let transport = self.transport.upgrade().ok_or_else(stopping)?;
        let mut message = Message::new(PROTOCOL, encode(request)?);
        // The caller should get this node's reason before it gives up itself.
        message.deadline = deadline.map(|deadline| deadline / 4 * 3);
        transport.call(node, message).await.map_err(|error| match error {
            CallError::Remote(status) => status,
            error => Status::new(StatusCode::Failed, format!("node {node} does not answer: {error}")),
        })
    }
}

pub(super) fn describe_services(registry: &Registry) -> Vec<ServiceDescription> {
    // A service that starts during this call must be in one of the two lists.
    let unstarted = registry.unstarted();
    let layouts = registry.layouts();
    let describe = |ServiceStatus { name, health, is_optional }| {
        let problem = match health {
            Err(why) if is_optional && why.is_stopped() => Some(GIVEN_UP.to_owned()),
            health => health.err().map(|why| without_stop_reason(why).to_string()),
        };
        Some(ServiceDescription {
            kind: layouts.get(&name)?.kind.name.to_owned(),
            is_required: registry.is_required(&name),
            problem,
            name,
        })
    };
    let mut services = Vec::from_iter(registry.status().services.into_iter().filter_map(describe));
    services.extend(unstarted.into_iter().map(|(name, kind)| ServiceDescription {
        name,
        kind: kind.name.to_owned(),
        is_required: true,
        problem: Some(UNSTARTED.to_owned()),
    }));
    services
}

fn stopping() -> Status {
    Status::new(StatusCode::Failed, "the node is stopping")
}

pub(super) const UNSTARTED: &str = "the node has data of this service, but has not started it; if the program no longer has the \
                         service, list it in `removing` or delete its data";
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
