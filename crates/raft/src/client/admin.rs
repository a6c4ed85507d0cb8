//! The operator's calls, from another process.

pub(super) mod messages;

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_core::{Checkable, NodeId};
use quorate_driver::handle::UnsafeToStop;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use self::messages::{AdminRequest, Health, MemberList};
use super::link::{Effect, Link, Route};
use super::protocol::{Code, Failure, Request};
use super::server::Caller;
use super::{ClientConfig, ClientError, Servers};
use crate::node::recovery::NewFile;
use crate::types::entry::{EntryId, Index, Term};
use crate::types::error::AdminError;
use crate::types::membership::{Change, Member, Members};

/// Administers a group from another process, whatever its state machine. The `quorate-admin` program is built
/// on it.
///
/// The servers must [allow](super::ServerConfig::admin) it, or calls fail with
/// [`ClientError::AdminDisabled`]. A change, transfer or snapshot continues if its future is dropped.
#[derive(Clone)]
pub struct Admin(Arc<Link>);

/// One member's own account of its state, from [`Admin::health`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct MemberHealth {
    /// Its entry in the member list.
    pub member: Member,
    /// Why it may not serve, or why it did not answer. `None` if it is healthy.
    pub problem: Option<String>,
    /// Whether it takes itself for the leader.
    pub is_leader: bool,
    /// Its term, if it answered.
    pub term: Option<Term>,
    /// The last index that it has applied, if it answered.
    pub applied: Option<Index>,
    /// If it leads: how many more voters can fail.
    pub fault_tolerance: Option<usize>,
    /// The stored fields whose data it [has dropped](crate::Node::dropped_fields).
    pub dropped_fields: Vec<String>,
    /// Whether it knows of a [dispute](crate::status::Status::is_disputed).
    pub is_disputed: bool,
}

impl Admin {
    /// Creates a client that only administers. It connects on first use.
    ///
    /// # Errors
    ///
    /// [`ClientError::Config`] for an invalid setting.
    pub fn connect(servers: Servers, config: ClientConfig) -> Result<Self, ClientError> {
        config.check()?;
        Ok(Self(Link::new(Route::Remote(Box::new(servers)), config)))
    }

    pub(super) fn new(link: Arc<Link>) -> Self {
        Self(link)
    }

    /// The leader's member list, as from [`Node::members`](crate::Node::members).
    ///
    /// # Errors
    ///
    /// [`ClientError::Unavailable`] without a leader. [`health`](Self::health) still works then.
    pub async fn members(&self) -> Result<Members, ClientError> {
        self.call::<MemberList>(&AdminRequest::Members, Effect::None).await.map(Members::from)
    }

    /// Changes the members, as [`Node::change_members`](crate::Node::change_members) does. It waits up to the
    /// server's `change_timeout`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] with the reason. After [`ClientError::Indeterminate`], check the member list.
    pub async fn change_members(&self, change: Change) -> Result<Members, ClientError> {
        change.check().map_err(|error| self.error(error.into()))?;
        // A change is sent once, so first find a server that answers.
        self.members().await?;
        let request = AdminRequest::Change((&change).into());
        self.call::<MemberList>(&request, Effect::NonIdempotent(LONG_CALL_MAX)).await.map(Members::from)
    }

    /// Makes a voter the leader, and returns once it leads.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] for a learner or an unreachable voter. Repeating the call is safe.
    pub async fn transfer_leadership(&self, to: impl Into<NodeId>) -> Result<(), ClientError> {
        self.call(&AdminRequest::Transfer(to.into().get()), Effect::Idempotent).await
    }

    /// Commits an application version, as [`Node::commit_version`](crate::Node::commit_version) does.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] names a member that has not declared it. Repeating the call is safe.
    pub async fn commit_version(&self, version: u32) -> Result<(), ClientError> {
        // A trial may take long, so first find a server that answers.
        self.members().await?;
        self.call(&AdminRequest::CommitVersion(version), Effect::NonIdempotent(LONG_CALL_MAX)).await
    }

