//! Asks the other members for what an operator's task must know about them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::NodeId;
use quorate_operator::protocol::{PROTOCOL, Request, decode, encode};
use quorate_transport::{Message, Transport};
use serde::de::DeserializeOwned;

/// Returns the answers of those other members that answer.
pub(super) async fn ask<T: DeserializeOwned>(
    transport: &dyn Transport,
    mut members: BTreeSet<NodeId>,
    request: &Request,
) -> Vec<T> {
    members.remove(&transport.local().node);
    let ask_one = async |member| {
        let message = Message::new(PROTOCOL, encode(request).ok()?).within(TIMEOUT);
        decode(&transport.call(member, message).await.ok()?).ok()
    };
    join_all(members.into_iter().map(ask_one)).await.into_iter().flatten().collect()
}

const TIMEOUT: Duration = Duration::from_secs(5);
