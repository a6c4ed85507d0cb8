//! Keeps the clients of a sibling crate's protocol with the cluster that they first reached, or with its successor.
//!
//! A request is eight bytes of `0xff`, the expected instances, and the protocol's own request. A reply is a kind, the
//! server's instance, and the protocol's own reply or a reason. Release 0.1.2 rejects such a request, and gets the bare one.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_driver::Handle;
use quorate_transport::{Body, CallError, Message, Status, StatusCode};
use tokio::time::Instant;

use super::Servers;
use crate::client::exchange::other_cluster;
use crate::client::protocol::{Code, Expected, Failure};
use crate::driver::Request;
use crate::identity::Instance;
use crate::node::Node;
use crate::state_machine::StateMachine;
use crate::wire::reader::Reader;

/// The servers of other clusters since the last answer of the own one, by address or listed ID. Each has the turn in which it
/// was last chosen, and the time at which it was first met.
pub(super) type Strangers = BTreeMap<String, (Instance, u64, Instant)>;

impl Servers {
    /// For soft state, which clients write again after all servers were wiped. The client moves to another cluster once it has
    /// tried all servers in vain, and most of those that its seeds or its list name are of that cluster, or a minute has passed.
    #[doc(hidden)]
    pub fn follow_replacement(&self, follows: bool) {
        self.lock().strangers = follows.then(Strangers::new);
    }

    /// Calls a server that uses [`Node::answer_pinned`]. One of another cluster rejects the call, and is suspended.
    /// With `owns_address`, the caller sets its address again, so it is removed.
    #[doc(hidden)]
    pub async fn call_pinned(
        &self,
        node: NodeId,
        message: Message,
        owns_address: bool,
    ) -> Result<Bytes, CallError> {
        if let Some(expected) = self.pin.expected_of(node) {
            let mut wrapped = message.clone();
            wrapped.body = wrap_request(expected, wrapped.body.into_bytes());
            match self.transport.call(node, wrapped).await {
                Err(CallError::Remote(status)) if status.code() == StatusCode::Rejected => {}
                reply => {
                    return self.verify(node, &reply?, expected, owns_address).map_err(CallError::Remote);
                }
            }
        }
        let reply = self.transport.call(node, message).await;
        self.pin.set_old(node, reply.is_ok());
        reply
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
                self.lock().strangers.iter_mut().for_each(Strangers::clear);
                return Ok(body);
            }
            // A concurrent first call has reached another cluster.
            Some((DONE, ..)) => StatusCode::Failed,
            Some((OTHER_CLUSTER, theirs, _)) => {
                if let Some(theirs) = theirs.filter(|theirs| self.is_replaced_by(*theirs, node) == Some(true))
                {
                    tracing::warn!(%node, "another cluster has replaced this client's servers; using it from now on");
                    self.pin.replace(theirs);
                }
                StatusCode::Rejected
            }
            Some((REJECTED, _, reason)) => {
                return Err(Status::new(StatusCode::Rejected, String::from_utf8_lossy(&reason).into_owned()));
            }
            _ => return Err(Status::new(StatusCode::Failed, "the reply cannot be decoded")),
        };
        self.forget(node);
        if owns_address {
            self.transport.remove_peer_address(node);
        }
        Err(Status::new(code, other_cluster(node)))
    }

    /// Records a server of another cluster. Meeting it in a second turn means that all others have been tried.
    fn is_replaced_by(&self, theirs: Instance, node: NodeId) -> Option<bool> {
        let mut named = self.resolved.try_lock().ok()?.clone();
        named.extend(self.listed.iter().map(|(id, _)| id.to_string()));
        let mut state = self.lock();
        let turn = state.current.filter(|choice| choice.node == node)?.turn;
        let server = state.address.clone().unwrap_or_else(|| node.to_string());
        let strangers = state.strangers.as_mut()?;
        strangers.retain(|server, _| named.contains(server));
        let since = strangers
            .get(&server)
            .filter(|(it, ..)| *it == theirs)
            .map_or_else(Instant::now, |(.., since)| *since);
        let (_, earlier, _) = strangers.insert(server, (theirs, turn, since))?;
        let is_majority = 2 * strangers.values().filter(|(it, ..)| *it == theirs).count() > named.len();
        Some(earlier < turn && (is_majority || since.elapsed() >= REPLACED_AFTER))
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
        let (kind, body) = match if is_own { Ok(()) } else { self.check_lineage(expected).await } {
            Err(Failure { code: Code::OtherCluster, .. }) => (OTHER_CLUSTER, Bytes::new()),
            Err(failure) => (REJECTED, failure.text.into()),
            Ok(()) => match answer(request).await {
                // This status would make the client repeat the request unchecked.
                Err(status) if status.code() == StatusCode::Rejected => {
                    (REJECTED, status.text().to_owned().into())
                }
                result => (DONE, result?),
            },
        };
        // An instance that has committed nothing may not last.
        let token = self.read_token();
        Ok(wrap_reply(kind, token.instance.filter(|_| token.index > 0), body))
    }

    /// Accepts the client of a cluster from which this one was restored or recovered.
    pub(in crate::client) async fn check_lineage(&self, expected: Expected) -> Result<(), Failure> {
        let lineage = self.ask(Request::Lineage).await?;
        let is_known =
            |instance: &Instance| expected.accepts(Some(*instance)) || expected.has_left(*instance);
        if lineage.iter().any(is_known) && lineage.last().is_some_and(|own| !expected.has_left(*own)) {
            return Ok(());
        }
        Err(match self.health() {
            Err(why) if lineage.is_empty() => Code::Elsewhere.because(format!("node {}: {why}", self.id())),
            _ => Code::OtherCluster.because(""),
        })
    }
}

fn wrap_request(expected: Expected, request: Bytes) -> Body {
    let words = expected.to_words().map(u64::to_le_bytes);
    Body::with_slices(Bytes::from([&MARK, words.as_flattened()].concat()), [request])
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn envelopes_decode_to_their_own_bytes_unless_they_are_short(bytes: Vec<u8>) {
            let (request, reply) = (Bytes::from([&[0xff; 8], &bytes[..]].concat()), Bytes::from(bytes));
            let again = unwrap_request(&request).map(|(expected, body)| wrap_request(expected, body).into_bytes());
            prop_assert_eq!(again, (request.len() >= 32).then_some(request));
            let again = unwrap_reply(&reply).map(|(kind, instance, body)| wrap_reply(kind, instance, body).into_bytes());
            prop_assert_eq!(again, (reply.len() >= 9).then_some(reply));
        }
    }
}