    /// Has one member take a snapshot and compact its log, as [`Node::snapshot`](crate::Node::snapshot) does.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if it is no member. Repeating the call is safe.
    pub async fn snapshot(&self, node: impl Into<NodeId>) -> Result<EntryId, ClientError> {
        let (term, index) = self.call_member(node.into(), &AdminRequest::Snapshot, LONG_CALL_MAX).await?;
        Ok(EntryId::new(term, index))
    }

    /// Ends a dispute: keeps one voter's state, and backs up and rebuilds the replicas that differ from it,
    /// as [`Node::keep_replica`](crate::Node::keep_replica) does on that voter.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] with the reason, if no state has changed. After
    /// [`ClientError::Indeterminate`], repeat the call with the same node to resume it.
    #[doc(alias("resolve dispute", "divergence"))]
    pub async fn keep_replica(&self, node: impl Into<NodeId>) -> Result<Members, ClientError> {
        let node = node.into();
        // A node that does not answer this question has certainly not begun.
        self.call_member::<Health>(node, &AdminRequest::Health, self.0.config.timeout).await?;
        match self.call_node::<MemberList>(node, &AdminRequest::KeepReplica, LONG_CALL_MAX).await {
            Ok(members) => Ok(members.into()),
            Err(ClientError::Unavailable(cause)) => Err(ClientError::Indeterminate(cause)),
            Err(ClientError::Codec(_)) => Err(ClientError::Refused(format!(
                "node {node} runs an earlier release; upgrade all members first"
            ))),
            Err(error) => Err(error),
        }
    }

    /// Asks a member whether it is [safe to stop](crate::handle::Replicated::safe_to_stop).
    ///
    /// # Errors
    ///
    /// [`ClientError::UnsafeToStop`] if it says no, and [`ClientError::Unavailable`] if it does not answer.
    pub async fn safe_to_stop(&self, node: impl Into<NodeId>) -> Result<(), ClientError> {
        self.reserve_stop(node, Duration::ZERO).await
    }

    /// Has a member [reserve its stop](crate::handle::Replicated::reserve_stop).
    ///
    /// # Errors
    ///
    /// As for [`safe_to_stop`](Self::safe_to_stop).
    pub async fn reserve_stop(&self, node: impl Into<NodeId>, time: Duration) -> Result<(), ClientError> {
        let request = AdminRequest::ReserveStop { millis: time.as_millis().try_into().unwrap_or(u64::MAX) };
        let answer = self.call_member::<Option<String>>(node.into(), &request, self.0.config.timeout).await;
        let reason = match answer {
            Ok(None) => return Ok(()),
            Ok(Some(reason)) => reason,
            Err(ClientError::Codec(_)) => "the node's release cannot answer this question".to_owned(),
            Err(error) => return Err(error),
        };
        Err(ClientError::UnsafeToStop(UnsafeToStop::new(reason)))
    }

    /// Asks each member for its state. It needs no leader, only one server that answers. A member's own
    /// client gets answers even from servers that do not allow administration.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unavailable`] if no server answers.
    pub async fn health(&self) -> Result<Vec<MemberHealth>, ClientError> {
        let members = self.known_members().await?;
        if members.nodes.is_empty() {
            let Health { problem, .. } = self.call(&AdminRequest::Health, Effect::None).await?;
            return Err(ClientError::Unavailable(
                problem.unwrap_or_else(|| "it has not formed yet".to_owned()),
            ));
        }
        let answers = join_all(members.nodes.into_iter().map(|member| self.member_health(member))).await;
        answers.into_iter().collect()
    }

