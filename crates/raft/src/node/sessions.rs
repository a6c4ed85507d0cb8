//! Exactly-once proposals.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::Outcome;
use tokio::time::{Instant, sleep};

use super::Node;
use crate::engine::{EncodedCommand, Proposal};
use crate::types::error::ProposeError;
use crate::types::session_id::SessionId;
use crate::types::state_machine::StateMachine;

impl<S: StateMachine> Node<S> {
    /// Opens a [`Session`], whose commands are retried and applied exactly once.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, an unused session may stay open until it expires.
    ///
    /// # Errors
    ///
    /// As for [`open_session`](Node::open_session), after retrying as [`Session::propose`] does.
    #[doc(alias("exactly once", "idempotent", "deduplication"))]
    pub async fn session(&self) -> Result<Session<S>, ProposeError> {
        let mut retries = Retries::new(self.0.proposal_timeout);
        loop {
            match self.open_session().await {
                Ok(id) => {
                    let renewed = Instant::now();
                    return Ok(Session { node: self.clone(), id, sequence: 0, renewed, unanswered: None });
                }
                Err(error) if retries.wait(&error).await => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Opens a session for [`propose_once`](Node::propose_once), for a client in another process.
    ///
    /// It expires after this node's [`session_timeout`](crate::Config::session_timeout) without a command.
    ///
    /// # Cancel safety
    ///
    /// As for [`session`](Node::session).
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. Retrying is safe. [`ProposeError::Unsupported`] in format 1, or without a
    /// [`response_codec`](StateMachine::response_codec).
    pub async fn open_session(&self) -> Result<SessionId, ProposeError> {
        self.open_marked_session(0).await
    }

    /// `mark` is zero or [`SessionId::EVICTABLE`].
    pub(crate) async fn open_marked_session(&self, mark: u128) -> Result<SessionId, ProposeError> {
        let shared = &self.0.sessions;
        if !shared.has_codec {
            return Err(ProposeError::Unsupported("sessions need `StateMachine::response_codec`"));
        }
        // Relaxed: the counter only has to be unique.
        let number = shared.opened.fetch_add(1, Ordering::Relaxed);
        let session = SessionId::from(u128::from(shared.prefix) << 64 | mark | u128::from(number));
        let open = Proposal::OpenSession { session, timeout: shared.timeout, sessions_max: shared.max };
        self.submit(open).await.map(|_| session)
    }

    /// Proposes a command that is applied at most once. A call with the same `session` and `sequence`, on any node,
    /// returns the first response.
    ///
    /// A session has one command in flight. Give each new command a higher `sequence`: the session remembers only
    /// the latest, and does not compare the commands.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the command may still be committed. Repeat the call to learn its response.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. Retrying with the same arguments is safe. [`ProposeError::SessionExpired`] and
    /// [`ProposeError::Superseded`] are final.
    pub async fn propose_once(
        &self,
        session: SessionId,
        sequence: u64,
        command: impl Into<S::Command>,
    ) -> Result<S::Response, ProposeError> {
        self.propose_encoded(self.encode(command.into(), None)?, Some((session, sequence))).await
    }

    /// Closes a session before it expires, which frees its place. Closing an unknown session succeeds.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the session may still be closed.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. Retrying is safe.
    pub async fn close_session(&self, session: SessionId) -> Result<(), ProposeError> {
        self.submit(Proposal::CloseSession(session)).await.map(drop)
    }

    /// Closes a session without waiting. If that fails, the session expires.
    pub(crate) fn forget_session(&self, session: SessionId) {
        let _ = self.enqueue(Proposal::CloseSession(session).into(), None);
    }
}

/// Paces the attempts of one call.
struct Retries {
    start: Instant,
    timeout: Duration,
    pause: Duration,
}

impl Retries {
    fn new(timeout: Duration) -> Self {
        Self { start: Instant::now(), timeout, pause: timeout / 256 }
    }

    /// Waits and returns true if another attempt may succeed.
    async fn wait(&mut self, error: &ProposeError) -> bool {
        use ProposeError::{
            CatchingUp, LeaderChanged, LeaderLost, NoLeader, Overloaded, Overtaken, Quarantined, TimedOut,
        };
        let is_transient = matches!(
            error,
            CatchingUp
                | NoLeader
                | Overloaded(_)
                | LeaderChanged
                | TimedOut
                | LeaderLost
                | Overtaken
                | Quarantined
        );
        if !is_transient || self.start.elapsed() / 2 >= self.timeout {
            return false;
        }
        sleep(self.pause).await;
        self.pause = self.pause.saturating_mul(2).min(self.timeout / 8);
        true
    }
}

/// What a node needs to open sessions.
pub(super) struct Sessions {
    pub(super) has_codec: bool,
    /// The upper half of this process's session IDs.
    pub(super) prefix: u64,
    pub(super) opened: AtomicU64,
    pub(super) timeout: Duration,
    pub(super) max: u64,
}

/// A client session: it retries a command until it has an answer, and the cluster applies the command once.
///
/// It has one command in flight, so open one for each concurrent client. After half of `session_timeout` without
/// a command, the next one first replaces the session. Dropping it closes it.
/// The [manual](crate::manual::sessions) has an example.
#[doc(alias("exactly once", "client session"))]
pub struct Session<S: StateMachine> {
    node: Node<S>,
    id: SessionId,
    sequence: u64,
    /// When the cluster last confirmed the session.
    renewed: Instant,
    /// The latest command, while its outcome is unknown.
    unanswered: Option<EncodedCommand>,
}

impl<S: StateMachine> Session<S> {
    /// Replicates a command and returns its response. It retries after timeouts and leader changes, for about three
    /// times [`proposal_timeout`](crate::Config::proposal_timeout).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the outcome is unknown until [`retry`](Session::retry) succeeds. The command cannot
    /// be applied after a later one of this session.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. If its outcome is unknown, call [`retry`](Session::retry): proposing again makes a new
    /// command.
    pub async fn propose(&mut self, command: impl Into<S::Command>) -> Result<S::Response, ProposeError> {
        let (command, _) = self.node.encode(command.into(), None)?;
        self.sequence += 1;
        self.send(command, None).await
    }

    /// Repeats the latest command through `node`, which may be any member, and returns the command's first response.
    /// The session then stays with that node. Returns `None` unless the latest command's outcome is unknown.
    ///
    /// # Cancel safety
    ///
    /// As for [`propose`](Session::propose).
    ///
    /// # Errors
    ///
    /// As for [`propose`](Session::propose). After [`ProposeError::SessionExpired`] the outcome stays unknown.
    pub async fn retry(&mut self, node: &Node<S>) -> Result<Option<S::Response>, ProposeError> {
        self.node = node.clone();
        let Some(command) = self.unanswered.clone() else { return Ok(None) };
        self.send(command, Some(ProposeError::TimedOut)).await.map(Some)
    }

    /// `doubt` is the error of an earlier attempt that may have taken effect.
    async fn send(
        &mut self,
        command: EncodedCommand,
        mut doubt: Option<ProposeError>,
    ) -> Result<S::Response, ProposeError> {
        let (mut retries, mut is_reopened) = (Retries::new(self.node.0.proposal_timeout), false);
        self.unanswered = Some(command.clone());
        // If the session expired between two attempts, the outcome would stay unknown.
        let mut must_reopen = doubt.is_none() && self.renewed.elapsed() >= self.node.0.sessions.timeout / 2;
        let result = loop {
            if must_reopen {
                match self.reopen().await {
                    Ok(()) => (must_reopen, is_reopened) = (false, true),
                    Err(error) if retries.wait(&error).await => continue,
                    Err(error) if error.outcome() == Outcome::NotDone => break Err(error),
                    Err(_) => break Err(ProposeError::NoLeader),
                }
            }
            let (session, sequence) = (self.id, self.sequence);
            let once = command.clone().wrap(|command| Proposal::Once { session, sequence, command });
            let error = match self.node.submit(once).await {
                Ok(response) => {
                    self.renewed = Instant::now();
                    break response.ok_or(ProposeError::ResponseLost);
                }
                // No attempt can have been applied, so a new session may take the command.
                Err(ProposeError::SessionExpired) if doubt.is_none() && !is_reopened => {
                    must_reopen = true;
                    continue;
                }
                Err(error) => error,
            };
            if !retries.wait(&error).await {
                break Err(doubt.filter(|_| error.outcome() == Outcome::NotDone).unwrap_or(error));
            }
            doubt = Some(error).filter(|error| error.outcome() == Outcome::Unknown).or(doubt);
        };
        self.unanswered.take_if(|_| !result.as_ref().is_err_and(|error| error.outcome() == Outcome::Unknown));
        result
    }

    /// Closes the old session first, so that a delayed command of it cannot follow one of the new session.
    async fn reopen(&mut self) -> Result<(), ProposeError> {
        self.node.close_session(self.id).await?;
        self.id = self.node.open_session().await?;
        self.renewed = Instant::now();
        Ok(())
    }
}

impl<S: StateMachine> Drop for Session<S> {
    fn drop(&mut self) {
        self.node.forget_session(self.id);
    }
}

impl<S: StateMachine> fmt::Debug for Session<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.id)
            .field("sequence", &self.sequence)
            .finish_non_exhaustive()
    }
}
