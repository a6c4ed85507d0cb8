//! Keeps the clients of a sibling crate's protocol with the cluster that they first reached, or with its
//! successor.
//!
//! A request is eight bytes of `0xff`, the expected instances, and the protocol's own request. A reply is a
//! kind, the server's instance, and the protocol's own reply or a reason. From another cluster, that is a
//! byte which says whether the server's process has formed it. The servers send each other bare requests.

#[cfg(test)]
mod frozen;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::NodeId;
use quorate_driver::Handle;
use quorate_transport::{Body, CallError, Message, Status, StatusCode};
use tokio::time::Instant;

use super::Servers;
use crate::client::exchange::{UPGRADE_STEP, other_cluster};
use crate::client::protocol::{Code, Expected, Failure};
use crate::node::driver::Request;
use crate::node::{AnyNode, Node};
use crate::types::identity::Instance;
use crate::types::state_machine::StateMachine;
use crate::types::wire::reader::Reader;

/// The servers of other clusters since the last answer of the own one, by address or listed ID.
pub(super) type ForeignServers = BTreeMap<String, ForeignServer>;

pub(super) struct ForeignServer {
    instance: Instance,
    has_formed: bool,
    /// The turn in which it was last chosen.
    turn: u64,
    first_met: Instant,
}

impl Servers {
    /// For soft state, which clients write again after all servers were wiped. The client then moves to a
    /// cluster that has replaced its own.
    #[doc(hidden)]
    pub fn follow_replacement(&self, follows: bool) {
        self.lock().foreign = follows.then(ForeignServers::new);
    }

    /// Calls a server that uses [`Node::answer_pinned`]. One of another cluster rejects the call, and is
    /// suspended. With `owns_address`, the caller sets its address again, so it is removed.
    #[doc(hidden)]
    pub async fn call_pinned(
        &self,
        node: NodeId,
        mut message: Message,
        owns_address: bool,
    ) -> Result<Bytes, CallError> {
        let expected = self.pin.expected(self.may_follow(node));
        message.body = wrap_request(expected, message.body.into_bytes());
        match self.transport.call(node, message).await {
            Err(CallError::Remote(status)) if status.code() == StatusCode::Rejected => {
                let text = format!("{}; {UPGRADE_STEP}", status.text());
                Err(CallError::Remote(Status::new(StatusCode::Rejected, text)))
            }
            // Only a server of this cluster gets as far as to fail.
            Err(CallError::Remote(status)) if status.code() == StatusCode::Failed => {
                self.met_possible_member();
                if let Some(foreign) = &mut self.lock().foreign {
                    foreign.clear();
                }
                Err(CallError::Remote(status))
            }
            reply => self.verify(node, &reply?, expected, owns_address).map_err(CallError::Remote),
        }
    }

    fn leave(&self, node: NodeId, owns_address: bool) {
        self.forget(node);
        if owns_address {
            self.transport.remove_peer_address(node);
        }
    }

    fn verify(
        &self,
        node: NodeId,
        reply: &Bytes,
        expected: Expected,
        owns_address: bool,
    ) -> Result<Bytes, Status> {
        let code = match unwrap_reply(reply) {
            Some((DONE, theirs, body)) if self.pin.learn(theirs, expected.current.is_some()) => {
                self.met_own_cluster();
                return Ok(body);
            }
            // A concurrent first call has reached another cluster.
            Some((DONE, ..)) => StatusCode::Failed,
            Some((OTHER_CLUSTER, theirs, body)) => {
                self.met_other_cluster(node);
                if let Some(theirs) =
                    theirs.filter(|theirs| self.is_replaced_by(*theirs, body[..] == [1], node) == Some(true))
                {
                    tracing::warn!(%node, "another cluster has replaced this client's servers; using it from now on");
                    self.pin.replace(theirs);
                }
                StatusCode::Rejected
            }
            Some((kind @ (REJECTED | SUCCESSOR), _, reason)) => {
                self.met_possible_member();
                if kind == SUCCESSOR {
                    self.met_successor(node);
                }
                return Err(Status::new(StatusCode::Rejected, String::from_utf8_lossy(&reason).into_owned()));
            }
            _ => return Err(Status::new(StatusCode::Failed, "the reply cannot be decoded")),
        };
        self.leave(node, owns_address);
        Err(Status::new(code, other_cluster(node)))
    }

    /// Records a server of another cluster. Meeting it in a second turn means that all others have been
    /// tried.
    ///
    /// That cluster must last a minute, because it may be another deployment behind a stale DNS answer. A
    /// cluster name rules that out, and so does a server that has just formed it. Then most of the servers
    /// that the seeds or the list name are enough.
    fn is_replaced_by(&self, instance: Instance, has_formed: bool, node: NodeId) -> Option<bool> {
        let mut state = self.lock();
        let named = self.named(&state);
        let turn = state.current.filter(|choice| choice.node == node)?.turn;
        let server = state.address.clone().unwrap_or_else(|| node.to_string());
        let foreign = state.foreign.as_mut()?;
        foreign.retain(|server, _| named.contains(server));
        let known = foreign.get(&server).filter(|it| it.instance == instance);
        let first_met = known.map_or_else(Instant::now, |it| it.first_met);
        let earlier = foreign.insert(server, ForeignServer { instance, has_formed, turn, first_met })?;
        let has_name = self.transport.local().cluster.is_named();
        let has_lasted = first_met.elapsed() >= REPLACED_AFTER;
        let theirs = || foreign.values().filter(|it| it.instance == instance);
        let is_majority = 2 * theirs().count() > named.len();
        let is_new = theirs().any(|it| it.has_formed);
        Some(earlier.turn < turn && (has_lasted || (is_majority && (has_name || is_new))))
    }
}

