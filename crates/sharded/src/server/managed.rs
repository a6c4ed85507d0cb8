//! The steps of the life cycle that `quorate::Cluster` asks of a server.

use std::convert::Infallible;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_core::NodeId;
use quorate_driver::seed::{self, Answer, Listed, Obstacle};
use quorate_operator::report::ReplicaReport;
use quorate_partition::BoxError;
use quorate_raft::members::{Change, MemberRole, Members};
use quorate_raft::status::Availability;
use tokio::time::{Instant, sleep, timeout};

use super::{Server, Shared};
use crate::client::backup_file::{Reader, file_error};
use crate::state::metadata::sizing::FAULT_TOLERANT_VOTERS_MIN;
use crate::state::metadata::{Metadata, Rejection};
use crate::types::blocking::{blocking, lock};
use crate::{Error, Shard};

/// For `quorate` only. The calls of a [`Server`] with [`Config::managed`](crate::Config::managed). It does
/// not keep the server running.
#[derive(Clone, Debug)]
pub struct ManagedServer(Weak<Shared>);

impl<S: Shard> Server<S> {
    /// For `quorate` only.
    #[doc(hidden)]
    pub fn managed(&self) -> ManagedServer {
        ManagedServer(self.shared.clone())
    }
}

// The futures are boxed, so that they are compiled here.
impl ManagedServer {
    /// Whether the service has formed, so that it can hold keys.
    pub fn has_formed(&self) -> bool {
        self.0.upgrade().is_some_and(|server| server.view().has_formed())
    }

    /// The members of the metadata group, as this node knows them.
    pub fn members(&self) -> BoxFuture<'_, Result<Vec<NodeId>, BoxError>> {
        Box::pin(async {
            let members = self.server()?.metadata.local_members().await?;
            Ok(members.nodes.iter().map(|member| member.id).collect())
        })
    }

    /// This node's part of the cluster's status. It sends no message.
    pub fn report(&self) -> BoxFuture<'_, Result<ReplicaReport, BoxError>> {
        Box::pin(async { self.server()?.overview().await })
    }

    /// The nodes whose `size` differs from this node's, each with its value. A node with a fixed number of
    /// replicas records none.
    pub fn other_sizes(&self) -> Vec<(NodeId, usize)> {
        let Some(server) = self.0.upgrade() else { return Vec::new() };
        let view = server.view();
        let others = view.nodes.iter().filter(|(node, _)| **node != server.id && view.answers(**node));
        let sizes = others.filter_map(|(node, member)| Some((NodeId::new(*node), member.size?)));
        sizes.filter(|(_, size)| *size != server.config.size()).collect()
    }

    /// Whether the other nodes could serve without this node, at the latest after a
    /// [hand-over](Self::hand_over).
    pub fn can_outlast_stop(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            let Ok(server) = self.server() else { return false };
            let view = server.view();
            if server.may_hand_over(&view) {
                return true;
            }
            let Ok(members) = server.metadata.local_members().await else { return false };
            let has_needed_vote = server.has_needed_vote(&members) && best_spare(&members).is_none();
            !has_needed_vote && !server.has_needed_replica(&view)
        })
    }

    /// Gives away each replica and vote that its group cannot do without, if there are more nodes than
    /// `size`. It returns before the replicas have moved. The node gets its share back after a restart, or
    /// when the calls end.
    pub fn hand_over(&self) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(async {
            let server = self.server()?;
            let view = server.view();
            if !server.may_hand_over(&view) {
                return Ok(());
            }
            if server.is_leaving() || server.has_needed_replica(&view) {
                *lock(&server.leaving_until) = Instant::now() + LEAVING_TIME;
                server.update_record().await?;
            }
            timeout(server.config.call_timeout, server.hand_over_vote()).await?
        })
    }

    /// Turns further calls of other processes away as not done, and waits until the accepted calls are
    /// answered.
    pub fn drain_calls(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let Ok(server) = self.server() else { return };
            server.refuses_calls.store(true, Ordering::SeqCst);
            drop(server.accepted_calls.write().await);
        })
    }

    /// Removes a stopped node, and returns once each range has all its replicas without that node. As after a
    /// removal for its silence, the node may return at any time.
    pub fn remove_member(&self, node: NodeId) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(async move {
            loop {
                let server = self.server()?;
                if server.continue_removal(node).await?.is_break() {
                    return Ok(());
                }
                let pause = server.config.interval / 4;
                // The wait must not keep a stopped server's log open.
                drop(server);
                sleep(pause).await;
            }
        })
    }

    /// Like [`remove_member`](Self::remove_member), but the node's ID cannot return.
    pub fn drain_member(&self, node: NodeId) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(async move {
            let server = self.server()?;
            let metadata = server.metadata.read(|metadata| Metadata::clone(metadata)).await?;
            server.check_stopped(&metadata, node).await?;
            let replicas = metadata.replicas.max(server.config.size());
            if metadata.stays(node) && metadata.answering(Some(node.get())) < replicas {
                return Err(Rejection::TooFewNodes { node: node.get(), replicas }.to_string().into());
            }
            // The coordinator of a drain would remove the vote without giving it to a spare.
            server.remove_from_metadata_group(node.get()).await?;
            if !metadata.nodes.contains_key(&node.get()) {
                return Ok(());
            }
            // The client must not keep a stopped server's log open.
            let client = server.client.clone();
            drop(server);
            Ok(client.drain(node).await?)
        })
    }

    /// Restores a backup, or resumes that. It repeats each failure, which the server's health names
    /// meanwhile. The restore begins once each process behind the seed has joined.
    ///
    /// It fails only if the server stops, or if the cluster has been restored from another backup.
    pub fn restore(&self, path: PathBuf) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(async move {
            let mut view = self.server()?.view.subscribe();
            view.wait_for(|view| view.has_formed()).await?;
            while view.borrow().awaits_restore {
                let Some(outsider) = self.outsider().await? else { break };
                *lock(&self.server()?.restore_failure) = Some(outsider);
                sleep(RESTORE_PAUSE).await;
            }
            *lock(&self.server()?.restore_failure) = None;
            loop {
                let client = self.server()?.client.clone();
                let error = match client.restore_from(&path).await {
                    Ok(()) => return Ok(()),
                    Err(error) => error,
                };
                let restore = view.borrow().restore.clone();
                if let Some(finished) = restore.filter(|restore| restore.is_finished) {
                    let is_same = finished.backup == backup_id(&path).await?;
                    return if is_same { Ok(()) } else { Err(error.into()) };
                }
                tracing::warn!(%error, "cannot restore the backup yet");
                *lock(&self.server()?.restore_failure) = Some(error.cause());
                sleep(RESTORE_PAUSE).await;
            }
        })
    }

    /// Fails if Raft has found the state of one of this node's replicas to be corrupt, or to differ from the
    /// other replicas.
    pub fn check_replicas(&self) -> Result<(), BoxError> {
        let server = self.server()?;
        let replicas = lock(&server.replicas);
        let ranges = replicas.iter().map(|(range, it)| (range.to_string(), it.node.status()));
        for (name, status) in ranges.chain([("the metadata".to_owned(), server.metadata.status())]) {
            if status.has_damaged_log || status.availability == Availability::Quarantined {
                return Err(format!("the replica of {name} is corrupt or has diverged").into());
            }
            if status.is_disputed {
                let remedy = "run `quorate-admin sharded keep-replica`";
                return Err(format!("the replicas of {name} differ; {remedy}").into());
            }
        }
        Ok(())
    }

    /// Describes a process behind the seed that has not joined this cluster. It may have the old data, or a
    /// backup too, and two clusters would then serve.
    async fn outsider(&self) -> Result<Option<String>, BoxError> {
        let server = self.server()?;
        let Some(seed) = server.config.raft.seed.clone() else { return Ok(None) };
        let peers = server.peers.clone();
        drop(server);
        let transport = &*peers.transport;
        let meet = |address: String| async move {
            let met = seed::meet(transport, &address, |_| ready(Ok::<_, Infallible>(())));
            timeout(peers.timeout, met).await.unwrap_or_else(|elapsed| Answer::Silent(elapsed.to_string()))
        };
        let findings = Listed::default().search(transport, &seed.addresses, Duration::ZERO, meet).await;
        let view = self.server()?.view();
        Ok(match findings.missing_answer() {
            Some(Obstacle::Unresolved(cause)) => Some(format!("a seed does not resolve: {cause}")),
            Some(Obstacle::Unreachable(address, cause)) => {
                Some(format!("{address} has not answered and may hold data ({cause})"))
            }
            _ => findings.nodes().find(|(node, ())| !view.nodes.contains_key(&node.get())).map(|(node, ())| {
                format!(
                    "node {node} has not joined; give the backup to only one node, and start the others on empty directories"
                )
            }),
        })
    }

    fn server(&self) -> Result<Arc<Shared>, BoxError> {
        Ok(self.0.upgrade().ok_or("the server has stopped")?)
    }
}

