//! Senders to which the channel gives a client's access level.

use std::sync::Arc;

use async_trait::async_trait;
use quorate_transport::channel::{ChannelTransport, Publisher, Receiver};
use quorate_transport::error::AddressError;
use quorate_transport::{
    Access, Body, CallError, Handler, Incoming, Message, NodeId, NodeIdentity, PeerEvent, ProtocolId,
    SendError, Status, StatusCode, Transport,
};
use tokio::sync::mpsc;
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
async fn a_client_cannot_make_a_member_answer_the_dial_of_another() {
    let bus = Bus::default();
    let one = bus.start_at("a", ONE, |_| {});
    let _two = bus.start_at("b", TWO, |_| {});
    // The client asks who is at `x`, and gives node 1's address as its own.
    let mut own_topic = bus.subscribe("x");
    let readers = with_access(&bus, Access::Read);
    let client = readers.start_at("c", CLIENT, |_| {});
    assert!(timeout(SECOND / 10, client.dial("x")).await.is_err());
    let mut inquiry = own_topic.receive().await.unwrap().to_vec();
    inquiry[3] = b'a';
    for member in ["a", "b"] {
        let misdirect = async {
            sleep(SECOND / 10).await;
            readers.publish(member, inquiry.clone().into()).await.unwrap();
        };
        let (dialled, ()) = tokio::join!(one.dial("x"), misdirect);
        let error = dialled.unwrap_err();
        assert!(matches!(error, AddressError::Unreachable { .. }), "{error}");
        assert!(error.to_string().contains("no answer"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_directs_its_answers_to_a_member_loses_its_connection() {
    let bus = Bus::default();
    let one = bus.start_at("a", ONE, |_| {});
    serve_level(&one);
    let _two = bus.start_at("b", TWO, |_| {});
    let client = with_access(&bus, Access::Read).start_at("c", TWO, |_| {});
    client.dial("a").await.unwrap();
    bus.filter(|frame| {
        let mut bytes = frame.to_vec();
        if bytes[3] == b'c' {
            bytes[3] = b'b';
        }
        Some(bytes.into())
    });
    let ask = || client.call(ONE, Message::new(LEVEL, "").within(SECOND / 10));
    assert!(ask().await.is_err());

    let (tap, mut sent_by_one) = mpsc::unbounded_channel();
    bus.filter(move |frame| {
        if frame[3] == b'a' {
            tap.send(frame.clone()).unwrap();
        }
        Some(frame)
    });
    assert!(ask().await.is_err());
    assert!(sent_by_one.try_recv().is_err(), "node 1 sends nothing more on that connection");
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
