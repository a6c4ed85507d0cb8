//! Exactly-once proposals.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::{Backoff, Outcome};
use tokio::time::{Instant, sleep};

use super::proposals::{Prepared, prepare, response};
use super::{AnyNode, Node};
use crate::engine::{EncodedCommand, Proposal, Slot};
use crate::types::error::ProposeError;
use crate::types::session_id::SessionId;
use crate::types::state_machine::StateMachine;

/// # Exactly-once sessions
impl<S: StateMachine> Node<S> {
    /// Opens a [`Session`], whose commands are retried and applied exactly once.
    ///
    /// ```
    #[doc = include_str!("doctest_counter.txt")]
    /// use quorate_raft::{Node, ProposeError};
    ///
    /// async fn add_once(node: &Node<Counter>) -> Result<u64, ProposeError> {
    ///     let mut session = node.session().await?; // Keep it for further commands.
    ///     session.propose(5_u32).await
    /// }
    /// # }
    /// ```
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
        let any = AnySession::open(&self.any).await?;
        Ok(Session { any, machine: PhantomData })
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
    /// [`ProposeError`]. Retrying is safe. [`ProposeError::Unsupported`] without a
    /// [`response_codec`](StateMachine::response_codec).
    pub async fn open_session(&self) -> Result<SessionId, ProposeError> {
        self.any.open_session(0).await
    }

    /// Proposes a command that is applied at most once. A call with the same `session` and `sequence`, on any
    /// node, returns the first response.
    ///
    /// A session has one command in flight. Give each new command a higher `sequence`: the session remembers
    /// only the latest, and does not compare the commands.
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
        let proposed =
            self.any.propose(prepare::<S>(&self.any, command.into(), None)?, Some((session, sequence)));
        proposed.await.map(response::<S>)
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
        self.any.close_session(session).await
    }
}

impl AnyNode {
    /// `mark` is zero or [`SessionId::EVICTABLE`].
    pub(crate) async fn open_session(&self, mark: u128) -> Result<SessionId, ProposeError> {
        let shared = &self.sessions;
        if !shared.has_codec {
            return Err(ProposeError::Unsupported("sessions need `StateMachine::response_codec`"));
        }
        // Relaxed: the counter only has to be unique.
        let number = shared.opened.fetch_add(1, Ordering::Relaxed);
        let session = SessionId::from(u128::from(shared.prefix) << 64 | mark | u128::from(number));
        let open = Proposal::OpenSession { session, timeout: shared.timeout, sessions_max: shared.max };
        self.propose_without_command(open).await.map(|()| session)
    }

    pub(crate) async fn close_session(&self, session: SessionId) -> Result<(), ProposeError> {
        self.propose_without_command(Proposal::CloseSession(session)).await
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
    backoff: Backoff,
}

impl Retries {
    fn new(timeout: Duration) -> Self {
        Self { start: Instant::now(), timeout, backoff: Backoff::doubling(timeout / 256, timeout / 8) }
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
        sleep(self.backoff.next_pause()).await;
        true
    }
}

/// A client session: it retries a command until it has an answer, and the cluster applies the command once.
///
/// It has one command in flight, so open one for each concurrent client. After half of `session_timeout`
/// without a command, the next one first replaces the session. Dropping it closes it. The
/// [manual](crate::manual::sessions) has an example.
#[doc(alias("exactly once", "client session"))]
pub struct Session<S: StateMachine> {
    any: AnySession,
    /// Invariant in `S`, as in [`Node`].
    machine: PhantomData<fn(S) -> S>,
}

/// A [`Session`] without the type of its state machine.
struct AnySession {
    node: Arc<AnyNode>,
    id: SessionId,
    sequence: u64,
    /// When the cluster last confirmed the session.
    renewed: Instant,
    /// The latest command, while its outcome is unknown.
    unanswered: Option<EncodedCommand>,
}

impl<S: StateMachine> Session<S> {
    /// Replicates a command and returns its response. It retries after timeouts and leader changes, for about
    /// three times [`proposal_timeout`](crate::Config::proposal_timeout).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the outcome is unknown until [`retry`](Session::retry) succeeds. The command
    /// cannot be applied after a later one of this session.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. If its outcome is unknown, call [`retry`](Session::retry): proposing again makes a
    /// new command.
    pub async fn propose(&mut self, command: impl Into<S::Command>) -> Result<S::Response, ProposeError> {
        let command = prepare::<S>(&self.any.node, command.into(), None)?.command;
        self.any.sequence += 1;
        self.any.send(command, None, empty_slot::<S>).await.map(response::<S>)
    }