impl Shared {
    pub(super) fn is_leaving(&self) -> bool {
        Instant::now() < *lock(&self.leaving_until)
    }

    fn may_hand_over(&self, view: &Metadata) -> bool {
        let others = view.answering(Some(self.id));
        let may_lower = view.remaining(None).all(|member| member.size.is_some());
        others >= self.config.size() && (others >= view.replicas || may_lower)
    }

    /// Whether this node has a replica of a range that will not get enough replicas to survive a stop.
    fn has_needed_replica(&self, view: &Metadata) -> bool {
        view.due_replicas(None) < FAULT_TOLERANT_VOTERS_MIN && view.replicas_on(self.id) > 0
    }

    fn has_needed_vote(&self, members: &Members) -> bool {
        members.voters().any(|voter| voter.get() == self.id)
            && members.voters().count() < FAULT_TOLERANT_VOTERS_MIN
    }

    /// Gives this node's vote in the metadata group to a learner, or leaves the other voter alone.
    async fn hand_over_vote(&self) -> Result<(), BoxError> {
        let members = self.metadata.members().await?;
        if !self.has_needed_vote(&members) {
            return Ok(());
        }
        let mut change = Change::new().add_learner(self.id, "").if_version(members.version);
        if let Some(spare) = best_spare(&members) {
            change = change.add_voter(spare, "");
        } else if members.voters().count() == 1 {
            return Err("no learner of the metadata group answers".into());
        }
        self.metadata.change_members(change).await?;
        tracing::info!("gave this node's vote in the metadata group away, before a stop");
        Ok(())
    }
}

/// The most current of the learners that answer.
pub(super) fn best_spare(members: &Members) -> Option<NodeId> {
    let learners = members.nodes.iter().filter(|it| it.role == MemberRole::Learner && !it.changing);
    let (_, spare) = learners.filter_map(|learner| Some((learner.lag?, learner.id))).min()?;
    Some(spare)
}

async fn backup_id(path: &Path) -> Result<u64, Error> {
    let source = path.to_owned();
    let reader = blocking(false, move || Reader::open(&source)).await;
    Ok(reader.map_err(|error| file_error(path, error))?.id)
}

/// How long a node gives its replicas away after a call of `hand_over`. It outlasts the stop check between
/// two calls.
const LEAVING_TIME: Duration = Duration::from_secs(60);
/// Each attempt reads the whole file.
const RESTORE_PAUSE: Duration = Duration::from_secs(2);
