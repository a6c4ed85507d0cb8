//! One request to one server, which must be of the client's cluster.
//!
//! An address can pass to another cluster, whose node may even have the same ID. So each request names the
//! cluster, and the server compares that before it acts. Release 0.1.2 cannot, and the client compares its
//! replies instead.
//!
//! A restored cluster may replace the client's or be a copy beside it. So the client follows one only after
//! it has tried the other servers for a while, and none of its own has had a leader.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Outcome};
use quorate_transport::error::Reason;
use quorate_transport::{CallError, Lane, Message, StatusCode, Transport};
use tokio::time::Instant;

use super::protocol::{
    CLIENT_PROTOCOL, Code, Expected, FEED_PROTOCOL, Failure, NO_SUCH_GROUP, Reply, Request,
};
use crate::client::feed::streams::Filter;
use crate::types::identity::Instance;

pub(super) struct Exchange {
    group: u64,
    /// The name by which the caller knows the group.
    pub(super) service: OnceLock<String>,
    pin: ClusterPin,
}

/// The cluster that a client stays with.
#[derive(Default)]
pub(super) struct ClusterPin(Mutex<Known>);

#[derive(Default)]
struct Known {
    cluster: Expected,
    /// The servers that have recently rejected version 2.
    old: BTreeMap<NodeId, Instant>,
}

impl Exchange {
    pub(super) fn new(group: u64) -> Self {
        Self { group, service: OnceLock::new(), pin: ClusterPin::default() }
    }

    pub(super) fn message(&self, request: &Request, expected: Option<Expected>) -> Message {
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
        let send = async |request: &Request, expected| {
            let mut message = self.message(request, expected).within(limit);
            if message.lane == Lane::Control {
                match transport.call(node, message.clone()).await {
                    // Other clients' calls may have filled the transport's limit, which is for each protocol.
                    Err(CallError::Remote(status)) if status.code() == StatusCode::Overloaded => {}
                    result => return result,
                }
                message.protocol = FEED_PROTOCOL;
            }
            transport.call(node, message).await
        };
        let receive = |result: Result<Bytes, CallError>, is_checked| {
            self.verify(node, result.map_err(|error| self.failure(node, &error, limit))?, is_checked)
        };
        let expected = self.pin.expected_of(node, follows);
        if let Some(cluster) = expected {
            match send(request, expected).await {
                Err(CallError::Remote(status)) if status.code() == StatusCode::Rejected => {}
                result => return receive(result, cluster.current.is_some()),
            }
        }
        // This server cannot compare clusters. Another cluster knows none of this client's sessions, but
        // would carry out a request that has no session. So a harmless request first shows which cluster the
        // server belongs to.
        if expected.is_some() || matches!(request, Request::Propose { once: None, .. } | Request::Admin(_)) {
            receive(send(&Request::Route, None).await, false).map_err(|failure| match failure.code {
                Code::InDoubt => Failure { code: Code::Elsewhere, ..failure },
                _ => failure,
            })?;
            self.pin.set_old(node, true);
        }
        if matches!(request, Request::Poll { filter: Filter::Many(_), .. }) {
            return Err(Code::VersionRequired.because(format!("node {node} runs release 0.1.2")));
        }
        receive(send(request, None).await, false)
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
            self.pin.set_old(node, false);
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
    /// What to tell the server, unless it is known not to understand that.
    pub(super) fn expected_of(&self, node: NodeId, follows: bool) -> Option<Expected> {
        let mut known = self.known();
        known.old.retain(|_, since| since.elapsed() < OLD_FOR);
        (!known.old.contains_key(&node)).then_some(Expected { follows, ..known.cluster })
    }

    pub(super) fn set_old(&self, node: NodeId, is_old: bool) {
        if is_old {
            self.known().old.entry(node).or_insert_with(Instant::now);
        } else {
            self.known().old.remove(&node);
        }
    }

    pub(super) fn replace(&self, instance: Instance) {
        self.known().cluster = Expected { current: Some(instance), ..Expected::default() };
    }

    fn is_other(&self, theirs: Option<Instance>) -> bool {
        theirs.is_some() && !self.known().cluster.accepts(theirs)
    }

    /// Returns whether a server's instance is of this cluster. A new one is a successor if the server has
    /// checked that.
    pub(super) fn learn(&self, theirs: Option<Instance>, is_checked: bool) -> bool {
        let cluster = &mut self.known().cluster;
        let is_unknown = theirs.is_some() && !cluster.accepts(theirs);
        // A late reply must not lead back to a replaced cluster.
        if cluster.current.is_none() || (is_unknown && is_checked && !cluster.replaced.contains(&theirs)) {
            cluster.replaced = [cluster.replaced[0].or(cluster.current), cluster.current];
            cluster.current = theirs;
        }
        is_checked || !is_unknown
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn other_cluster(node: NodeId) -> String {
    format!(
        "node {node} belongs to another cluster than this client uses; to use that one, create a new client"
    )
}

/// How long until a server is asked again whether it was upgraded.
const OLD_FOR: Duration = Duration::from_secs(30);
