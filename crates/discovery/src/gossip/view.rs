//! Turns the membership into one service's list, and tells other nodes' failures from this node's isolation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_core::NodeId;
use quorate_membership::{Event, Member, Members};
use quorate_transport::{CallError, Lane, Message, ProtocolId};
use tokio::time::{Instant, sleep, timeout};

use super::{Node, claims};
use crate::provider::Publisher;
use crate::{Error, Instance};

pub(super) async fn follow(
    node: &Node,
    isolation_max: Duration,
    service: &str,
    publisher: &Publisher,
) -> Result<(), Error> {
    let mut events = node.membership.events();
    let mut snapshots = node.membership.watch();
    // The members, and those that have failed but may be alive.
    let mut known = BTreeMap::<NodeId, Member>::new();
    let mut left = BTreeSet::new();
    let mut has_failed = false;
    let mut settled_at = Instant::now();
    let mut published = None;
    let mut isolated_since = None;
    loop {
        tokio::select! {
            biased;
            Some(event) = events.next() => match event {
                Event::Left(member) if known.contains_key(&member.id()) => drop(left.insert(member.id())),
                Event::Joined(member) => {
                    left.remove(&member.id());
                    continue;
                }
                _ => continue,
            },
            members = snapshots.next() => drop(members.ok_or_else(|| Error::unavailable("the membership has stopped"))?),
            () = sleep(PING_MAX), if has_failed => {}
        }
        let members = node.membership.members();
        known.extend(members.iter().map(|member| (member.id(), member.clone())));
        known.retain(|id, _| members.member(*id).is_some() || !left.remove(id));
        let is_isolated = known.len() > members.len() && !reaches_any(node, &members).await;
        isolated_since = is_isolated.then(|| isolated_since.unwrap_or_else(Instant::now));
        let is_isolated = isolated_since.is_some_and(|since| since.elapsed() < isolation_max);
        if is_isolated {
            settled_at = Instant::now() + SETTLE;
        } else if isolated_since.take().is_some() || Instant::now() >= settled_at {
            known.retain(|id, _| members.member(*id).is_some());
        }
        has_failed = known.len() > members.len();

        let state = (list(&known, &members, service), is_isolated);
        if published.as_ref() != Some(&state) {
            let error = is_isolated.then(|| Error::unavailable("this node reaches no other member"));
            publisher.publish_with_error(state.0.clone(), error);
            published = Some(state);
        }
    }
}

/// Orders the instances so that the winning claim on each ID comes last.
fn list(known: &BTreeMap<NodeId, Member>, members: &Members, service: &str) -> Vec<Instance> {
    let mut ranked = BTreeMap::new();
    for (id, member) in known {
        for (generation, lease) in claims(member, service) {
            ranked.insert((members.member(*id).is_some(), generation, lease.token), lease.instance);
        }
    }
    ranked.into_values().collect()
}

/// Whether another member answers. A transport's refusal of an unknown protocol is an answer too.
async fn reaches_any(node: &Node, members: &Members) -> bool {
    let mut peers = members.ids();
    let first = crate::provider::random().unwrap_or_default() as usize % peers.len().max(1);
    peers.rotate_left(first);
    peers.retain(|peer| *peer != node.membership.id());
    let answers = stream::iter(peers)
        .map(|peer| node.transport.call(peer, Message::new(PING, "").on_lane(Lane::Control)))
        .buffer_unordered(PINGS_IN_FLIGHT_MAX)
        .any(|answer| std::future::ready(matches!(answer, Ok(_) | Err(CallError::Remote(_)))));
    timeout(PING_MAX, answers).await.unwrap_or(false)
}

/// It has no handler.
const PING: ProtocolId = ProtocolId::new(0x0041);
const PING_MAX: Duration = Duration::from_secs(1);
const PINGS_IN_FLIGHT_MAX: usize = 4;
/// How long the members that were declared failed during an isolation have to return after it.
const SETTLE: Duration = Duration::from_secs(10);
