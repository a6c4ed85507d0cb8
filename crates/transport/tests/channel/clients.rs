//! Senders to which the channel gives a client's access level.

use std::sync::Arc;

use async_trait::async_trait;
use quorate_transport::channel::ChannelTransport;
use quorate_transport::{
    Access, Body, CallError, Handler, Incoming, Message, NodeId, NodeIdentity, PeerEvent, ProtocolId,
    SendError, Status, StatusCode, Transport,
};
use tokio::time::{sleep, timeout};

use super::bus::Bus;
use super::{ONE, SECOND, TWO, message, serve};
use crate::support::broken::locked;

const LEVEL: ProtocolId = ProtocolId::new(0x8001);
const CLIENT: NodeId = NodeId::new(100);

/// Answers with the caller's level.
struct Level;

#[async_trait]
impl Handler for Level {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        Ok(call.access.to_string().into())
    }

    fn accepts_clients(&self) -> bool {
        true
    }
}

fn with_access(bus: &Bus, access: Access) -> Bus {
    let mut bus = bus.clone();
    bus.access = access;
    bus
}

fn serve_level(node: &ChannelTransport) {
    node.register(LEVEL, Arc::new(Level)).expect("the protocol is free").forever();
}

async fn level(caller: &ChannelTransport) -> bytes::Bytes {
    caller.call(ONE, Message::new(LEVEL, "")).await.expect("node 1 answers")
}

#[tokio::test(start_paused = true)]
async fn a_client_has_its_level_and_reaches_no_protocol_of_the_members() {
    for access in [Access::Read, Access::Write, Access::Administer] {
        let bus = Bus::default();
        let one = bus.start(ONE, |_| {});
        let echo = serve(&one);
        serve_level(&one);
        let client = with_access(&bus, access).start(CLIENT, |_| {});
        client.dial("channel:1").await.unwrap();
        client.try_send(ONE, message(1)).unwrap();
        let refused = client.call(ONE, message(1)).await;
        assert!(matches!(refused, Err(CallError::Remote(status)) if status.code() == StatusCode::Rejected));
        assert_eq!(level(&client).await, access.to_string());
        assert!(locked(&echo.0).is_empty());
        assert!(matches!(one.try_send(CLIENT, message(1)), Err(SendError::UnknownPeer(_))));
        assert!(timeout(SECOND, one.events().next()).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_with_the_id_of_a_member_does_not_disturb_that_member() {
    let bus = Bus::default();
    let one = bus.start_at("a", ONE, |_| {});
    let two = bus.start_at("b", TWO, |_| {});
    serve(&two);
    one.dial("b").await.unwrap();
    let mut events = one.events();
    assert!(matches!(events.next().await, Some(PeerEvent::Up { .. })));

    let client = with_access(&bus, Access::Administer).start_at("c", TWO, |_| {});
    let received = serve(&client);
    assert!(client.dial("a").await.is_err());
    assert!(one.call(TWO, message(1)).await.is_ok());
    assert!(timeout(10 * SECOND, events.next()).await.is_err(), "the connection lasts");
    assert!(locked(&received.0).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_member_takes_its_id_from_a_client_that_came_first() {
    let bus = Bus::default();
    let one = bus.start_at("a", ONE, |_| {});
    serve_level(&one);
    let client = with_access(&bus, Access::Read).start_at("c", TWO, |_| {});
    client.dial("a").await.unwrap();
    assert_eq!(level(&client).await, "read");

    let two = bus.start_at("b", TWO, |_| {});
    two.dial("a").await.unwrap();
    sleep(10 * SECOND).await;
    assert_eq!(level(&two).await, "member");
    assert!(client.call(ONE, Message::new(LEVEL, "")).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn clients_leave_room_for_members() {
    let bus = Bus::default();
    let _one = bus.start(ONE, |config| config.peers_max = 1);
    let clients = [CLIENT, NodeId::new(101)].map(|node| with_access(&bus, Access::Read).start(node, |_| {}));
    assert!(clients[0].dial("channel:1").await.is_ok());
    assert!(clients[1].dial("channel:1").await.is_err());
    assert!(bus.start(TWO, |_| {}).dial("channel:1").await.is_ok());
}
