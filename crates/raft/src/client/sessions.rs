//! A client's sessions: one for each concurrent command.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::ClientError;
use super::attempt::Answer;
use super::link::{Attempts, Effect, Link, Route};
use super::protocol::{Code, OpenedSession, Request};
use crate::types::session_id::SessionId;

pub(super) struct Sessions {
    pub(super) link: Arc<Link>,
    /// The most recently used is last, so that the others expire when the load falls.
    idle: Mutex<Vec<Session>>,
    openings: Semaphore,
}

struct Session {
    id: SessionId,
    sequence: u64,
    timeout: Duration,
    renewed: Instant,
}

/// Returns a session when its call ends or is cancelled. The next command's higher number then fences this
/// one.
pub(crate) struct Borrowed {
    pool: Arc<Sessions>,
    session: Option<Session>,
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        self.pool.lock().extend(self.session.take());
    }
}

impl Sessions {
    pub(super) fn new(link: Arc<Link>) -> Arc<Self> {
        Arc::new(Self { openings: Semaphore::new(link.config.calls_max), link, idle: Mutex::default() })
    }

    /// Proposes a command in any free session, once the call has a place among those in flight.
    pub(super) async fn propose_in_turn(
        self: &Arc<Self>,
        command: (u32, Bytes),
        attempts: Attempts,
    ) -> Result<Answer, ClientError> {
        let sessions = Arc::clone(self);
        self.link
            .admit(
                attempts,
                |attempts| async move { sessions.propose(&mut None, command, false, attempts).await },
            )
            .await
    }

    /// Uses the session in `slot`, or puts one there.
    pub(super) async fn propose(
        self: &Arc<Self>,
        slot: &mut Option<Borrowed>,
        (version, command): (u32, Bytes),
        is_urgent: bool,
        mut attempts: Attempts,
    ) -> Result<Answer, ClientError> {
        let borrowed = slot.get_or_insert_with(|| Borrowed { pool: Arc::clone(self), session: self.take() });
        let mut request = Request::Propose { once: None, version, command, is_urgent };
        let mut is_new = false;
        loop {
            let Some(session) = &mut borrowed.session else {
                // Boxed, to keep the futures of other calls small.
                *borrowed = Box::pin(self.open(attempts.clone())).await?;
                is_new = true;
                continue;
            };
            // All attempts of this command have one number, by which the cluster applies it once.
            session.sequence += 1;
            if let Request::Propose { once, .. } = &mut request {
                *once = Some((session.id, session.sequence));
            }
            let sent = Instant::now();
            match self.link.send(&request, Effect::Idempotent, &mut attempts).await {
                Ok(answer) => {
                    session.renewed = sent;
                    return Ok(answer);
                }
                Err(failure) if failure.code == Code::SessionExpired => {
                    borrowed.session = None;
                    // If no attempt can have been applied, a new session may take the command.
                    if is_new || attempts.is_in_doubt {
                        return Err(attempts.error(failure));
                    }
                }
                Err(failure) => return Err(attempts.error(failure)),
            }
        }
    }

    /// Takes an idle session. It drops the sessions that might expire between two attempts, which would leave
    /// an outcome unknown.
    fn take(&self) -> Option<Session> {
        let mut idle = self.lock();
        std::iter::from_fn(|| idle.pop()).find(|session| session.renewed.elapsed() < session.timeout / 2)
    }

    /// Runs on a task, so that a cancelled call leaves its session to the next. Otherwise a caller with a
    /// short timeout could use up the cluster's sessions.
    async fn open(self: &Arc<Self>, mut attempts: Attempts) -> Result<Borrowed, ClientError> {
        attempts.acquire(&self.openings).await?.forget();
        let sessions = Arc::clone(self);
        let renewed = Instant::now();
        let open = async move {
            let answer = sessions.link.send(&Request::Open, Effect::None, &mut attempts).await;
            sessions.openings.add_permits(1);
            let reply = answer.map_err(|failure| attempts.error(failure))?.bytes;
            let Ok(OpenedSession { id, timeout }) = OpenedSession::decode(reply) else {
                return Err(ClientError::Codec("the server's session is truncated".to_owned()));
            };
            let session = Session { id, sequence: 0, timeout, renewed };
            Ok(Borrowed { pool: sessions, session: Some(session) })
        };
        tokio::spawn(open).await.unwrap_or(Err(ClientError::Closed))
    }

    pub(super) async fn close(&self) -> Result<(), ClientError> {
        let Some(request) = self.closing() else { return Ok(()) };
        self.link.call(request, Effect::None).await.map(drop)
    }

    fn closing(&self) -> Option<Request> {
        let ids = Vec::from_iter(self.lock().drain(..).map(|session| session.id));
        (!ids.is_empty()).then_some(Request::Close(ids))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Session>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// If this fails, the sessions expire.
impl Drop for Sessions {
    fn drop(&mut self) {
        let Some(request) = self.closing() else { return };
        match &self.link.route {
            Route::Local(responder) => responder.notify(request),
            Route::Remote(servers) => {
                let server =
                    tokio::runtime::Handle::try_current().ok().and_then(|_| servers.current().now_or_never());
                if let Some(Ok(server)) = server {
                    let _ = servers
                        .transport()
                        .try_send(server.node(), self.link.exchange.notification(&request));
                }
            }
        }
    }
}
