//! Graceful and abrupt shutdowns at awkward moments. The clock is paused.

use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use crate::roads::{CLUSTER, Echo, Lines, ONE, PROTOCOL, TWO, WithLatency, builder_with, config, soon};
use quorate_core::{BootId, NodeId};
use quorate_net::Endpoint;
use quorate_transport::error::Reason;
use quorate_transport::{CallError, Message, NodeIdentity, PeerEvent, StatusCode, Transport};
use tokio::time::sleep;

fn identity(node: NodeId, boot: u64) -> NodeIdentity {
    NodeIdentity::new(CLUSTER, node, BootId::new(boot))
}

fn start(lines: &Lines, node: NodeId, boot: u64, address: &str) -> Endpoint {
    let builder = Endpoint::builder(CLUSTER, node).boot(BootId::new(boot)).config(config());
    builder.start(lines.clone(), lines.listen(address)).expect("the configuration is valid")
}

#[tokio::test(start_paused = true)]
async fn a_first_call_that_crosses_a_drain_is_rejected() {
    let lines = Lines::default();
    let two = builder_with(TWO, config()).start(lines.clone(), lines.listen("two"));
    let two = two.expect("the configuration is valid");
    let (_echo, _registered) = Echo::register(&two);
    let one = builder_with(ONE, config())
        .start(WithLatency(lines.clone(), Duration::from_millis(20)), lines.listen("one"));
    let one = one.expect("the configuration is valid");
    one.set_peer(TWO, "two");
    one.try_send(TWO, Message::new(PROTOCOL, "12345678")).expect("there is room");
    sleep(Duration::from_secs(1)).await;
    let drain = async {
        sleep(Duration::from_millis(5)).await;
        two.shutdown().await;
    };
    let (ended, ()) = tokio::join!(one.call(TWO, Message::new(PROTOCOL, "crossing")), drain);
    match ended {
        Err(CallError::Remote(status)) => assert_eq!(status.code(), StatusCode::Rejected),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn calls_end_though_the_task_of_their_peer_never_ran() {
    let lines = Lines::default();
    let one = builder_with(ONE, config()).start(lines.clone(), lines.listen("one"));
    let one = one.expect("the configuration is valid");
    one.set_peer(TWO, "two");
    let mut call = pin!(one.call(TWO, Message::new(PROTOCOL, "hi")));
    let mut cx = Context::from_waker(Waker::noop());
    assert!(call.as_mut().poll(&mut cx).is_pending());
    // Remove the peer, so that the endpoint's shutdown does not find it in the table.
    one.remove_peer(TWO);
    // A zero limit does not wait, so no task has run yet.
    assert!(pin!(one.drain(Duration::ZERO)).poll(&mut cx).is_ready());
    assert_eq!(soon(call).await, Err(CallError::NotSent(Reason::Closed)));
}

#[tokio::test(start_paused = true)]
async fn a_deadline_that_passes_after_sending_says_so() {
    let lines = Lines::default();
    let one = start(&lines, ONE, 1, "one");
    let two = start(&lines, TWO, 2, "two");
    let (_echo, _registered) = Echo::register(&two);
    one.set_peer(TWO, "two");
    let late = one.call(TWO, Message::new(PROTOCOL, "stick").within(Duration::from_millis(20))).await;
    assert_eq!(late, Err(CallError::DeadlineExceeded { sent: true }));
    assert_eq!(one.call(TWO, Message::new(PROTOCOL, "after")).await.expect("two still answers"), "after");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_peer_is_a_new_incarnation_at_its_old_address() {
    let lines = Lines::default();
    let one = start(&lines, ONE, 1, "one");
    let two = start(&lines, TWO, 2, "two");
    let (_echo, registered) = Echo::register(&two);
    let mut events = one.events();
    one.set_peer(TWO, "two");
    one.call(TWO, Message::new(PROTOCOL, "before")).await.expect("two answers");
    assert_eq!(soon(events.next()).await, Some(PeerEvent::Up { peer: identity(TWO, 2) }));
    drop(registered);
    two.shutdown().await;
    drop(two);
    let down = soon(events.next()).await;
    assert!(matches!(down, Some(PeerEvent::Down { peer, .. }) if peer == identity(TWO, 2)), "{down:?}");
    let two = start(&lines, TWO, 3, "two");
    let (_echo, _registered) = Echo::register(&two);
    assert_eq!(soon(events.next()).await, Some(PeerEvent::Up { peer: identity(TWO, 3) }));
    one.call(TWO, Message::new(PROTOCOL, "after")).await.expect("two answers again");
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_drain_reports_its_peers_as_down() {
    let lines = Lines::default();
    let (one, two) = (start(&lines, ONE, 1, "one"), start(&lines, TWO, 2, "two"));
    let (_echo, _registered) = Echo::register(&two);
    let mut events = one.events();
    one.set_peer(TWO, "two");
    assert_eq!(soon(events.next()).await, Some(PeerEvent::Up { peer: identity(TWO, 2) }));
    let stuck = one.call(TWO, Message::new(PROTOCOL, "stick"));
    let (ended, ()) = tokio::join!(stuck, one.drain(Duration::from_millis(50)));
    assert_eq!(ended, Err(CallError::Indeterminate(Reason::Closed)));
    let down = PeerEvent::Down { peer: identity(TWO, 2), why: Reason::Closed };
    assert_eq!(soon(events.next()).await, Some(down));
}
