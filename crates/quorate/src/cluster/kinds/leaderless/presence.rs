//! Keeps a restore from starting a second store beside another one.
//!
//! A restored node is the only member of a new store, so two of them would never meet. Each node that has a
//! store or restores one therefore answers a question. A node answers before it asks, so of two nodes that
//! restore at once, at least one finds the other.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::NodeId;
use quorate_driver::seed::{Answer, meet};
use quorate_quorum::Seed;
use quorate_transport::{Lane, ProtocolId, Registration, Rpc, Transport};
use tokio::time::timeout;

use crate::cluster::error::BoxError;

/// Tells the other nodes that this node has a store, until the result is dropped.
pub(super) fn announce(transport: &dyn Transport) -> Result<Registration, BoxError> {
    Ok(HAS_STORE.serve(transport, |_, ()| std::future::ready(Ok(())))?)
}

/// Another node behind the seed that has a store. A node that is down or unreachable is not found.
pub(super) async fn find_other(transport: &dyn Transport, seed: &Seed) -> Option<NodeId> {
    let lookups = Vec::from_iter(seed.addresses.iter().map(|name| transport.resolve_seed(name)));
    let resolved = join_all(lookups).await;
    let addresses = Vec::from_iter(resolved.into_iter().flatten().flatten());
    let ask = |node| HAS_STORE.call(transport, node, &());
    let calls = Vec::from_iter(addresses.iter().map(|it| timeout(ANSWER_TIMEOUT, meet(transport, it, ask))));
    let answers = join_all(calls).await;
    answers.into_iter().find_map(|answer| match answer {
        Ok(Answer::Node(node, ())) => Some(node),
        _ => None,
    })
}

/// The request and the response are empty. A node without a store refuses the protocol.
const HAS_STORE: Rpc<(), ()> = Rpc::frozen(ProtocolId::new(0x0063)).on_lane(Lane::Control);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
