//! Connects to a node of which only the address is known.

use std::sync::Arc;

use quorate_core::NodeId;
use tokio::sync::broadcast;
use tokio::time::timeout;

use super::envelope::{Content, Identity};
use super::medium::{Mailbox, Route};
use super::node::Node;
use super::peer::{Kept, TICKS_PER_TIMEOUT};
use crate::PeerEvent;
use crate::error::{AddressError, Refusal};

pub(super) async fn dial(local: &Arc<Node>, address: &str) -> Result<NodeId, AddressError> {
    local.check_address(address)?;
    let node = match &local.route {
        Route::ById(_) => parse(address)?,
        Route::ByAddress(mailbox) => inquire(local, mailbox, address).await?,
    };
    if node == local.context.local.node {
        return Err(AddressError::refused(address, Refusal::Itself));
    }
    local.add(node, address, Kept::WhileReachable)?;
    let mut events = local.context.events.listen();
    let connected =
        async { while !matches!(events.next().await, Some(PeerEvent::Up { peer }) if peer.node == node) {} };
    let limit = local.context.config.loss_timeout;
    if timeout(limit, connected).await.is_err() {
        let cause = match local.route {
            Route::ById(_) => format!(
                "no node with the ID {node} has answered within {limit:?}; if node IDs are generated, set them in each \
                 node's config, or give each node an address with `ChannelTransport::start_at`"
            ),
            Route::ByAddress(_) => format!("node {node} did not connect within {limit:?}"),
        };
        return Err(AddressError::unreachable(address, cause));
    }
    local.add(node, address, Kept::Always)?;
    Ok(node)
}

/// The address of a node on a channel that routes by ID.
pub(super) fn address_of(node: NodeId) -> String {
    format!("{SCHEME}{node}")
}

fn parse(address: &str) -> Result<NodeId, AddressError> {
    match address.trim().strip_prefix(SCHEME).map(str::parse) {
        Some(Ok(id)) => Ok(NodeId::new(id)),
        _ => Err(AddressError::invalid(address, format!("expected {SCHEME}NODE_ID"))),
    }
}

/// Asks which node is at an address. It asks as often as a handshake pings, because the node may just be
/// starting.
async fn inquire(local: &Node, mailbox: &Mailbox, address: &str) -> Result<NodeId, AddressError> {
    if *mailbox.address == *address {
        return Ok(local.context.local.node);
    }
    if local.is_closed() {
        return Err(AddressError::Closed);
    }
    let limit = local.context.config.loss_timeout;
    // A client can have any node send an answer here, by giving this address as its own. It cannot know the
    // nonce.
    let nonce = getrandom::u64()
        .map_err(|error| AddressError::unreachable(address, format!("cannot generate a nonce: {error}")))?;
    let mut identities = local.identities.subscribe();
    let asking = async {
        loop {
            if let Err(error) = mailbox.send(address, Content::Inquiry { nonce }).await {
                return Err(AddressError::unreachable(address, error));
            }
            if let Ok(identity) = timeout(limit / TICKS_PER_TIMEOUT, answer(&mut identities, nonce)).await {
                return Ok(identity);
            }
        }
    };
    let Ok(answered) = timeout(limit, asking).await else {
        return Err(AddressError::unreachable(address, format!("no answer within {limit:?}")));
    };
    let identity = answered?;
    if identity.cluster != local.context.local.cluster {
        return Err(AddressError::refused(address, Refusal::WrongCluster { theirs: identity.cluster }));
    }
    Ok(identity.node)
}

async fn answer(identities: &mut broadcast::Receiver<Identity>, nonce: u64) -> Identity {
    loop {
        // The node keeps the sender, so an error means lag. The next inquiry makes up for a missed answer.
        if let Ok(identity) = identities.recv().await {
            if identity.nonce == nonce {
                return identity;
            }
        }
    }
}

const SCHEME: &str = "channel:";
