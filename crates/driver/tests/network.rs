//! The transport glue, over the in-memory network.

use std::sync::Arc;
use std::time::Duration;

use quorate_driver::Builder;
use quorate_driver::network::Network;
use quorate_transport::error::RegisterError;
use quorate_transport::{
    CallError, ClusterId, Incoming, MemoryNetwork, Message, NodeId, ProtocolId, SendError, StatusCode,
    Transport,
};

use crate::probe::{Input, start};

const PROTOCOL: ProtocolId = ProtocolId::USER;
const TWO: NodeId = NodeId::new(2);

fn pair() -> (Network, Arc<dyn Transport>) {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let one = Network::receive(Arc::new(network.join(1.into())), PROTOCOL, |_, _| Err("unexpected"));
    (one.expect("the protocol is free"), Arc::new(network.join(TWO)))
}

fn decode(message: &Incoming) -> Result<&'static str, &'static str> {
    if message.body == "ping" { Ok("ping") } else { Err("not a ping") }
}

#[tokio::test(start_paused = true)]
async fn decoded_messages_reach_the_core_and_others_are_counted() {
    let ((one, transport), builder) = (pair(), Builder::new());
    let two = Network::to_inbox(transport, PROTOCOL, builder.inbox(), |_, message| {
        decode(&message).map(Input::Note)
    });
    let (two, (_driver, log)) = (two.unwrap(), start(builder));
    for body in ["noise", "ping"] {
        one.send(TWO, one.message(body)).unwrap();
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!((log.take(), two.undecodable()), (vec!["ping".to_owned()], 1));

    let call = one.transport().call(TWO, one.message("ping")).await;
    assert!(matches!(call, Err(CallError::Remote(status)) if status.code() == StatusCode::Unsupported));
    let oversized = one.message(vec![0; one.transport().body_max() + 1]);
    assert!(matches!(one.send(TWO, oversized), Err(SendError::TooLarge { .. })));
}

#[tokio::test(start_paused = true)]
async fn calls_are_answered_or_rejected_until_the_network_is_dropped() {
    let (one, transport) = pair();
    let serve = || {
        let on_call = |_, call| decode(&call).map(|_| async { Ok("pong".into()) });
        Network::serve(transport.clone(), PROTOCOL, |_, _| Ok(()), on_call)
    };
    let two = serve().unwrap();
    let call = async |body| one.transport().call(TWO, Message::new(PROTOCOL, body)).await;
    assert_eq!(call("ping").await.unwrap(), "pong");
    assert!(
        matches!(call("noise").await, Err(CallError::Remote(status)) if status.code() == StatusCode::Rejected)
    );
    assert_eq!(two.undecodable(), 1);
    assert_eq!(serve().unwrap_err(), RegisterError::Taken(PROTOCOL));
    drop(two);
    serve().unwrap();
}
