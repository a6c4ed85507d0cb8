//! Sends a request until a server answers it, and follows the leader.

use std::borrow::Cow;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, join_all, select};
use quorate_core::{Backoff, NodeId, Rng};
use quorate_transport::Transport;
use quorate_transport::error::{AddressError, Refusal};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};

use super::admin::messages::{self, MemberList};
use super::attempt::{Answer, attempt_locally};
use super::exchange::Exchange;
use super::poll_state::Polls;
use super::protocol::{Code, Failure, Reply, Request};
use super::server::Responder;
use super::servers::{Choice, Servers};
use super::{ClientConfig, ClientError, Consistency, in_task};
use crate::types::read_token::ReadToken;

pub(crate) struct Link {
    pub(super) route: Route,
    pub(super) config: ClientConfig,
    pub(super) exchange: Exchange,
    pub(super) calls: Semaphore,
    pub(super) polls: Polls,
    seen: Mutex<Seen>,
    /// Counts the answered commands and queries. While it grows, a call that times out is no sign of a dead
    /// server.
    answers: AtomicU64,
    /// Seeds the jitter of the next retry.
    retries: AtomicU64,
    has_connected: AtomicBool,
    /// Whether any server has ever answered for this group, even with an error.
    was_served: AtomicBool,
    is_failing: AtomicBool,
}

pub(super) enum Route {
    Local(Arc<Responder>),
    Remote(Box<Servers>),
}

#[derive(Default)]
struct Seen {
    token: ReadToken,
    /// When the client last asked for the members.
    refreshed: Option<Instant>,
}

/// Which server a client would prefer to the one that has answered.
#[derive(Clone, Copy, PartialEq)]
enum Redirect {
    None,
    Leader(NodeId),
    /// The answer may be stale, because its server knows no leader.
    AnyWithLeader,
}

/// The retries of one call.
#[derive(Clone)]
pub(super) struct Attempts {
    pub(super) deadline: Instant,
    /// Whether a server may be about to serve the group.
    met_starting_server: bool,
    /// Whether an attempt may have taken effect.
    pub(super) is_in_doubt: bool,
    /// The last reason that a server gave. It says more than a failure to reach another.
    reason: Option<String>,
}

impl Attempts {
    pub(super) async fn acquire<'a>(
        &self,
        permits: &'a Semaphore,
    ) -> Result<SemaphorePermit<'a>, ClientError> {
        let permit = timeout_at(self.deadline, permits.acquire()).await.ok().and_then(Result::ok);
        permit.ok_or_else(|| ClientError::Unavailable("this client has too many calls in flight".to_owned()))
    }

    pub(super) fn error(&self, Failure { code, text }: Failure) -> ClientError {
        match code {
            Code::ResponseLost => ClientError::ResponseLost(text),
            Code::Indeterminate => ClientError::Indeterminate(text),
            _ if self.is_in_doubt => ClientError::Indeterminate(text),
            Code::Elsewhere
            | Code::OtherCluster
            | Code::Successor
            | Code::NotServed
            | Code::NoSuchGroup
            | Code::Busy
            | Code::InDoubt
            | Code::SessionExpired => ClientError::Unavailable(text),
            Code::Disputed => ClientError::Disputed(text),
            Code::Refused => ClientError::Refused(text),
            Code::TooLarge => ClientError::TooLarge(text),
            Code::VersionRequired => ClientError::VersionRequired(text),
            Code::Codec => ClientError::Codec(text),
            Code::ForeignToken => ClientError::ForeignToken,
            Code::AdminDisabled => ClientError::AdminDisabled,
            Code::Closed => ClientError::Closed,
            Code::Denied => ClientError::Denied(text),
        }
    }
}

/// Whether a request can be sent again after an attempt with an unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    None,
    Idempotent,
    /// It cannot. It may take this long.
    NonIdempotent(Duration),
}

impl Link {
    pub(super) fn new(route: Route, config: ClientConfig) -> Arc<Self> {
        let node =
            if let Route::Remote(servers) = &route { servers.transport().local().node.get() } else { 0 };
        Arc::new(Self {
            retries: node.rotate_left(32).into(),
            route,
            config,
            exchange: Exchange::new(config.group),
            calls: Semaphore::new(config.calls_max),
            polls: Polls::new(config.subscriptions_max, node),
            seen: Mutex::default(),
            answers: 0.into(),
            has_connected: false.into(),
            was_served: false.into(),
            is_failing: false.into(),
        })
    }

    pub(super) fn token(&self) -> ReadToken {
        self.seen().token
    }

