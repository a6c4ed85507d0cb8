//! Clauses 21 and 22: addresses and `dial`.

use std::time::Duration;

use quorate_core::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::case::{Case, Stop, Verdict, cases, ensure};
use super::cluster::Cluster;
use super::handlers::{Answerer, register};
use super::steps::{PAUSE, after_loss, pair, reach_again};
use crate::Transport;
use crate::error::{AddressError, Refusal};

pub(super) fn cases() -> Vec<Case> {
    cases![
        V2:
        21 an_advertised_address_makes_a_peer_reachable,
        21 an_address_is_kept_until_it_is_removed,
        22 a_dial_finds_the_node_at_an_address,
        22 a_dial_of_the_own_address_finds_no_peer,
        22 a_dial_ends_when_no_node_answers,
    ]
}

/// The breach of a transport that has kept the defaults of these methods.
fn missing(methods: &str) -> Stop {
    format!("the transport lacks {methods}; a wrapper gets all such methods by implementing `wrapped`").into()
}

/// The advertised address of a node. If there is none, the breach also names `dial` if that is missing too.
fn address_of(node: &dyn Transport) -> Result<String, Stop> {
    match node.advertised_address() {
        Some(address) => Ok(address),
        None if node.can_dial() => {
            Err("`advertised_address` returns `None`; give each node an address".into())
        }
        None => Err(missing("`advertised_address` and `dial`")),
    }
}

fn set_address(node: &dyn Transport, peer: NodeId, address: &str) -> Verdict {
    match node.check_peer_address(address).and_then(|()| node.set_peer_address(peer, address)) {
        Ok(()) => Ok(()),
        Err(AddressError::Unsupported) => Err(missing("`set_peer_address`")),
        Err(error) => Err(format!("a peer's advertised address was refused: {error}").into()),
    }
}

/// Dials once. It is a breach if the method is missing or does not end.
async fn dial(
    cluster: &dyn Cluster,
    node: &dyn Transport,
    address: &str,
) -> Result<Result<NodeId, AddressError>, Stop> {
    let limit = DIAL_MAX.max(cluster.loss_detection().saturating_mul(2));
    match timeout(limit, node.dial(address)).await {
        Ok(Err(AddressError::Unsupported)) => Err(missing("`dial`")),
        Ok(_) if !node.can_dial() => Err("`can_dial` returns false, although `dial` is supported".into()),
        Ok(ended) => Ok(ended),
        Err(_) => Err(format!("a dial of {address:?} did not end within {limit:?}").into()),
    }
}

async fn an_advertised_address_makes_a_peer_reachable(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let _registered = register(&*two, Answerer::new().0)?;
    let address = address_of(&*two)?;
    one.remove_peer_address(to);
    set_address(&*one, to, &address)?;
    ensure(reach_again(cluster, &*one, to).await, || format!("the peer is unreachable at {address:?}"))
}

async fn an_address_is_kept_until_it_is_removed(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    set_address(&*one, to, &address_of(&*two)?)?;
    ensure(one.has_peer_address(to), || "`has_peer_address` is false after `set_peer_address`".to_owned())?;
    one.remove_peer_address(to);
    ensure(!one.has_peer_address(to), || "`has_peer_address` is true after `remove_peer_address`".to_owned())
}

async fn a_dial_finds_the_node_at_an_address(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let _registered = register(&*two, Answerer::new().0)?;
    let address = address_of(&*two)?;
    one.remove_peer_address(to);
    // The peer may first have to notice that its earlier connection has ended.
    let began = Instant::now();
    let found = loop {
        let is_last = began.elapsed() >= after_loss(cluster);
        match dial(cluster, &*one, &address).await? {
            Ok(found) => break found,
            Err(error) if is_last => return Err(format!("dialling a running peer: {error}").into()),
            Err(_) => sleep(PAUSE).await,
        }
    };
    ensure(found == to, || format!("a dial of node {to} at {address:?} returned node {found}"))?;
    ensure(reach_again(cluster, &*one, to).await, || "the peer is unreachable after a dial".to_owned())
}

async fn a_dial_of_the_own_address_finds_no_peer(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    match dial(cluster, &*one, &address_of(&*one)?).await? {
        Ok(found) if found != one.local().node => {
            Err(format!("a dial of the node's own address returned node {found}").into())
        }
        Ok(_)
        | Err(AddressError::Refused { refusal: Refusal::Itself, .. })
        | Err(AddressError::Unreachable { .. } | AddressError::Invalid { .. }) => Ok(()),
        // A node with a seed would wait for an answer from its own address.
        Err(error) => {
            Err(format!("a dial of the node's own address must return `Refusal::Itself`, not: {error}")
                .into())
        }
    }
}

/// The dial may succeed, because the transport need not have noticed the crash.
async fn a_dial_ends_when_no_node_answers(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let address = address_of(&*cluster.node(1))?;
    cluster.crash(1).await;
    dial(cluster, &*one, &address).await.map(drop)
}

/// How long a dial may take, unless twice the loss detection time is longer.
const DIAL_MAX: Duration = Duration::from_secs(45);
