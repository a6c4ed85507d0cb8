//! Admission of incoming connections: superseded incarnations, the connection limit and accept errors. The
//! clock is paused.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use crate::roads::{
    CLUSTER, Echo, Lines, ONE, PROTOCOL, TWO, WithLatency, builder_with, config, echoed, refusal, soon,
};
use async_trait::async_trait;
use quorate_core::{BootId, NodeId, Outcome};
use quorate_net::connection::{Accepted, Acceptor};
use quorate_net::{Endpoint, Handle};
use quorate_test_support::warnings::Warnings;
use quorate_transport::error::{Reason, Refusal};
use quorate_transport::{CallError, Lane, Message, PeerEvent, PeerEvents, Transport};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

fn start(lines: &Lines, boot: u64, address: &str) -> Endpoint {
    start_as(lines, ONE, boot, address)
}

fn start_as(lines: &Lines, node: NodeId, boot: u64, address: &str) -> Endpoint {
    let mut config = config();
    config.refused_retry = Duration::from_secs(10);
    let builder = Endpoint::builder(CLUSTER, node).boot(BootId::new(boot)).config(config);
    builder.start(lines.clone(), lines.listen(address)).expect("the configuration is valid")
}

async fn none(events: &mut PeerEvents, within: Duration) {
    let event = timeout(within, events.next()).await;
    assert!(event.is_err(), "{event:?}");
}

