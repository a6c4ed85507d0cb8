//! The task that acquires, renews and releases one claim. It outlives its caller, which makes calls
//! cancel-safe.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use quorate_driver::simulation;
use tokio::sync::{Mutex, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::lease::{Interest, Releasing};
use super::limits::{NAME_BYTES_MAX, RETRY_PAUSE, TTL, VALUE_BYTES_MAX};
use super::table::{Reply, Request};
use super::waiting::wait_for;
use super::{Access, Lease, LockError};
use crate::ProposeError;
use crate::client::Borrowed;
use crate::error::Misconfiguration;
use quorate_core::Outcome;

/// Whether a claim waits for a lock that is taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    InQueue,
    No,
}

pub(super) async fn campaign(
    access: Access,
    name: &str,
    value: &str,
    ttl: Duration,
) -> Result<Lease, LockError> {
    let lease = acquire(access, name, value, ttl, Wait::InQueue).await?;
    Ok(lease.expect("a claim that waits is not turned away"))
}

pub(super) async fn acquire(
    access: Access,
    name: &str,
    value: &str,
    ttl: Duration,
    wait: Wait,
) -> Result<Option<Lease>, LockError> {
    if !TTL.contains(&ttl) {
        return Err(LockError::InvalidTtl(ttl));
    }
    for (field, len, max) in [("name", name.len(), NAME_BYTES_MAX), ("value", value.len(), VALUE_BYTES_MAX)] {
        if len > max {
            return Err(LockError::TooLong { field, len, max });
        }
    }
    let half = || {
        crate::types::config::random().map(u128::from).map_err(|error| LockError::Random(error.to_string()))
    };
    let name = name.to_owned();
    let value = value.to_owned();
    let id = (half()? << 64) | half()?;
    let (interest, dropped) = Interest::new(access.member().cloned());
    let claim = Claim { access, name, id, value, ttl, wait, unanswered: Mutex::default() };
    let (answer, answered) = oneshot::channel();
    let task = tokio::spawn(claim.run(answer, dropped));
    let granted = answered.await.unwrap_or(Err(ProposeError::Stopped.into()))?;
    Ok(granted.map(|Grant { token, valid_until }| Lease { token, valid_until, interest, task }))
}

struct Claim {
    access: Access,
    name: String,
    id: u128,
    value: String,
    ttl: Duration,
    wait: Wait,
    /// The session of a client's unanswered `Acquire`. The next request uses it too, because it may take
    /// another route and must not be overtaken.
    unanswered: Mutex<Option<Borrowed>>,
}

/// What the task tells its caller. `None` if the lock is taken and the claim does not wait.
type Answer = Result<Option<Grant>, LockError>;

struct Grant {
    token: u64,
    valid_until: watch::Receiver<Instant>,
}

impl Claim {
    async fn run(
        self,
        answer: oneshot::Sender<Answer>,
        mut dropped: oneshot::Receiver<Releasing>,
    ) -> Result<(), LockError> {
        let _releasing = match race(&mut dropped, self.hold(answer)).await {
            Ok(releasing) => releasing,
            Err(Cleanup::None) => return Ok(()),
            // Releasing a lost lease before it is dropped would cut short the holder's time to stop.
            Err(Cleanup::Release) => dropped.await,
        };
        timeout(self.ttl, self.release()).await.unwrap_or(Err(ProposeError::TimedOut.into()))
    }

    /// Acquires the lock, answers the caller, and renews the lease until it is lost.
    async fn hold(&self, answer: oneshot::Sender<Answer>) -> Cleanup {
        let acquired = race(self.acquire(), self.access.cut_off()).await;
        let (token, sent) = match acquired.unwrap_or(Err(ProposeError::Stopped.into())) {
            Ok(Some(granted)) => granted,
            Ok(None) => {
                let _ = answer.send(Ok(None));
                return Cleanup::None;
            }
            Err(error) => {
                let _ = answer.send(Err(error));
                return Cleanup::Release;
            }
        };
        let (extend, valid_until) = watch::channel(sent + self.validity());
        let _ = answer.send(Ok(Some(Grant { token, valid_until })));
        let _ = race(self.access.stopped(), self.renew(token, sent, &extend)).await;
        tracing::warn!(name = self.name, token, "the lease cannot be renewed and may be lost");
        Cleanup::Release
    }