    /// Downloads a backup to a new local file, as [`Node::backup_to`](crate::Node::backup_to) writes it, and
    /// returns its last entry. `progress` gets the number of bytes so far. The file appears only once it is
    /// verified and durable.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves a complete file or none.
    ///
    /// # Errors
    ///
    /// [`ClientError::File`] if the file exists or cannot be written. If the server fails meanwhile, repeat
    /// the call.
    pub async fn backup_to(
        &self,
        path: impl AsRef<Path>,
        progress: impl FnMut(u64),
    ) -> Result<EntryId, ClientError> {
        let path = path.as_ref().to_owned();
        self.download(AdminRequest::StartBackup, path, progress).await
    }

    /// Like [`backup_to`](Self::backup_to), for the backup that
    /// [`Node::backup_without_history_to`](crate::Node::backup_without_history_to) writes.
    ///
    /// # Errors
    ///
    /// As for [`backup_to`](Self::backup_to).
    pub async fn backup_without_history_to(
        &self,
        path: impl AsRef<Path>,
        progress: impl FnMut(u64),
    ) -> Result<EntryId, ClientError> {
        let path = path.as_ref().to_owned();
        self.download(AdminRequest::StartBackupWithoutHistory, path, progress).await
    }

    async fn download(
        &self,
        start: AdminRequest,
        path: std::path::PathBuf,
        mut progress: impl FnMut(u64),
    ) -> Result<EntryId, ClientError> {
        let failed = |error: io::Error| ClientError::File(format!("{}: {error}", path.display()));
        let created = path.clone();
        let mut new = blocking(move || NewFile::create(&created)).await.map_err(failed)?;
        // The first call finds a live server. A view of a large state may take long, so the second has more
        // time.
        self.members().await?;
        let request = Request::Admin(self.encode(&start)?);
        let started =
            self.0.call(request, Effect::NonIdempotent(LONG_CALL_MAX)).await.map_err(
                |error| match error {
                    ClientError::Indeterminate(cause) => ClientError::Unavailable(cause),
                    error => error,
                },
            )?;
        let (download, term, index) =
            messages::decode(&started.bytes).map_err(|failure| self.error(failure))?;
        let mut bytes = 0;
        let mut checksum = 0;
        loop {
            let chunk = self
                .send(started.server, &AdminRequest::BackupChunk { download }, self.0.config.timeout)
                .await?;
            if chunk.is_empty() {
                break;
            }
            bytes += chunk.len() as u64;
            checksum = crc32c::crc32c_append(checksum, &chunk);
            new = blocking(move || (&new.file).write_all(&chunk).map(|()| new)).await.map_err(failed)?;
            progress(bytes);
        }
        if checksum != CRC_RESIDUE {
            return Err(ClientError::Unavailable("the backup was damaged on its way".to_owned()));
        }
        blocking(move || new.finish()).await.map_err(failed)?;
        Ok(EntryId::new(term, index))
    }

    /// Asks one member. Its silence is its problem, and does not fail the call.
    async fn member_health(&self, member: Member) -> Result<MemberHealth, ClientError> {
        let dial_error = self.reach(&member).await;
        let limit = 2 * self.0.config.attempt_timeout;
        let problem = match self.call_node::<Health>(member.id, &AdminRequest::Health, limit).await {
            Ok(health) => {
                return Ok(MemberHealth {
                    member,
                    problem: health.problem,
                    is_leader: health.is_leader,
                    term: Some(health.term),
                    applied: Some(health.applied),
                    fault_tolerance: health.fault_tolerance,
                    dropped_fields: health.dropped_fields,
                    is_disputed: health.is_disputed,
                });
            }
            Err(ClientError::AdminDisabled) if matches!(self.0.route, Route::Remote(_)) => {
                return Err(ClientError::AdminDisabled);
            }
            Err(ClientError::Unavailable(cause)) => dial_error.unwrap_or(cause),
            Err(error) => error.to_string(),
        };
        Ok(MemberHealth {
            member,
            problem: Some(problem),
            is_leader: false,
            term: None,
            applied: None,
            fault_tolerance: None,
            dropped_fields: Vec::new(),
            is_disputed: false,
        })
    }

