//! Peer addresses on the in-memory network, directly and through each wrapper.

use std::sync::Arc;

use quorate_transport::error::{AddressError, Refusal};
use quorate_transport::memory::MemoryConfig;
use quorate_transport::{ClusterId, MemoryNetwork, Message, NodeId, ProtocolId, SendError, Transport};

const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);

fn ping(from: &dyn Transport) -> Result<(), SendError> {
    from.try_send(TWO, Message::new(ProtocolId::USER, "ping"))
}

async fn addresses_decide_who_is_reachable(wrap: fn(Arc<dyn Transport>) -> Arc<dyn Transport>) {
    let mut config = MemoryConfig::default();
    config.require_addresses = true;
    let network = MemoryNetwork::with_config(ClusterId::new(1), config);
    let (one, _two) = (wrap(Arc::new(network.join(ONE))), network.join(TWO));
    assert_eq!(one.advertised_address().as_deref(), Some("memory:1"));
    assert!(matches!(ping(&*one), Err(SendError::UnknownPeer(_))));
    assert_eq!(one.dial("memory:2").await.ok(), Some(TWO));
    assert_eq!(ping(&*one), Ok(()));

    let _two = network.join_at(TWO, "moved");
    assert!(matches!(ping(&*one), Err(SendError::Disconnected(_))));
    assert!(one.set_peer_address(TWO, "memory:moved").is_ok());
    assert!(one.has_peer_address(TWO) && !one.has_peer_address(NodeId::new(9)));
    assert!(matches!(one.set_peer_address(TWO, "two:7000"), Err(AddressError::Invalid { .. })));
    assert_eq!(ping(&*one), Ok(()));

    one.remove_peer_address(TWO);
    assert!(matches!(ping(&*one), Err(SendError::UnknownPeer(_))));
}

#[tokio::test]
async fn addresses_work_through_every_wrapper() {
    addresses_decide_who_is_reachable(|plain| plain).await;
    #[cfg(feature = "faulty")]
    addresses_decide_who_is_reachable(|inner| Arc::new(quorate_transport::faulty::Faulty::new(inner, 1)))
        .await;
    #[cfg(feature = "metrics")]
    addresses_decide_who_is_reachable(|inner| Arc::new(quorate_transport::telemetry::Metered::new(inner)))
        .await;
    #[cfg(feature = "tracing")]
    addresses_decide_who_is_reachable(|inner| Arc::new(quorate_transport::telemetry::Traced::new(inner)))
        .await;
}

#[tokio::test]
async fn a_failed_dial_says_why() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, _two) = (network.join(ONE), network.join(TWO));
    assert!(matches!(one.dial("two").await, Err(AddressError::Invalid { .. })));
    assert!(matches!(one.dial("memory:3").await, Err(AddressError::Unreachable { .. })));
    assert!(matches!(
        one.dial("memory:1").await,
        Err(AddressError::Refused { refusal: Refusal::Itself, .. })
    ));
    network.cut_one_way(TWO, ONE);
    assert!(matches!(one.dial("memory:2").await, Err(AddressError::Unreachable { .. })));
    network.crash(ONE);
    assert!(matches!(one.dial("memory:2").await, Err(AddressError::Closed)));
}

#[test]
fn the_text_of_an_address_error_has_all_causes_and_its_source_repeats_none() {
    #[derive(Debug, thiserror::Error)]
    #[error("the lookup failed")]
    struct Lookup(#[source] std::io::Error);

    let error = AddressError::unreachable("db1:7000", Lookup(std::io::Error::other("no such host")));
    assert_eq!(error.to_string(), r#"cannot reach "db1:7000": the lookup failed: no such host"#);
    assert!(std::error::Error::source(&error).is_none());
}