    /// Repeats the latest command through `node`, which may be any member, and returns the command's first
    /// response. The session then stays with that node. Returns `None` unless the latest command's outcome is
    /// unknown.
    ///
    /// # Cancel safety
    ///
    /// As for [`propose`](Session::propose).
    ///
    /// # Errors
    ///
    /// As for [`propose`](Session::propose). After [`ProposeError::SessionExpired`] the outcome stays
    /// unknown.
    pub async fn retry(&mut self, node: &Node<S>) -> Result<Option<S::Response>, ProposeError> {
        self.any.node = Arc::clone(&node.any);
        let Some(command) = self.any.unanswered.clone() else { return Ok(None) };
        let slot = self.any.send(command, Some(ProposeError::TimedOut), empty_slot::<S>).await?;
        Ok(Some(response::<S>(slot)))
    }
}

fn empty_slot<S: StateMachine>() -> Slot {
    Slot::new::<S::Command, S::Response>(None)
}

impl AnySession {
    async fn open(node: &Arc<AnyNode>) -> Result<Self, ProposeError> {
        let mut retries = Retries::new(node.proposal_timeout);
        loop {
            match node.open_session(0).await {
                Ok(id) => {
                    let node = Arc::clone(node);
                    return Ok(Self { node, id, sequence: 0, renewed: Instant::now(), unanswered: None });
                }
                Err(error) if retries.wait(&error).await => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// `doubt` is the error of an earlier attempt that may have taken effect.
    async fn send(
        &mut self,
        command: EncodedCommand,
        mut doubt: Option<ProposeError>,
        empty_slot: fn() -> Slot,
    ) -> Result<Slot, ProposeError> {
        let mut retries = Retries::new(self.node.proposal_timeout);
        let mut is_reopened = false;
        self.unanswered = Some(command.clone());
        // If the session expired between two attempts, the outcome would stay unknown.
        let mut must_reopen = doubt.is_none() && self.renewed.elapsed() >= self.node.sessions.timeout / 2;
        let result = loop {
            if must_reopen {
                match self.reopen().await {
                    Ok(()) => {
                        must_reopen = false;
                        is_reopened = true;
                    }
                    Err(error) if retries.wait(&error).await => continue,
                    Err(error) if error.outcome() == Outcome::NotDone => break Err(error),
                    Err(_) => break Err(ProposeError::NoLeader),
                }
            }
            let prepared = Prepared { command: command.clone(), slot: empty_slot() };
            let proposed = self.node.propose(prepared, Some((self.id, self.sequence)));
            let error = match proposed.await {
                Ok(slot) => {
                    self.renewed = Instant::now();
                    break Ok(slot);
                }
                // No attempt can have been applied, so a new session may take the command.
                Err(ProposeError::SessionExpired) if doubt.is_none() && !is_reopened => {
                    must_reopen = true;
                    continue;
                }
                Err(error) => error,
            };
            if !retries.wait(&error).await {
                // One attempt's "not done" says nothing about an earlier attempt with an unknown outcome.
                break Err(match doubt {
                    Some(earlier) if error.outcome() == Outcome::NotDone => earlier,
                    _ => error,
                });
            }
            if error.outcome() == Outcome::Unknown {
                doubt = Some(error);
            }
        };
        let is_unknown = result.as_ref().is_err_and(|error| error.outcome() == Outcome::Unknown);
        if !is_unknown {
            self.unanswered = None;
        }
        result
    }

    /// Closes the old session first, so that a delayed command of it cannot follow one of the new session.
    async fn reopen(&mut self) -> Result<(), ProposeError> {
        self.node.close_session(self.id).await?;
        self.id = self.node.open_session(0).await?;
        self.renewed = Instant::now();
        Ok(())
    }
}

impl Drop for AnySession {
    fn drop(&mut self) {
        self.node.forget_session(self.id);
    }
}

impl<S: StateMachine> fmt::Debug for Session<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.any.id)
            .field("sequence", &self.any.sequence)
            .finish_non_exhaustive()
    }
}