#[tokio::test(start_paused = true)]
async fn a_replaced_incarnation_does_not_displace_its_successor() {
    let lines = Lines::default();
    let two = builder_with(TWO, config()).start(lines.clone(), lines.listen("two"));
    let two = two.expect("the configuration is valid");
    let (_echo, _registered) = Echo::register(&two);
    let before = start(&lines, 1, "one");
    let (mut told, mut told_after) = (before.events(), None);
    before.set_peer(TWO, "two");
    assert!(matches!(soon(told.next()).await, Some(PeerEvent::Up { .. })));
    // A second process starts with the same node ID, while the first keeps running.
    let after = start(&lines, 11, "one");
    let events = told_after.insert(after.events());
    after.set_peer(TWO, "two");
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Up { .. })));
    assert!(matches!(soon(told.next()).await, Some(PeerEvent::Down { .. })));
    assert_eq!(refusal(&mut told).await, Refusal::OldBoot);
    assert!(before.health().is_err_and(|why| !why.is_stopped()) && after.health().is_ok());
    assert_eq!(before.status().refused, [(TWO, Refusal::OldBoot)].into());
    assert_eq!((before.status().connected, after.status().connected), ([].into(), [TWO].into()));
    // The refusal is reported once and retried slowly.
    let dialled = lines.dialled().len();
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(60) {
        echoed(&after, TWO, "hi").await;
        sleep(Duration::from_millis(500)).await;
    }
    none(&mut told, Duration::ZERO).await;
    none(events, Duration::ZERO).await;
    let dials = lines.dialled().len() - dialled;
    assert!((4..=13).contains(&dials), "{dials}");
    assert!(before.call(TWO, Message::new(PROTOCOL, "hi")).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_replaced_incarnation_that_connects_last_does_not_lock_out_its_successor() {
    let lines = Lines::default();
    let (before, after) = (start(&lines, 1, "before"), start(&lines, 11, "after"));
    // Node 2 has just started, and has seen neither incarnation.
    let two = start_as(&lines, TWO, 2, "two");
    let (_echo, _registered) = Echo::register(&two);
    let (mut told, mut told_after) = (before.events(), after.events());
    after.set_peer(TWO, "two");
    assert!(matches!(soon(told_after.next()).await, Some(PeerEvent::Up { .. })));
    before.set_peer(TWO, "two");
    assert_eq!(refusal(&mut told).await, Refusal::OldBoot);
    echoed(&after, TWO, "hi").await;
    none(&mut told_after, Duration::from_secs(60)).await;
}

#[tokio::test(start_paused = true)]
async fn the_address_of_a_replaced_incarnation_is_refused() {
    let lines = Lines::default();
    let (before, after) = (start(&lines, 1, "before"), start(&lines, 11, "after"));
    let (echo, _registered) = Echo::register(&before);
    let two = start_as(&lines, TWO, 2, "two");
    let (mut told, mut told_after) = (two.events(), after.events());
    after.set_peer(TWO, "two");
    assert!(matches!(soon(told_after.next()).await, Some(PeerEvent::Up { .. })));
    two.set_peer(ONE, "before");
    assert_eq!(refusal(&mut told).await, Refusal::Replaced { theirs: BootId::new(1) });
    let refused = two.call(ONE, Message::new(PROTOCOL, "hi")).await;
    assert!(matches!(refused, Err(CallError::NotSent(_))), "{refused:?}");
    assert_eq!(echo.count(), 0);
    two.set_peer(ONE, "after");
    assert!(matches!(soon(told.next()).await, Some(PeerEvent::Up { peer }) if peer.boot == BootId::new(11)));
}

#[tokio::test(start_paused = true)]
async fn a_node_is_readmitted_after_a_duplicate_of_it_exits() {
    // The real node dials, is dialled, or both.
    for (dials, is_dialled) in [(true, false), (false, true), (true, true)] {
        let logs = Warnings::capture();
        let lines = Lines::default();
        let (one, real) = (start(&lines, 1, "one"), start_as(&lines, TWO, 2, "two"));
        let _echoing = (Echo::register(&one), Echo::register(&real));
        let pairs = [(dials, &real, ONE, "one"), (is_dialled, &one, TWO, "two")];
        for boot in 20..23 {
            for (_, from, to, address) in pairs.iter().filter(|pair| pair.0) {
                from.set_peer(*to, *address);
                let began = Instant::now();
                echoed(from, *to, "the real node").await;
                assert!(began.elapsed() <= Duration::from_secs(10), "{:?}", began.elapsed());
            }
            let duplicate = start_as(&lines, TWO, boot, "duplicate");
            duplicate.set_peer(ONE, "one");
            echoed(&duplicate, ONE, "the duplicate").await;
            sleep(Duration::from_secs(boot - 20)).await;
        }
        logs.assert_has("two processes use one node ID");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sustained_connection_flood_locks_out_no_peer() {
    let lines = Lines::default();
    let mut small = config();
    small.handshakes_max = 8;
    let two = builder_with(TWO, small).start(lines.clone(), lines.listen("two"));
    let two = two.expect("the configuration is valid");
    let (_echo, _registered) = Echo::register(&two);
    // Twenty other connections arrive while the hello is in flight.
    let far = WithLatency(lines.clone(), Duration::from_millis(20));
    let one =
        builder_with(ONE, config()).start(far, lines.listen("one")).expect("the configuration is valid");
    one.set_peer(TWO, "two");
    tokio::select! {
        () = lines.flood("two", b"", Duration::from_millis(1)) => {}
        () = echoed(&one, TWO, "let in") => {}
    }
}

/// Node 2, with fewer handshake slots than a burst has clients.
fn start_narrow(lines: &Lines) -> Endpoint {
    let mut narrow = config();
    narrow.handshakes_max = 64;
    builder_with(TWO, narrow).start(lines.clone(), lines.listen("two")).expect("the configuration is valid")
}

/// Starts 120 distant nodes together, each of which calls node 2. Checks that each has dialled once.
async fn connect_together(lines: &Lines) {
    let dialled = lines.dialled().len();
    let mut calls = JoinSet::new();
    for node in 100..220 {
        let far = WithLatency(lines.clone(), Duration::from_millis(40));
        let client = builder_with(NodeId::new(node), config()).start_client(far);
        let client = client.expect("the configuration is valid");
        client.set_peer(TWO, "two");
        calls.spawn(async move { client.call(TWO, Message::new(PROTOCOL, "hi")).await.map(|_| client) });
    }
    let results = soon(calls.join_all()).await;
    assert_eq!(results.iter().filter(|result| result.is_err()).count(), 0);
    assert_eq!(lines.dialled().len() - dialled, 120);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_clients_waits_at_the_handshake_limit_and_evicts_only_silent_connections() {
    for silent in [0, 10, 64] {
        let lines = Lines::default();
        let two = start_narrow(&lines);
        let (_echo, _registered) = Echo::register(&two);
        let _silent = Vec::from_iter((0..silent).map(|_| lines.dial("two").expect("two listens")));
        connect_together(&lines).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_gets_through_a_flood_that_began_before_it_and_a_later_burst_waits_again() {
    let lines = Lines::default();
    let two = start_narrow(&lines);
    let (_echo, _registered) = Echo::register(&two);
    let far = WithLatency(lines.clone(), Duration::from_millis(20));
    let one = builder_with(ONE, config()).start_client(far).expect("the configuration is valid");
    let connecting = async {
        sleep(Duration::from_secs(3)).await;
        one.set_peer(TWO, "two");
        timeout(Duration::from_secs(1), echoed(&one, TWO, "let in")).await.expect("the backlog is short");
    };
    tokio::select! {
        () = lines.flood("two", b"", Duration::from_millis(2)) => {}
        () = connecting => {}
    }
    sleep(config().handshake_timeout).await;
    connect_together(&lines).await;
}

#[tokio::test(start_paused = true)]
async fn connections_that_trickle_bytes_lock_out_no_peer() {
    let lines = Lines::default();
    let two = start_narrow(&lines);
    let (_echo, _registered) = Echo::register(&two);
    let far = WithLatency(lines.clone(), Duration::from_millis(20));
    let one = builder_with(ONE, config()).start_client(far).expect("the configuration is valid");
    let trickling = async {
        let mut connections = JoinSet::new();
        loop {
            let mut stream = lines.dial("two").expect("two listens");
            connections.spawn(async move {
                while stream.write_all(&[0]).await.is_ok() {
                    sleep(Duration::from_millis(700)).await;
                }
            });
            sleep(Duration::from_millis(10)).await;
        }
    };
    let connecting = async {
        sleep(3 * config().handshake_timeout).await;
        one.set_peer(TWO, "two");
        timeout(Duration::from_secs(1), echoed(&one, TWO, "let in")).await.expect("the backlog is short");
    };
    tokio::select! {
        () = trickling => {}
        () = connecting => {}
    }
}

/// A listener with this connection limit, and a peer that takes the first slot.
async fn nearly_full(lines: &Lines, places: usize) -> (Endpoint, Endpoint) {
    let mut small = config();
    small.connections_max = places;
    let two = builder_with(TWO, small).start(lines.clone(), lines.listen("two"));
    let two = two.expect("the configuration is valid");
    let one = start(lines, 1, "one");
    let mut told = one.events();
    one.set_peer(TWO, "two");
    assert!(matches!(soon(told.next()).await, Some(PeerEvent::Up { .. })));
    (two, one)
}

#[tokio::test(start_paused = true)]
async fn a_full_listener_refuses_before_the_peer_counts_as_connected() {
    let lines = Lines::default();
    let (two, one) = nearly_full(&lines, 1).await;
    let (_echo, _registered) = Echo::register(&two);
    let mut slow = config();
    slow.refused_retry = Duration::from_secs(10);
    let three = builder_with(NodeId::new(3), slow).start(lines.clone(), lines.listen("three"));
    let three = three.expect("the configuration is valid");
    let mut told = three.events();
    three.set_peer(TWO, "two");
    // Queued while it is dialled, and without a deadline.
    let error = soon(three.call(TWO, Message::new(PROTOCOL, "hi"))).await.expect_err("there is no place");
    assert_eq!(error, CallError::NotSent(Reason::Refused(Refusal::Full)));
    assert_eq!(error.outcome(), Outcome::NotDone);
    let told_first = soon(told.next()).await;
    assert_eq!(told_first, Some(PeerEvent::Refused { node: TWO, why: Refusal::Full }));
    // The refusal is reported once and retried slowly, while the connected peer is served.
    let dialled = lines.dialled().len();
    for _ in 0..60 {
        echoed(&one, TWO, "hi").await;
        sleep(Duration::from_secs(1)).await;
    }
    none(&mut told, Duration::ZERO).await;
    let dials = lines.dialled().len() - dialled;
    assert!((4..=13).contains(&dials), "{dials}");
    // A slot becomes free, and the next attempt gets it.
    drop(one);
    assert!(matches!(soon(told.next()).await, Some(PeerEvent::Up { .. })));
    echoed(&three, TWO, "hi").await;
}

#[tokio::test(start_paused = true)]
async fn the_main_connection_may_take_the_last_slot() {
    let lines = Lines::default();
    let (two, one) = nearly_full(&lines, 1).await;
    let (_echo, _registered) = Echo::register(&two);
    let mut bulky = Message::new(PROTOCOL, "hi");
    bulky.lane = Lane::Bulk;
    let error = soon(one.call(TWO, bulky)).await.expect_err("there is no place for bulk");
    assert_eq!(error, CallError::NotSent(Reason::Refused(Refusal::Full)));
    echoed(&one, TWO, "hi").await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_peer_reuses_its_slot() {
    let lines = Lines::default();
    let (two, one) = nearly_full(&lines, 1).await;
    let (_echo, _registered) = Echo::register(&two);
    // The previous process is still connected.
    let restarted = start(&lines, 11, "one");
    let mut told = restarted.events();
    restarted.set_peer(TWO, "two");
    assert!(matches!(soon(told.next()).await, Some(PeerEvent::Up { .. })));
    echoed(&restarted, TWO, "hi").await;
    drop(one);
}

/// Reports exhausted file descriptors after the first connection.
struct Exhausted<A>(A, AtomicBool);

#[async_trait]
impl<A: Acceptor> Acceptor for Exhausted<A> {
    async fn accept(&self) -> io::Result<Accepted> {
        if self.1.load(SeqCst) {
            return Err(io::Error::other("out of descriptors"));
        }
        let accepted = self.0.accept().await;
        self.1.store(true, SeqCst);
        accepted
    }

    fn address(&self) -> String {
        self.0.address()
    }
}

#[tokio::test(start_paused = true)]
async fn an_accept_error_does_not_delay_pending_connections() {
    let lines = Lines::default();
    let acceptor = Exhausted(lines.listen("two"), AtomicBool::new(false));
    let two = builder_with(TWO, config()).start(lines.clone(), acceptor).expect("the configuration is valid");
    let (_echo, _registered) = Echo::register(&two);
    let one = builder_with(ONE, config()).start(lines.clone(), lines.listen("one"));
    let one = one.expect("the configuration is valid");
    let began = Instant::now();
    one.set_peer(TWO, "two");
    echoed(&one, TWO, "hi").await;
    assert!(began.elapsed() < Duration::from_millis(50), "{:?}", began.elapsed());
    // Accepting keeps failing, without a busy loop.
    sleep(Duration::from_secs(60)).await;
    echoed(&one, TWO, "hi").await;
}