    /// The member list of any server, which may be stale. It is empty only if no server that answers has one.
    async fn known_members(&self) -> Result<Members, ClientError> {
        let mut empty_servers = BTreeSet::new();
        loop {
            let answer = self.0.call(Request::Route, Effect::None).await?;
            let list =
                messages::decode::<MemberList>(&answer.bytes).map_err(|failure| self.error(failure))?;
            let members = Members::from(list);
            let Route::Remote(servers) = &self.0.route else { return Ok(members) };
            servers.learn(members.nodes.iter().map(|member| (member.id, member.address.clone())));
            // The client takes the servers in turn, so it has tried all when it meets one again.
            if !members.nodes.is_empty() || !empty_servers.insert(answer.server) {
                return Ok(members);
            }
            // A process that waits to be added knows nothing about the cluster.
            if let Some(choice) = servers.chosen().filter(|choice| choice.node() == answer.server) {
                servers.failed(choice);
            }
        }
    }

    /// Returns why the member could not be dialed. The transport may have another route to it.
    async fn reach(&self, Member { id, address, .. }: &Member) -> Option<String> {
        let Route::Remote(servers) = &self.0.route else { return None };
        match timeout(2 * self.0.config.attempt_timeout, servers.reach(*id)).await {
            Ok(reached) => reached.err().map(|error| format!("node {id} cannot be reached: {error}")),
            Err(_) => Some(format!("node {id} does not answer at {address}")),
        }
    }

    async fn call<T: DeserializeOwned>(
        &self,
        request: &AdminRequest,
        effect: Effect,
    ) -> Result<T, ClientError> {
        let answer = self.0.call(Request::Admin(self.encode(request)?), effect).await?;
        messages::decode(&answer.bytes).map_err(|failure| self.error(failure))
    }

    async fn call_member<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: &AdminRequest,
        limit: Duration,
    ) -> Result<T, ClientError> {
        let members = self.known_members().await?;
        let member = members.get(node).ok_or_else(|| self.error(AdminError::UnknownMember(node).into()))?;
        let dial_error = self.reach(member).await;
        match (self.call_node(node, request, limit).await, dial_error) {
            (Err(ClientError::Unavailable(_)), Some(cause)) => Err(ClientError::Unavailable(cause)),
            (answer, _) => answer,
        }
    }

    async fn call_node<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: &AdminRequest,
        limit: Duration,
    ) -> Result<T, ClientError> {
        messages::decode(&self.send(node, request, limit).await?).map_err(|failure| self.error(failure))
    }

    async fn send(
        &self,
        node: NodeId,
        request: &AdminRequest,
        limit: Duration,
    ) -> Result<Bytes, ClientError> {
        let is_question = request.is_question();
        let request = Request::Admin(self.encode(request)?);
        let reply = match &self.0.route {
            Route::Remote(servers) => self.0.call_node(servers.transport(), node, &request, limit).await,
            Route::Local(responder) if responder.id() == node => {
                Ok(Box::pin(responder.respond(Caller::local(node), request)).await)
            }
            Route::Local(responder) => match responder.transport() {
                Some(transport) if is_question => self.0.call_node(&transport, node, &request, limit).await,
                _ => Err(Code::Refused.because("a local client reaches only its own node")),
            },
        };
        reply.and_then(|reply| reply.result).map_err(|failure| self.error(failure))
    }

    fn encode(&self, request: &AdminRequest) -> Result<Bytes, ClientError> {
        messages::encode(request).map_err(|failure| self.error(failure))
    }

    fn error(&self, failure: Failure) -> ClientError {
        self.0.attempts().error(failure)
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").field("config", &self.0.config).finish_non_exhaustive()
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)?
}

/// The server's own timeouts end a call first, and the transport notices a dead server.
const LONG_CALL_MAX: Duration = Duration::from_secs(3600);
/// The CRC-32C of any bytes that are followed by their own CRC-32C.
const CRC_RESIDUE: u32 = 0x4867_4bc7;