impl<S: StateMachine> Node<S> {
    /// Passes a request to `answer`, unless it is from [`Servers::call_pinned`] and for another cluster.
    #[doc(hidden)]
    pub async fn answer_pinned<F: Future<Output = Result<Bytes, Status>>>(
        &self,
        request: Bytes,
        answer: impl FnOnce(Bytes) -> F,
    ) -> Result<Body, Status> {
        let Some((expected, request)) = unwrap_request(&request) else {
            return answer(request).await.map(Body::from);
        };
        let is_own = expected.accepts(self.read_token().instance);
        let checked = if is_own { Ok(()) } else { self.any.check_lineage(expected).await };
        let (kind, body) = match checked {
            Err(Failure { code: Code::OtherCluster, .. }) => {
                let has_formed = self.any.ask(Request::Lineage).await.is_ok_and(|(_, has_formed)| has_formed);
                (OTHER_CLUSTER, vec![has_formed.into()].into())
            }
            Err(Failure { code: Code::Successor, text }) => (SUCCESSOR, text.into()),
            Err(failure) => (REJECTED, failure.text.into()),
            Ok(()) => match answer(request).await {
                // A client takes this status for a server that cannot read the envelope.
                Err(status) if status.code() == StatusCode::Rejected => {
                    (REJECTED, status.text().to_owned().into())
                }
                result => (DONE, result?),
            },
        };
        // An instance that has committed nothing may not last. Nor may a recovered one before it has a
        // leader.
        let token = self.read_token();
        let is_established = token.index > 0 && self.status().leader.is_some();
        let instance = if is_established { token.instance } else { None };
        Ok(wrap_reply(kind, instance, body))
    }
}

impl AnyNode {
    /// Accepts the client of a cluster from which this one was restored or recovered, if it has given that
    /// one up.
    pub(in crate::client) async fn check_lineage(&self, expected: Expected) -> Result<(), Failure> {
        let (lineage, _) = self.ask(Request::Lineage).await?;
        let is_known =
            |instance: &Instance| expected.accepts(Some(*instance)) || expected.has_left(*instance);
        let is_successor =
            lineage.iter().any(is_known) && lineage.last().is_some_and(|own| !expected.has_left(*own));
        // A mistaken recovery stops itself before it has a leader.
        let node = self.id();
        let is_unsure = is_successor && self.status().leader.is_none();
        Err(match self.health() {
            Err(why) if lineage.is_empty() || is_unsure => {
                Code::Elsewhere.because(format!("node {node}: {why}"))
            }
            _ if !is_successor => Code::OtherCluster.because(""),
            _ if expected.follows || expected.accepts(lineage.last().copied()) => return Ok(()),
            _ => Code::Successor.because(format!(
                "node {node} has a restored copy of the cluster, so the other servers are tried first"
            )),
        })
    }
}

fn wrap_request(expected: Expected, request: Bytes) -> Body {
    let mut head = BytesMut::from(&MARK[..]);
    expected.write(&mut head);
    Body::with_slices(head, [request])
}

fn unwrap_request(bytes: &Bytes) -> Option<(Expected, Bytes)> {
    let mut reader = Reader::new(bytes.slice_ref(bytes.strip_prefix(&MARK)?));
    Some((Expected::read(&mut reader).ok()?, reader.rest()))
}

fn wrap_reply(kind: u8, instance: Option<Instance>, reply: Bytes) -> Body {
    Body::with_slices(Bytes::from([&[kind][..], &Instance::encode(instance).to_le_bytes()].concat()), [reply])
}

fn unwrap_reply(bytes: &Bytes) -> Option<(u8, Option<Instance>, Bytes)> {
    let ([kind, instance @ ..], rest) = bytes.split_first_chunk::<9>()?;
    Some((*kind, Instance::decode(u64::from_le_bytes(*instance)), bytes.slice_ref(rest)))
}

/// Longer than a usual DNS cache lasts.
const REPLACED_AFTER: Duration = Duration::from_secs(60);
/// Neither a format version nor a length, so no bare request starts with it.
const MARK: [u8; 8] = [0xff; 8];
const DONE: u8 = 0;
const OTHER_CLUSTER: u8 = 1;
const REJECTED: u8 = 2;
const SUCCESSOR: u8 = 3;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn envelopes_decode_to_their_own_bytes_unless_they_are_short(mut bytes: Vec<u8>) {
            if let Some(follows) = bytes.get_mut(24) {
                *follows &= 1;
            }
            let request = Bytes::from([&[0xff; 8], &bytes[..]].concat());
            let reply = Bytes::from(bytes);
            let again = unwrap_request(&request).map(|(expected, body)| wrap_request(expected, body).into_bytes());
            prop_assert_eq!(again, (request.len() >= 33).then_some(request));
            let again = unwrap_reply(&reply).map(|(kind, instance, body)| wrap_reply(kind, instance, body).into_bytes());
            prop_assert_eq!(again, (reply.len() >= 9).then_some(reply));
        }
    }
}
