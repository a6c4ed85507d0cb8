//! One request to one server, which must be of the client's cluster.
//!
//! An address can pass to another cluster, whose node may even have the same ID. So each request names the
//! cluster, and the server compares that before it acts.
//!
//! A restored cluster may replace the client's or be a copy beside it. So the client follows one only after
//! it has tried the other servers for a while, and none of its own has had a leader.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Outcome};
use quorate_transport::error::Reason;
use quorate_transport::{CallError, Lane, Message, StatusCode, Transport};

use super::protocol::{
    CLIENT_PROTOCOL, Code, Expected, FEED_PROTOCOL, Failure, NO_SUCH_GROUP, Reply, Request,
};
use crate::types::identity::Instance;

pub(super) struct Exchange {
    group: u64,
    /// The name by which the caller knows the group.
    pub(super) service: OnceLock<String>,
    pin: ClusterPin,
}

/// The cluster that a client stays with.
#[derive(Default)]
pub(super) struct ClusterPin(Mutex<Expected>);

impl Exchange {
    pub(super) fn new(group: u64) -> Self {
        Self { group, service: OnceLock::new(), pin: ClusterPin::default() }
    }

    fn message(&self, request: &Request, expected: Expected) -> Message {
        let (protocol, lane) = match request {
            Request::Propose { is_urgent: true, .. } => (CLIENT_PROTOCOL, Lane::Control),
            Request::Poll { .. } => (FEED_PROTOCOL, Lane::Normal),
            _ => (CLIENT_PROTOCOL, Lane::Normal),
        };
        Message::new(protocol, request.encode(expected)).on_channel(self.group).on_lane(lane)
    }

    /// Makes one attempt. `follows` lets a cluster that was restored from the client's carry out the request.
    pub(super) async fn call(
        &self,
        transport: &dyn Transport,
        node: NodeId,
        request: &Request,
        follows: bool,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let expected = self.pin.expected(follows);
        let reply = send(transport, node, self.message(request, expected).within(limit)).await;
        let reply = reply.map_err(|error| self.failure(node, &error, limit))?;
        self.verify(node, reply, expected.current.is_some())
    }

    /// The message for a request that gets no reply.
    pub(super) fn notification(&self, request: &Request) -> Message {
        self.message(request, self.pin.expected(false))
    }

    /// `is_checked` says whether the server was told which cluster to expect.
    fn verify(&self, node: NodeId, reply: Bytes, is_checked: bool) -> Result<Reply, Failure> {
        let reply = Reply::decode(reply)
            .map_err(|error| Code::InDoubt.because(format!("the reply of node {node}: {error}")))?;
        // An instance that has committed nothing may not last. Nor may a recovered one before it has a
        // leader.
        let theirs = if reply.token.index > 0 { reply.token.instance } else { None };
        let is_own = match &reply.result {
            Err(failure) if is_checked => failure.code != Code::OtherCluster,
            _ if reply.leader.is_none() => is_checked || !self.pin.is_other(theirs),
            _ => self.pin.learn(theirs, is_checked),
        };
        if !is_own {
            return Err(Code::OtherCluster.because(other_cluster(node)));
        }
        Ok(reply)
    }

    fn failure(&self, node: NodeId, error: &CallError, limit: Duration) -> Failure {
        let code = match error {
            CallError::TooLarge { .. } => return Code::TooLarge.because(error),
            CallError::NotSent(Reason::Closed) => Code::Closed,
            CallError::NotSent(Reason::Full) => Code::Busy,
            CallError::Remote(status) if status.code() == StatusCode::Overloaded => Code::Busy,
            CallError::Remote(status) if status.code() == StatusCode::Unsupported => {
                let group = self.group;
                let served = status.text();
                let code =
                    if served.starts_with(NO_SUCH_GROUP) { Code::NoSuchGroup } else { Code::NotServed };
                return code.because(match self.service.get() {
                    Some(name) if code == Code::NotServed => format!("node {node} serves no clients of the service `{name}` now: {served}"),
                    Some(name) => format!("node {node} serves no clients of the service `{name}`: {served}; check the name"),
                    None => format!("node {node} serves no clients of group {group}: {served}; check the name, or see `Node::serve`"),
                });
            }
            CallError::Remote(status) if status.code() == StatusCode::Rejected => {
                return Code::Elsewhere.because(format!("node {node}: {}; {UPGRADE_STEP}", status.text()));
            }
            CallError::DeadlineExceeded { sent: true } => {
                return Code::InDoubt.because(format!("node {node} did not answer within {limit:.1?}"));
            }
            error if error.outcome() == Outcome::NotDone => Code::Elsewhere,
            _ => Code::InDoubt,
        };
        code.because(format!("node {node}: {error}"))
    }
}

impl ClusterPin {
    /// What to tell a server.
    pub(super) fn expected(&self, follows: bool) -> Expected {
        Expected { follows, ..*self.known() }
    }

    pub(super) fn replace(&self, instance: Instance) {
        *self.known() = Expected { current: Some(instance), ..Expected::default() };
    }

    fn is_other(&self, theirs: Option<Instance>) -> bool {
        theirs.is_some() && !self.known().accepts(theirs)
    }

    /// Returns whether a server's instance is of this cluster. A new one is a successor if the server has
    /// checked that.
    pub(super) fn learn(&self, theirs: Option<Instance>, is_checked: bool) -> bool {
        let mut cluster = self.known();
        let is_unknown = theirs.is_some() && !cluster.accepts(theirs);
        // A late reply must not lead back to a replaced cluster.
        if cluster.current.is_none() || (is_unknown && is_checked && !cluster.replaced.contains(&theirs)) {
            cluster.replaced = [cluster.replaced[0].or(cluster.current), cluster.current];
            cluster.current = theirs;
        }
        is_checked || !is_unknown
    }

    fn known(&self) -> MutexGuard<'_, Expected> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn other_cluster(node: NodeId) -> String {
    format!(
        "node {node} belongs to another cluster than this client uses; to use that one, create a new client"
    )
}

async fn send(transport: &dyn Transport, node: NodeId, mut message: Message) -> Result<Bytes, CallError> {
    if message.lane == Lane::Control {
        match transport.call(node, message.clone()).await {
            // Other clients' calls may have filled the transport's limit, which is for each protocol.
            Err(CallError::Remote(status)) if status.code() == StatusCode::Overloaded => {}
            result => return result,
        }
        message.protocol = FEED_PROTOCOL;
    }
    transport.call(node, message).await
}

/// For a server that cannot read a request.
pub(super) const UPGRADE_STEP: &str = "if it runs a release before 0.1.5, upgrade it to 0.1.5 first";
