//! Answers the calls of clients and of the coordinator.

use std::fmt::Display;
use std::sync::{Arc, PoisonError};

use quorate_core::{NodeId, Outcome};
use quorate_partition::hot_spots::Advice;
use quorate_partition::{Redirect, Step};
use quorate_raft::{Change, MemberRole, Members, Node, RoleKind};
use quorate_transport::{RegisterError, Registration, Rpc, Status, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Server;
use super::machine::RangeMachine;
use crate::BoxError;
use crate::metadata::Metadata;
use crate::protocol::{
    ACTION, ADMIN, Action, Detail, Encoded, MAP, METADATA, READ, REPORT, Report, Routed, Target, WRITE, Write,
};
use crate::range::{self, Command, Page, Span};

pub(super) fn register(server: &Arc<Server>) -> Result<Vec<Registration>, RegisterError> {
    Ok(vec![
        serve(server, READ, |server, (target, keys)| async move { Ok(server.read(target, keys).await) })?,
        serve(server, WRITE, |server, (target, writes)| async move { server.write(target, writes).await })?,
        serve(server, MAP, |server, since| async move {
            let metadata = server.view.borrow().clone();
            let delta = metadata.catalog().ok_or("this node has no map yet")?.map().delta_since(since);
            Ok((Encoded(delta), metadata.addresses()))
        })?,
        serve(server, METADATA, |server, ()| async move { server.read_metadata().await })?,
        serve(server, ADMIN, |server, command| async move { Ok(server.metadata.propose(command).await?) })?,
        serve(server, REPORT, |server, detail| async move { server.report(detail).await })?,
        serve(server, ACTION, |server, (group, action)| async move { server.act(group, action).await })?,
    ])
}

/// An error tells the caller that the outcome is unknown.
fn serve<Request, Response, Answer>(
    server: &Arc<Server>,
    rpc: Rpc<Request, Response>,
    handler: fn(Arc<Server>, Request) -> Answer,
) -> Result<Registration, RegisterError>
where
    Request: DeserializeOwned + Send + 'static,
    Response: Serialize + 'static,
    Answer: Future<Output = Result<Response, BoxError>> + Send + 'static,
{
    let shared = server.clone();
    rpc.serve(&*server.transport, move |_, request| {
        let answer = handler(shared.clone(), request);
        async { answer.await.map_err(|error| Status::new(StatusCode::Failed, error.to_string())) }
    })
}

impl Server {
    async fn read(&self, target: Target, keys: Span) -> Routed<Page> {
        let (key, bytes_max) = (keys.start.clone(), self.settings.page_bytes);
        let node = self.admit(target, &key)?;
        let page =
            node.read(move |machine| machine.range.scan(&keys, bytes_max)).await.map_err(unavailable)?;
        page.ok_or_else(|| self.stale(&key))
    }

    async fn write(&self, target: Target, writes: Vec<Write>) -> Result<Routed<usize>, BoxError> {
        let key = writes.first().ok_or("the write has no keys")?.0.clone();
        let node = match self.admit(target, &key) {
            Ok(node) => node,
            Err(redirect) => return Ok(Err(redirect)),
        };
        match node.propose(Command::Write(writes)).await {
            Ok(0) => Ok(Err(self.stale(&key))),
            Ok(written) => Ok(Ok(written)),
            Err(error) if error.outcome() == Outcome::NotDone => Ok(Err(unavailable(error))),
            Err(error) => Err(error.into()),
        }
    }

    /// Finds the replica for a request. Whether it serves the key is decided later, in the order of its log.
    fn admit(&self, target: Target, key: &[u8]) -> Routed<Node<RangeMachine>> {
        let metadata = self.view.borrow().clone();
        let owner = metadata.catalog().ok_or(Encoded(Redirect::Unavailable))?.map().lookup(key);
        if owner.epoch() > target.epoch {
            return Err(self.stale(key));
        }
        let replica = self.replicas.borrow().get(&target.partition).cloned();
        let group = metadata.groups.get(&target.partition).filter(|group| group.seed.is_none());
        let (replica, _) = replica
            .zip(group)
            .filter(|(replica, group)| replica.group == group.id)
            .ok_or_else(|| self.stale(key))?;
        let status = replica.node.status();
        if !status.voter {
            return Err(Encoded(Redirect::Unavailable));
        }
        if !target.forward && status.leader.is_some_and(|leader| leader != status.node) {
            return Err(Encoded(Redirect::NotLeader(status.leader)));
        }
        self.detector.lock().unwrap_or_else(PoisonError::into_inner).record(owner, key);
        Ok(replica.node)
    }

    fn stale(&self, key: &[u8]) -> Encoded<Redirect> {
        let owner = self.view.borrow().catalog().map(|catalog| catalog.map().lookup(key).clone());
        Encoded(Redirect::Stale(owner.into_iter().collect()))
    }

    pub(crate) async fn report(&self, detail: Detail) -> Result<Vec<Report>, BoxError> {
        let (metadata, replicas) = (self.view.borrow().clone(), self.replicas.borrow().clone());
        let catalog = metadata.catalog().filter(|_| self.is_registered(&metadata));
        let mut reports = Vec::new();
        for partition in catalog.ok_or("this node is still starting")?.map().iter() {
            let replica = replicas.get(&partition.id().get());
            let Some(replica) = replica.filter(|it| it.node.status().role == RoleKind::Leader) else {
                continue;
            };
            let (partition, detector, now) =
                (partition.clone(), self.detector.clone(), self.started.elapsed());
            let report = replica.node.local(move |RangeMachine { range, .. }| {
                let sizes = range.data.iter().map(|entry| (entry.0, range::size(entry)));
                let mut detector = detector.lock().unwrap_or_else(PoisonError::into_inner);
                let advice = (detail == Detail::Advice).then(|| detector.evaluate(now, &partition, range.bytes, sizes));
                let (id, epoch) = (partition.id().get(), partition.epoch());
                let mut report = Report { partition: id, epoch, bytes: range.bytes, split_at: None, is_cold: false };
                match advice.flatten() {
                    Some(Advice::SplitBySize(key) | Advice::SplitByLoad(key)) => report.split_at = Some(key),
                    Some(Advice::Cold) => report.is_cold = true,
                    Some(Advice::Unsplittable(key)) => {
                        tracing::info!(key = %key.escape_ascii(), "a single key is too hot or large to split");
                    }
                    _ => {}
                }
                report
            });
            reports.push(report.await?);
        }
        Ok(reports)
    }

    pub(crate) async fn act(&self, group: u64, action: Action) -> Result<Option<Page>, BoxError> {
        let node = self.replicas.borrow().values().find(|it| it.group == group).map(|it| it.node.clone());
        let node = node.filter(|node| node.status().voter).ok_or("this node is no voter of the group")?;
        match action {
            Action::Apply(command) => drop(node.propose(command).await?),
            Action::Export { transfer, start } => {
                let bytes_max = self.settings.page_bytes;
                return Ok(node
                    .read(move |machine| machine.range.export(transfer, start, bytes_max))
                    .await?);
            }
            Action::Reconfigure => {
                // The version is read first, and each step commits a change before the metadata moves on. So a change
                // that was derived from an outdated step fails its version check.
                let members = node.members().await?;
                let change = required_change(&self.read_metadata().await?, group, &members);
                node.change_members(change.ok_or("the step has ended")?.if_version(members.version)).await?;
            }
        }
        Ok(None)
    }
}

/// The change that the metadata asks of a group. It may be empty, and still has to be committed.
fn required_change(metadata: &Metadata, group: u64, members: &Members) -> Option<Change> {
    let (&id, group) = metadata.groups.iter().find(|(_, other)| other.id == group)?;
    let add = |change: Change, node: NodeId| match members.get(node) {
        Some(member) if member.role == MemberRole::Voter && !member.changing => change,
        _ => change.add_voter(node, ""),
    };
    let remove =
        |change: Change, node: NodeId| if members.get(node).is_some() { change.remove(node) } else { change };
    if group.seed.is_some() {
        let nodes = group.replicas.keys().copied();
        let voters = metadata.initial_voters(nodes.clone());
        return Some(nodes.fold(Change::new(), |change, node| {
            if voters.contains(&node) { add(change, node.into()) } else { remove(change, node.into()) }
        }));
    }
    metadata.steps().find_map(|step| match step {
        Step::AddReplica { partition, node } if partition.id().get() == id => Some(add(Change::new(), *node)),
        Step::RemoveReplica { partition, node } if partition.id().get() == id => {
            Some(remove(Change::new(), *node))
        }
        _ => None,
    })
}

fn unavailable(error: impl Display) -> Encoded<Redirect> {
    tracing::debug!(%error, "a request was not executed");
    Encoded(Redirect::Unavailable)
}