    /// Keeps the later of the two tokens, or the new one if they are unrelated.
    pub(super) fn advance(&self, token: ReadToken) {
        let mut seen = self.seen();
        if seen.token.partial_cmp(&token).is_none_or(|order| order.is_lt()) {
            seen.token = token;
        }
    }

    pub(super) fn forget_token(&self) {
        self.seen().token = ReadToken::default();
    }

    pub(super) fn attempts(&self) -> Attempts {
        Attempts {
            deadline: Instant::now() + self.config.timeout,
            met_starting_server: false,
            is_in_doubt: false,
            reason: None,
        }
    }

    /// Runs a call once fewer than `calls_max` are in flight.
    pub(super) async fn admit<T: Send + 'static, F: Future<Output = Result<T, ClientError>> + Send>(
        self: &Arc<Self>,
        attempts: Attempts,
        call: impl FnOnce(Attempts) -> F + Send + 'static,
    ) -> Result<T, ClientError> {
        // A caller may stop polling, so only a task may queue or take the second half of the permits.
        let has_room = self.calls.available_permits() > self.config.calls_max.div_ceil(2);
        if has_room {
            if let Ok(_permit) = self.calls.try_acquire() {
                return call(attempts).await;
            }
        }
        let link = Arc::clone(self);
        // Boxed, because this future would otherwise hold that of the call three times.
        let queued = in_task(Box::pin(async move {
            let _permit = attempts.acquire(&link.calls).await?;
            call(attempts).await
        }));
        queued
            .await
            .unwrap_or_else(|| Err(ClientError::Indeterminate("the runtime has shut down".to_owned())))
    }

    pub(super) async fn call(
        self: &Arc<Self>,
        request: Request,
        effect: Effect,
    ) -> Result<Answer, ClientError> {
        self.call_with(request, effect, self.attempts()).await
    }

    async fn call_with(
        self: &Arc<Self>,
        request: Request,
        effect: Effect,
        attempts: Attempts,
    ) -> Result<Answer, ClientError> {
        let link = Arc::clone(self);
        self.admit(attempts, move |attempts| async move { link.send_now(&request, effect, attempts).await })
            .await
    }

    /// Runs an encoded query, and advances the client's token to the state that answered it.
    pub(super) async fn query(
        self: &Arc<Self>,
        consistency: Consistency,
        query: Bytes,
        attempts: Attempts,
    ) -> Result<Answer, ClientError> {
        let request = Request::Query { consistency, token: self.token(), query };
        let result = self.call_with(request, Effect::None, attempts).await;
        match &result {
            Ok(answer) => self.advance(answer.token),
            Err(ClientError::ForeignToken) => self.forget_token(),
            Err(_) => {}
        }
        result
    }

    /// Like [`call`](Self::call), but it does not count against `calls_max`.
    pub(super) async fn send_now(
        self: &Arc<Self>,
        request: &Request,
        effect: Effect,
        mut attempts: Attempts,
    ) -> Result<Answer, ClientError> {
        self.send(request, effect, &mut attempts).await.map_err(|failure| attempts.error(failure))
    }

    /// Repeats a request, on one server after another, until it has a final answer or the call's deadline is
    /// near.
    pub(super) async fn send(
        self: &Arc<Self>,
        request: &Request,
        effect: Effect,
        attempts: &mut Attempts,
    ) -> Result<Answer, Failure> {
        let mut attempt_timeout = self.config.attempt_timeout;
        let mut backoff = retry_backoff();
        let mut request = Cow::Borrowed(request);
        loop {
            let start = Instant::now();
            let limit = match (&*request, effect) {
                (_, Effect::NonIdempotent(limit)) => limit,
                (Request::Poll { wait, .. }, _) => *wait + attempt_timeout,
                // There is no other node to try.
                _ if matches!(self.route, Route::Local(_)) => attempts.deadline - start,
                _ => attempt_timeout.min(attempts.deadline - start),
            };
            let failure = match self.attempt(&request, attempts, limit).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            attempts.is_in_doubt |= failure.code == Code::InDoubt && effect != Effect::None;
            let may_repeat = !(attempts.is_in_doubt && matches!(effect, Effect::NonIdempotent(_)));
            if !(failure.code.is_transient() && may_repeat) {
                return Err(failure);
            }
            let pause = backoff.next_pause();
            // The last attempt needs time for an answer, or it would turn a known outcome into an unknown
            // one.
            let is_out_of_time = Instant::now() + pause + start.elapsed() / 2 >= attempts.deadline;
            if is_out_of_time {
                return Err(self.give_up(failure, attempts));
            }
            if start.elapsed() >= attempt_timeout {
                attempt_timeout *= 2;
            }
            // A retry that waited for events would hide for as long whether its server works.
            if let Request::Poll { wait, .. } = request.to_mut() {
                *wait = Duration::ZERO;
            }
            Box::pin(self.back_off(pause)).await;
        }
    }

    /// Sleeps for a random part of `pause`, so that calls that were refused together do not return together.
    pub(super) async fn back_off(&self, pause: Duration) {
        let mut rng = Rng::from_seed(self.retries.fetch_add(1, Relaxed));
        sleep(rng.duration(Duration::ZERO..pause)).await;
    }

    /// The failure of a call that has used up its time. It is final if a further call would get the same
    /// answer.
    fn give_up(&self, last: Failure, attempts: &mut Attempts) -> Failure {
        if let Route::Remote(servers) = &self.route {
            if let Some(refusal) = servers.refusal() {
                return Code::Refused.because(refusal);
            }
        }
        let code = if self.is_unknown_group(&last, attempts) { Code::Refused } else { last.code };
        Failure { code, text: attempts.reason.take().unwrap_or(last.text) }
    }

    /// Whether the servers have only said that they serve other groups. A client that was served before has
    /// the right name, so it is waiting for servers that restart.
    fn is_unknown_group(&self, last: &Failure, attempts: &Attempts) -> bool {
        last.code == Code::NoSuchGroup && !attempts.met_starting_server && !self.was_served.load(Relaxed)
    }

    async fn attempt(
        self: &Arc<Self>,
        request: &Request,
        attempts: &mut Attempts,
        limit: Duration,
    ) -> Result<Answer, Failure> {
        let servers = match &self.route {
            Route::Local(responder) => {
                // Boxed, to keep the future of a remote call small.
                return Box::pin(attempt_locally(responder, request, Instant::now() + limit)).await;
            }
            Route::Remote(servers) => servers,
        };
        let is_poll = matches!(request, Request::Poll { .. });
        let follower = if is_poll { self.polls.chosen_follower() } else { None };
        if let Some(follower) = follower {
            return Box::pin(self.poll_follower(servers, follower, request, limit)).await;
        }
        let choice = match servers.chosen() {
            Some(choice) => choice,
            None => match Box::pin(timeout_at(attempts.deadline, servers.current())).await {
                Ok(choice) => choice.map_err(|error| self.unreachable(&error))?,
                Err(_) => return Err(Code::Elsewhere.because("no server accepted a connection in time")),
            },
        };
        self.has_connected.store(true, Relaxed);
        let start = Instant::now();
        let answers = self.answers.load(Relaxed);
        let mut silence =
            SilenceGuard { link: self, servers, choice, answers, start: (!is_poll).then_some(start) };
        let reply = self.call_node(servers.transport(), choice.node(), request, limit).await;
        silence.start = None;
        let result = reply.and_then(|reply| {
            self.was_served.store(true, Relaxed);
            let redirect = match reply.leader {
                Some(leader) if leader != choice.node() => Redirect::Leader(leader),
                None if reply.result.is_ok() && matches!(request, Request::Query { .. }) => {
                    Redirect::AnyWithLeader
                }
                _ => Redirect::None,
            };
            self.follow(choice.node(), redirect);
            match reply.leader {
                Some(leader) if is_poll => self.find_follower(servers, leader),
                _ => {}
            }
            attempts.reason = reply.result.as_ref().err().map(|failure| failure.text.clone());
            reply.result.map(|bytes| Answer {
                bytes,
                response: None,
                token: reply.token,
                server: choice.node(),
            })
        });
        if let Err(Failure {
            code: code @ (Code::OtherCluster | Code::NotServed | Code::NoSuchGroup),
            text,
        }) = &result
        {
            attempts.met_starting_server |= *code == Code::NotServed;
            attempts.reason.get_or_insert_with(|| text.clone());
        }
        match &result {
            Ok(_) if is_poll => {}
            Ok(_) => {
                self.answers.fetch_add(1, Relaxed);
                self.is_failing.store(false, Relaxed);
            }
            // The server has answered other calls meanwhile, so it is slow and not dead.
            Err(_) if start.elapsed() >= limit && self.answers.load(Relaxed) != answers => {}
            Err(Failure { code, text }) if code.leaves_server() => {
                if !self.is_failing.swap(true, Relaxed) {
                    tracing::warn!(
                        service = self.exchange.service.get(),
                        group = self.config.group,
                        cause = text,
                        "a Raft server failed; trying the others"
                    );
                }
                servers.failed(choice);
            }
            Err(_) => {}
        }
        result
    }

    /// A client that has never connected gives up on a mistake in its settings at once.
    fn unreachable(&self, error: &AddressError) -> Failure {
        use Refusal::{NotQuorate, Untrusted, Version, WrongCluster};
        match error {
            AddressError::Closed => Code::Closed.because(error),
            AddressError::Unsupported => {
                Code::Refused.because("this transport cannot dial a seed; use `Servers::from_list`")
            }
            AddressError::Invalid { .. }
            | AddressError::Refused {
                refusal: NotQuorate | Untrusted(_) | Version { .. } | WrongCluster { .. },
                ..
            } if !self.has_connected.load(Relaxed) => Code::Refused.because(error),
            _ => Code::Elsewhere.because(error),
        }
    }

    /// One attempt on one server.
    pub(super) async fn call_node(
        &self,
        transport: &Arc<dyn Transport>,
        node: NodeId,
        request: &Request,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let Route::Remote(servers) = &self.route else {
            return self.exchange.call(&**transport, node, request, false, limit).await;
        };
        let call = || self.exchange.call(&**transport, node, request, servers.may_follow(node), limit);
        let reply = match request {
            // Another call finds a silent server sooner than a poll, which expects silence.
            Request::Poll { .. } => match select(Box::pin(call()), pin!(servers.left(node))).await {
                Either::Left((reply, _)) => reply,
                Either::Right(_) => {
                    Err(Code::Elsewhere.because(format!("node {node} has failed another call")))
                }
            },
            _ => call().await,
        };
        match &reply {
            Err(Failure { code: Code::OtherCluster, .. }) => {
                servers.met_other_cluster(node);
                servers.forget(node);
            }
            // Its leader is not this cluster's.
            Ok(Reply { result: Err(failure @ Failure { code: Code::Successor, .. }), .. }) => {
                servers.met_possible_member();
                servers.met_successor(node);
                return Err(failure.clone());
            }
            Ok(Reply { leader: Some(_), .. }) => servers.met_own_cluster(),
            Ok(_) => servers.met_possible_member(),
            Err(_) => {}
        }
        reply
    }

    /// Learns the members from time to time, and moves to a better server once that has answered. Both run in
    /// the background.
    fn follow(self: &Arc<Self>, server: NodeId, redirect: Redirect) {
        let interval = if redirect == Redirect::None { MEMBERS_INTERVAL } else { LEADER_INTERVAL };
        let mut seen = self.seen();
        if seen.refreshed.is_some_and(|at| at.elapsed() < interval) {
            return;
        }
        seen.refreshed = Some(Instant::now());
        drop(seen);
        let link = Arc::clone(self);
        tokio::spawn(async move {
            let Route::Remote(servers) = &link.route else { return };
            link.learn_members(servers, server).await;
            let candidates = match redirect {
                Redirect::None => Vec::new(),
                Redirect::Leader(leader) => vec![leader],
                Redirect::AnyWithLeader => servers.members(),
            };
            let link = &link;
            let try_node = |node| async move {
                let _ = servers.reach(node).await;
                let leader = link.learn_members(servers, node).await;
                if leader.is_some_and(|(leader, _)| leader == node || redirect == Redirect::AnyWithLeader) {
                    servers.choose(node);
                }
            };
            join_all(candidates.into_iter().filter(|node| !servers.has_just_failed(*node)).map(try_node))
                .await;
        });
    }

    /// Returns the leader that the node knows, and the node's position.
    pub(super) async fn learn_members(&self, servers: &Servers, node: NodeId) -> Option<(NodeId, ReadToken)> {
        let reply =
            self.call_node(servers.transport(), node, &Request::Route, self.config.timeout).await.ok()?;
        let list: MemberList = messages::decode(&reply.result.ok()?).ok()?;
        servers.learn(list.addresses());
        Some((reply.leader?, reply.token))
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Moves on from a silent server when the caller gives up first. Under a short outer timeout, no attempt
/// would fail.
struct SilenceGuard<'a> {
    link: &'a Link,
    servers: &'a Servers,
    choice: Choice,
    answers: u64,
    start: Option<Instant>,
}

impl Drop for SilenceGuard<'_> {
    fn drop(&mut self) {
        let is_long = self.start.is_some_and(|start| start.elapsed() >= SILENCE_MIN);
        if is_long && self.link.answers.load(Relaxed) == self.answers {
            self.servers.failed(self.choice);
        }
    }
}

/// The longest pause before each retry of one call. [`Link::back_off`] adds the jitter.
pub(super) fn retry_backoff() -> Backoff {
    Backoff::doubling(PAUSE_MIN, PAUSE_MAX)
}

const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(250);
const SILENCE_MIN: Duration = Duration::from_millis(20);
const LEADER_INTERVAL: Duration = Duration::from_millis(500);
const MEMBERS_INTERVAL: Duration = Duration::from_secs(5);