    /// Returns the token, and when the request that last extended the lease was sent.
    async fn acquire(&self) -> Result<Option<(u64, Instant)>, LockError> {
        let Self { name, value, .. } = self;
        let id = self.id;
        let ttl = self.ttl;
        let wait = self.wait == Wait::InQueue;
        let request = Request::Acquire { name: name.clone(), id, value: value.clone(), ttl, wait };
        let started = Instant::now();
        let mut attempt_timeout = self.interval();
        let mut late_grants = 0;
        loop {
            let sent = Instant::now();
            let reply = self.send(request.clone(), attempt_timeout).await;
            // On a slow link, requests that are all abandoned would keep the lock without the caller's
            // knowing.
            let took = sent.elapsed();
            attempt_timeout = self.interval().max(took * 2);
            match reply {
                Ok(Reply::Held { token }) if took < self.interval() => return Ok(Some((token, sent))),
                Ok(Reply::Held { .. }) if late_grants < LATE_GRANTS_MAX => late_grants += 1,
                Ok(Reply::Held { .. }) => return Err(LockError::TtlTooShort { ttl, took }),
                Ok(Reply::Waiting) => _ = timeout_at(sent + self.interval(), self.granted()).await,
                Ok(Reply::Absent) => return Ok(None),
                Ok(Reply::Full) => return Err(LockError::Full),
                Ok(Reply::NoClock) => return Err(LockError::NoClock),
                Err(error) if is_retryable(&error) && (wait || started.elapsed() < TRY_MAX) => {
                    sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns when the table shows the claim as the holder, or the node has stopped.
    async fn granted(&self) {
        let coordinator = match &self.access {
            Access::Member(coordinator) => coordinator,
            Access::Remote(client) => {
                let _ = wait_for(client, &self.name, |held| held.is_some_and(|it| it.id == self.id)).await;
                return;
            }
        };
        let mut progress = coordinator.0.progress.clone();
        loop {
            progress.mark_unchanged();
            let name = self.name.clone();
            let id = self.id;
            let is_held = coordinator.node().local(move |table| table.is_held_by(&name, id)).await;
            if is_held == Ok(true) || simulation::in_order(progress.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Returns when the lease can no longer be extended.
    async fn renew(&self, token: u64, sent: Instant, extend: &watch::Sender<Instant>) {
        let mut next = sent + self.interval();
        while Instant::now() < *extend.borrow() {
            sleep_until(next).await;
            let sent = Instant::now();
            let reply =
                self.send(Request::Renew { name: self.name.clone(), id: self.id }, self.interval()).await;
            next = match reply {
                Ok(reply) if reply == Reply::Held { token } => sent + self.interval(),
                Ok(_) => return,
                Err(_) => Instant::now() + RETRY_PAUSE,
            };
            // A lease that has run out stays lost, because its holder may already have seen that.
            extend.send_if_modified(|valid_until| {
                let extends = reply.is_ok() && Instant::now() < *valid_until;
                if extends {
                    *valid_until = sent + self.validity();
                }
                extends
            });
        }
    }

    async fn release(&self) -> Result<(), LockError> {
        loop {
            match self.send(Request::Release { name: self.name.clone(), id: self.id }, self.interval()).await
            {
                Ok(_) => return Ok(()),
                Err(error) if is_retryable(&error) => sleep(RETRY_PAUSE).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// If a message is lost, `proposal_timeout` may be too long for a retry to save the lease.
    async fn send(&self, request: Request, attempt_timeout: Duration) -> Result<Reply, LockError> {
        let reply = async {
            match &self.access {
                // A release must not pass the request that adds its claim, so only a renewal is urgent.
                Access::Member(coordinator) if matches!(request, Request::Renew { .. }) => {
                    Ok(crate::node::propose_urgent(coordinator.node(), request.into()).await?)
                }
                Access::Member(coordinator) => Ok(coordinator.node().propose(request).await?),
                Access::Remote(client) => {
                    let mut session = self.unanswered.lock().await;
                    let is_acquire = matches!(request, Request::Acquire { .. });
                    let reply = if session.is_some() || is_acquire {
                        client.propose_in(&mut session, request.into(), !is_acquire).await?
                    } else {
                        client.propose_urgent(request).await?
                    };
                    *session = None;
                    Ok(reply)
                }
            }
        };
        timeout(attempt_timeout, reply).await.unwrap_or(Err(ProposeError::TimedOut.into()))
    }

    fn interval(&self) -> Duration {
        self.ttl / 4
    }

    /// How long the holder trusts a request, from when it was sent. The table counts the whole `ttl` from the
    /// leader's stamp, which is later. The difference covers clock drift and the time to stop.
    fn validity(&self) -> Duration {
        self.ttl - self.ttl / 5
    }
}

/// What the task must do before it ends.
enum Cleanup {
    /// The claim may still be in the table.
    Release,
    None,
}

fn is_retryable(error: &LockError) -> bool {
    match error {
        LockError::Propose(error) => is_transient(error),
        LockError::Client(error) => error.is_transient(),
        _ => false,
    }
}

pub(super) fn is_transient(error: &ProposeError) -> bool {
    match error {
        // The members of a new cluster start one after another.
        ProposeError::Misconfigured(problem) => {
            matches!(problem, Misconfiguration::InitialMembersMissing { .. })
        }
        ProposeError::CatchingUp
        | ProposeError::Quarantined
        | ProposeError::Disputed
        | ProposeError::NoLeader
        | ProposeError::Overloaded(_)
        | ProposeError::LeaderChanged => true,
        error => error.outcome() == Outcome::Unknown,
    }
}

/// Returns the output of the future that ends first: `Ok` for `first`, which wins a tie.
pub(super) async fn race<A, B>(
    first: impl Future<Output = A>,
    second: impl Future<Output = B>,
) -> Result<A, B> {
    let mut first = pin!(first);
    let mut second = pin!(second);
    poll_fn(|cx| match first.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Ok(output)),
        Poll::Pending => second.as_mut().poll(cx).map(Err),
    })
    .await
}

/// How many grants in a row may come too slowly for renewals to keep up. An election causes one.
const LATE_GRANTS_MAX: u32 = 3;
/// How long `try_lock` starts new attempts without a quorum.
const TRY_MAX: Duration = Duration::from_secs(5);
