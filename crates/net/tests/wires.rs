//! Endpoint behaviour over time, on in-memory streams with the clock paused.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use crate::support::{Answers, PROTOCOL, Wires, checksummed, config, frame, hello, identity, soon};
use async_trait::async_trait;
use quorate_core::{NodeId, Outcome};
use quorate_net::connection::{Connector, Stream};
use quorate_net::{Endpoint, EndpointConfig, Tcp};
use quorate_transport::error::Reason;
use quorate_transport::{
    Body, CallError, Handler, Incoming, Lane, Message, NodeIdentity, PeerEvent, Status, StatusCode, Transport,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep, timeout};

const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);
const ONE_WAY: u8 = 2;
const REQUEST: u8 = 3;

fn message(body: &'static str) -> Message {
    Message::new(PROTOCOL, body)
}

/// Two nodes, of which the first knows the second and has called it.
async fn pair(wires: &Wires) -> (Arc<Endpoint>, Arc<Endpoint>, Answers) {
    let (one, two) = (wires.start(1, 1, config()), wires.start(2, 2, config()));
    let mut answers = Answers::register(&two);
    one.set_peer(TWO, "2");
    one.call(TWO, message("before")).await.expect("two answers");
    answers.begun().await;
    (one, two, answers)
}

/// A hand-made node 9 that has introduced itself to node 2.
async fn introduced(wires: &Wires) -> DuplexStream {
    let mut stream = wires.dial("2").expect("two listens");
    stream.write_all(&hello((1, 1))).await.expect("two reads");
    stream.read_exact(&mut [0; 96]).await.expect("two answers");
    stream
}

#[tokio::test(start_paused = true)]
async fn calls_still_end_after_a_shutdown_that_was_dropped() {
    let (one, _two, mut answers) = pair(&Wires::default()).await;
    let caller = one.clone();
    let call = message("stick").within(Duration::from_millis(500));
    let call = tokio::spawn(async move { caller.call(TWO, call).await });
    answers.begun().await;
    timeout(Duration::from_millis(50), one.shutdown()).await.expect_err("a call is in progress");
    let ended = timeout(Duration::from_secs(5), call).await.expect("the deadline ends it").expect("no panic");
    assert_eq!(ended, Err(CallError::DeadlineExceeded { sent: true }));
    one.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_second_shutdown_does_not_cut_the_first_short() {
    let (one, _two, mut answers) = pair(&Wires::default()).await;
    let caller = one.clone();
    let call = tokio::spawn(async move { caller.call(TWO, message("wait")).await });
    answers.begun().await;
    let release = async {
        sleep(Duration::from_millis(500)).await;
        answers.release();
    };
    tokio::join!(one.shutdown(), one.shutdown(), release);
    assert_eq!(call.await.expect("no panic").expect("it is answered"), "wait");
}

#[tokio::test(start_paused = true)]
async fn shutdown_does_not_wait_for_silent_clients() {
    let wires = Wires::default();
    let (_one, two, _answers) = pair(&wires).await;
    let _silent = wires.dial("2").expect("two listens");
    let _introduced = introduced(&wires).await;
    let began = Instant::now();
    two.shutdown().await;
    assert_eq!(began.elapsed(), Duration::ZERO);
}

/// Answers with as many bytes as the request says, at once.
#[derive(Default)]
struct Filler(AtomicUsize);

#[async_trait]
impl Handler for Filler {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let len = String::from_utf8_lossy(&call.body).trim_end_matches('.').parse().unwrap_or(0);
        self.0.fetch_add(len, SeqCst);
        Ok(vec![0; len].into())
    }
}

#[tokio::test(start_paused = true)]
async fn outgoing_messages_are_no_evidence_of_liveness() {
    let wires = Wires::default();
    let (one, _two, _answers) = pair(&wires).await;
    let mut events = one.events();
    assert!(matches!(events.next().await, Some(PeerEvent::Up { .. })));
    wires.stop_reading();
    let began = Instant::now();
    let down = loop {
        // Each message fits in the stream's buffer, so the sender's writes succeed.
        let _ = one.try_send(TWO, message("heartbeat"));
        if let Ok(event) = timeout(Duration::from_millis(100), events.next()).await {
            break event;
        }
    };
    assert!(matches!(down, Some(PeerEvent::Down { .. })), "{down:?}");
    assert!(began.elapsed() < 2 * config().silence_max, "after {:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn unread_responses_are_bounded_in_bytes() {
    let wires = Wires::default();
    let two = wires.start(2, 2, config());
    let filler = Arc::new(Filler::default());
    two.register(PROTOCOL, filler.clone()).expect("it is the only handler").forever();
    let (count, len) = (64, 256 << 10);
    // The control lane is bounded by the limit at which reading stops.
    for (lane, most) in [(1, 1 << 20), (0, 2 << 20)] {
        let before = filler.0.load(SeqCst);
        let mut stream = introduced(&wires).await;
        let requests: Vec<u8> = (0..count).flat_map(|id| frame(REQUEST, lane, id, b"262144")).collect();
        stream.write_all(&requests).await.expect("two reads");
        sleep(Duration::from_secs(1)).await;
        let made = filler.0.load(SeqCst) - before;
        assert!(made <= most + 2 * len, "{made} bytes are held");
        let mut said = vec![0; count as usize * (32 + len)];
        stream.read_exact(&mut said).await.expect("the rest is answered once there is room");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_lose_every_connection_do_not_wake_each_other() {
    let wires = Wires::flapping(Duration::from_millis(1));
    let (one, two) =
        (wires.start(1, 1, EndpointConfig::default()), wires.start(2, 2, EndpointConfig::default()));
    one.set_peer(TWO, "2");
    two.set_peer(ONE, "1");
    sleep(Duration::from_secs(60)).await;
    // The backoff grows to 2 s, and a connection that lasts a millisecond does not reset it.
    let dials = wires.dials();
    assert!((40..150).contains(&dials), "{dials} attempts in a minute");
}

#[tokio::test(start_paused = true)]
async fn a_call_to_a_peer_that_always_hangs_up_ends() {
    let wires = Wires::default();
    let mut dialled = wires.by_hand("9");
    let one = wires.start(2, 2, config());
    // The peer completes the handshake as node 9, and then closes.
    let flapping = async {
        while let Some(mut stream) = dialled.recv().await {
            let mut theirs = [0; 96];
            stream.read_exact(&mut theirs).await.expect("the dialling end speaks first");
            stream.write_all(&hello((1, 1))).await.expect("the dialling end listens");
        }
    };
    let nine = NodeId::new(9);
    let calling = async {
        one.set_peer(nine, "9");
        let error = soon(one.call(nine, Message::new(PROTOCOL, "hi"))).await.expect_err("nobody answers");
        assert_eq!(error, CallError::NotSent(Reason::Disconnected));
    };
    tokio::select! {
        () = flapping => panic!("the endpoint dials"),
        () = calling => {}
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_changed_address_is_a_reason_to_dial() {
    let wires = Wires::default();
    let mut patient = config();
    patient.backoff_min = Duration::from_secs(3600);
    patient.backoff_max = Duration::from_secs(3600);
    let one = wires.start(1, 1, patient);
    for (address, dials) in [("nowhere", 1), ("nowhere", 1), ("elsewhere", 2)] {
        one.set_peer(TWO, address);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(wires.dials(), dials, "after {address}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_reported_once_and_retried_slowly() {
    let wires = Wires::default();
    let (one, _three) = (wires.start(1, 1, config()), wires.start(3, 3, config()));
    let mut events = one.events();
    one.set_peer(TWO, "3");
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Refused { node: TWO, .. })));
    timeout(Duration::from_secs(60), events.next()).await.expect_err("it is told once");
    let dials = wires.dials();
    assert!((6..=13).contains(&dials), "{dials} attempts in a minute, with pauses of 5 to 10 s");
}

#[tokio::test(start_paused = true)]
async fn queued_messages_share_one_write() {
    let wires = Wires::default();
    let (one, _two, mut answers) = pair(&wires).await;
    let before = wires.writes();
    one.try_send(TWO, message("first")).expect("there is room");
    // The writing task is now scheduled ahead of the task that sends the second message.
    let sender = one.clone();
    tokio::spawn(async move { sender.try_send(TWO, message("second")).expect("there is room") });
    assert_eq!(answers.begun().await, "first");
    assert_eq!(answers.begun().await, "second");
    assert_eq!(wires.writes() - before, 1);
}

#[tokio::test(start_paused = true)]
async fn answers_of_handlers_that_wait_share_writes() {
    let wires = Wires::default();
    let (one, _two, _answers) = pair(&wires).await;
    let before = wires.writes();
    let calls: Vec<_> = (0..64)
        .map(|_| {
            let one = one.clone();
            tokio::spawn(async move {
                for _ in 0..10 {
                    one.call(TWO, message("yield")).await.expect("two answers");
                }
            })
        })
        .collect();
    for call in calls {
        call.await.expect("no panic");
    }
    let writes = wires.writes() - before;
    assert!(writes <= 100, "{writes} writes for 640 calls");
}

#[tokio::test(start_paused = true)]
async fn control_messages_overtake_queued_ones() {
    let wires = Wires::default();
    let (one, two) = (wires.start(1, 1, config()), wires.start(2, 2, config()));
    let mut answers = Answers::register(&two);
    one.set_peer(TWO, "2");
    one.try_send(TWO, message("normal")).expect("there is room");
    one.try_send(TWO, message("control").on_lane(Lane::Control)).expect("there is room");
    assert_eq!(answers.begun().await, "control");
    assert_eq!(answers.begun().await, "normal");
}

#[tokio::test(start_paused = true)]
async fn control_messages_overtake_a_long_message_in_flight() {
    let wires = Wires::slow(320 << 10);
    let (one, two) = (wires.start(1, 1, config()), wires.start(2, 2, config()));
    two.register(PROTOCOL, Arc::new(Filler::default())).expect("it is the only handler").forever();
    one.set_peer(TWO, "2");
    one.call(TWO, message("0")).await.expect("two answers");
    // Both ways: a long request out, and a long answer back.
    let caller = one.clone();
    let long = Message::new(PROTOCOL, vec![b'.'; 2 << 20]);
    let out = tokio::spawn(async move { caller.call(TWO, long).await });
    let caller = one.clone();
    let back = tokio::spawn(async move { caller.call(TWO, message("2097152")).await });
    sleep(Duration::from_secs(1)).await;
    for _ in 0..5 {
        let began = Instant::now();
        one.call(TWO, message("0").on_lane(Lane::Control)).await.expect("two answers");
        // The wait is one fragment plus the stream's buffer in each direction. The long messages take over 6
        // s.
        assert!(began.elapsed() < Duration::from_millis(1500), "it took {:?}", began.elapsed());
    }
    assert!(!out.is_finished());
    assert_eq!(out.await.expect("no panic").expect("two answers").len(), 0);
    assert_eq!(back.await.expect("no panic").expect("two answers").len(), 2 << 20);
}

/// Answers as [`Filler`], but not at once.
struct Later(Filler);

#[async_trait]
impl Handler for Later {
    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        tokio::task::yield_now().await;
        self.0.on_call(from, call).await
    }
}

#[tokio::test(start_paused = true)]
async fn control_messages_overtake_queued_responses() {
    let wires = Wires::slow(2 << 20);
    let mut narrow = config();
    (narrow.body_max, narrow.queue_bytes) = (1 << 20, 1 << 20);
    let (one, two) = (wires.start(1, 1, config()), wires.start(2, 2, narrow));
    two.register(PROTOCOL, Arc::new(Later(Filler::default()))).expect("it is the only handler").forever();
    one.set_peer(TWO, "2");
    one.call(TWO, message("0")).await.expect("two answers");
    let call = |message| {
        let one = one.clone();
        tokio::spawn(async move { one.call(TWO, message).await })
    };
    let long: Vec<_> = (0..12).map(|_| call(message("1048576"))).collect();
    sleep(Duration::from_millis(500)).await;
    let mut body = vec![b'.'; 600 << 10];
    body[0] = b'9';
    let waiting = call(Message::new(PROTOCOL, body.clone()));
    for round in 0..5 {
        let began = Instant::now();
        one.call(TWO, message("0").on_lane(Lane::Control)).await.expect("two answers");
        assert!(began.elapsed() < Duration::from_millis(800), "round {round}: {:?}", began.elapsed());
    }
    let began = Instant::now();
    match one.call(TWO, Message::new(PROTOCOL, body)).await {
        Err(CallError::Remote(status)) => assert_eq!(status.code(), StatusCode::Overloaded),
        other => panic!("there is room for one that waits: {other:?}"),
    }
    assert!(began.elapsed() < Duration::from_millis(1200), "it was told after {:?}", began.elapsed());
    assert!(!long[11].is_finished() && !waiting.is_finished());
    for call in long {
        assert_eq!(call.await.expect("no panic").expect("two answers").len(), 1 << 20);
    }
    assert_eq!(waiting.await.expect("no panic").expect("there is room at last").len(), 9);
}

#[tokio::test(start_paused = true)]
async fn no_answer_is_lost_however_many_come_at_once() {
    let wires = Wires::default();
    let mut narrow = config();
    narrow.peer_bytes_max = 1 << 20;
    let (one, two) = (wires.start(1, 1, config()), wires.start(2, 2, narrow));
    two.register(PROTOCOL, Arc::new(Later(Filler::default()))).expect("it is the only handler").forever();
    one.set_peer(TWO, "2");
    let call = |_| {
        let one = one.clone();
        tokio::spawn(async move { one.call(TWO, message("262144")).await })
    };
    for call in (0..200).map(call).collect::<Vec<_>>() {
        assert_eq!(call.await.expect("no panic").expect("two answers").len(), 256 << 10);
    }
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_long_request_frees_its_lane() {
    let wires = Wires::slow(320 << 10);
    let (one, two) = (wires.start(1, 1, config()), wires.start(2, 2, config()));
    let _answers = Answers::register(&two);
    one.set_peer(TWO, "2");
    one.call(TWO, message("connect")).await.expect("two answers");
    let long = Message::new(PROTOCOL, vec![b'.'; 4 << 20]).within(Duration::from_secs(1));
    assert_eq!(one.call(TWO, long).await, Err(CallError::DeadlineExceeded { sent: true }));
    let began = Instant::now();
    assert_eq!(one.call(TWO, message("next")).await.expect("two answers"), "next");
    assert!(began.elapsed() < Duration::from_secs(2), "the rest of it was sent: {:?}", began.elapsed());
}

/// What node `node` answers to node 1 when it is dialled.
fn answer_of(node: u64) -> Vec<u8> {
    let mut bytes = hello((1, 1));
    bytes[32 + 24..32 + 32].copy_from_slice(&node.to_le_bytes());
    bytes[32 + 40..32 + 48].copy_from_slice(&1u64.to_le_bytes());
    checksummed(bytes)
}

/// A peer that sends its hello and then only reads this many bytes every 100 ms.
fn raw_peer(wires: &Wires, node: u64, bytes: usize) {
    let mut streams = wires.by_hand(&node.to_string());
    tokio::spawn(async move {
        while let Some(mut stream) = streams.recv().await {
            tokio::spawn(async move {
                let _ = stream.write_all(&answer_of(node)).await;
                let mut taken = vec![0; bytes.max(1)];
                loop {
                    sleep(Duration::from_millis(100)).await;
                    if bytes > 0 && !matches!(stream.read(&mut taken).await, Ok(1..)) {
                        return;
                    }
                }
            });
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_is_disconnected() {
    let wires = Wires::default();
    raw_peer(&wires, 4, 0);
    let (one, four) = (wires.start(1, 1, config()), NodeId::new(4));
    one.set_peer(four, "4");
    let began = Instant::now();
    let ended = soon(one.call(four, message(""))).await.expect_err("nobody answers");
    assert_eq!(ended, CallError::Indeterminate(Reason::Disconnected));
    assert!(began.elapsed() <= config().silence_max + Duration::from_millis(2), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn misbehaving_peers_take_bounded_memory_and_delay_no_other_peer() {
    let wires = Wires::default();
    let (one, two, _answers) = pair(&wires).await;
    // A slow reader, one that is half open, and one that accepts and never answers, but lives.
    raw_peer(&wires, 3, 1024);
    raw_peer(&wires, 4, 0);
    let five = wires.start(5, 5, config());
    let _stuck = Answers::register(&five);
    let bad = [3, 4, 5].map(NodeId::new);
    for node in bad {
        one.set_peer(node, node.to_string());
    }
    let deadline = Duration::from_millis(700);
    for round in 0..20 {
        let mut calls = Vec::new();
        for node in bad {
            for _ in 0..50 {
                let caller = one.clone();
                let call = message("stick").within(deadline);
                calls.push(tokio::spawn(async move {
                    let began = Instant::now();
                    let ended = caller.call(node, call).await;
                    (ended, began.elapsed())
                }));
            }
            // Send until the bounded queue refuses.
            let body = bytes::Bytes::from(vec![0; 256 << 10]);
            let taken =
                (0..).take_while(|_| one.try_send(node, Message::new(PROTOCOL, body.clone())).is_ok());
            let limit = (config().queue_bytes >> 18) + 1;
            assert!(taken.take(limit + 1).count() <= limit, "more than the queue holds is taken for {node}");
        }
        for lane in [Lane::Control, Lane::Normal, Lane::Bulk] {
            let began = Instant::now();
            let answered = one.call(TWO, message("honest").on_lane(lane).within(deadline)).await;
            assert_eq!(answered.expect("two answers"), "honest");
            assert!(began.elapsed() <= Duration::from_millis(1), "round {round}: {:?}", began.elapsed());
        }
        for call in calls {
            let (ended, took) = call.await.expect("no panic");
            ended.expect_err("nobody answers");
            assert!(took <= deadline + Duration::from_millis(2), "a call took {took:?}");
        }
    }
    drop(two);
}

#[tokio::test(start_paused = true)]
async fn the_bulk_queue_is_bound_to_the_incarnation_of_the_main_connection() {
    let wires = Wires::default();
    let mut patient = config();
    patient.handshake_timeout = Duration::from_secs(3600);
    let (one, two) = (wires.start(1, 1, patient), wires.start(2, 2, config()));
    let answers = Answers::register(&two);
    one.set_peer(TWO, "2");
    one.call(TWO, message("")).await.expect("two answers");
    wires.hold_next();
    let caller = one.clone();
    let call = tokio::spawn(async move { caller.call(TWO, message("x").on_lane(Lane::Bulk)).await });
    sleep(Duration::from_secs(1)).await;
    drop((answers, two));
    let _two = wires.start(2, 3, config());
    let ended = timeout(Duration::from_secs(60), call).await.expect("it ends").expect("no panic");
    assert_eq!(ended, Err(CallError::NotSent(Reason::PeerRestarted)));
}

#[tokio::test(start_paused = true)]
async fn finished_handshakes_do_not_count_against_those_in_progress() {
    let wires = Wires::default();
    let mut narrow = config();
    narrow.handshakes_max = 2;
    let _two = wires.start(2, 2, narrow);
    let mut slow = wires.dial("2").expect("two listens");
    for _ in 0..5 {
        introduced(&wires).await;
    }
    slow.write_all(&hello((1, 1))).await.expect("two reads");
    slow.read_exact(&mut [0; 96]).await.expect("two still listens to it");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_is_removed_and_added_again_ends_up_reported_as_up() {
    let (one, _two, mut answers) = pair(&Wires::default()).await;
    let mut events = one.events();
    let caller = one.clone();
    // The call keeps the connection from before the removal open for a while.
    let call = tokio::spawn(async move { caller.call(TWO, message("wait")).await });
    assert_eq!(answers.begun().await, "wait");
    one.remove_peer(TWO);
    one.set_peer(TWO, "2");
    one.call(TWO, message("again")).await.expect("two answers");
    answers.release();
    let _ = soon(call).await;
    sleep(Duration::from_secs(10)).await;
    let peer = identity(2, 2);
    let down = PeerEvent::Down { peer, why: Reason::UnknownPeer };
    for told in [PeerEvent::Up { peer }, down, PeerEvent::Up { peer }] {
        assert_eq!(events.next().await, Some(told));
    }
    timeout(Duration::from_secs(1), events.next()).await.expect_err("nothing has changed since");
    assert_eq!(soon(one.events().next()).await, Some(PeerEvent::Up { peer }), "to a late listener");
}

struct Faulty;

#[async_trait]
impl Connector for Faulty {
    async fn connect(&self, _: NodeId, _: &str) -> io::Result<Stream> {
        panic!("a bug in a connector");
    }
}

#[tokio::test(start_paused = true)]
async fn a_connector_that_panics_leaves_no_caller_waiting() {
    let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
    let one = crate::support::builder(1, 1).start(Faulty, acceptor).expect("the configuration is valid");
    one.set_peer(TWO, "2");
    let ended = timeout(Duration::from_secs(60), one.call(TWO, message(""))).await.expect("it ends");
    assert_eq!(ended.expect_err("there is no connection").outcome(), Outcome::NotDone);
}

/// Blocks the first message until it is released, and records the order in which messages finish.
#[derive(Default)]
struct Slow {
    log: Mutex<Vec<String>>,
    state: Mutex<(bool, bool)>,
    changed: Condvar,
}

impl Handler for Slow {
    fn on_message(&self, _: NodeIdentity, message: Incoming) {
        let body = String::from_utf8_lossy(&message.body).into_owned();
        if body == "first" {
            let mut state = self.state.lock().expect("no panic");
            state.0 = true;
            // Bounded, because a failed test's runtime waits for this thread.
            drop(self.changed.wait_timeout_while(state, Duration::from_secs(120), |state| !state.1));
        }
        self.log.lock().expect("no panic").push(body);
    }
}

async fn until(condition: impl Fn() -> bool) {
    soon(async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_replaced_connection_is_over_before_its_successor_delivers() {
    let wires = Wires::default();
    let two = wires.start(2, 2, config());
    let slow = Arc::new(Slow::default());
    two.register(PROTOCOL, slow.clone()).expect("it is the only handler").forever();
    let mut before = introduced(&wires).await;
    before.write_all(&frame(ONE_WAY, 1, 0, b"first")).await.expect("two reads");
    until(|| slow.state.lock().expect("no panic").0).await;
    // The second of these is replaced while it waits for the first.
    let mut between = introduced(&wires).await;
    between.write_all(&frame(ONE_WAY, 1, 0, b"between")).await.expect("two reads");
    let mut after = introduced(&wires).await;
    after.write_all(&frame(ONE_WAY, 1, 0, b"after")).await.expect("two reads");
    for _ in 0..10_000 {
        tokio::task::yield_now().await;
    }
    let overtaken = slow.log.lock().expect("no panic").clone();
    slow.state.lock().expect("no panic").1 = true;
    slow.changed.notify_all();
    assert!(overtaken.is_empty(), "{overtaken:?} went before the first");
    until(|| slow.log.lock().expect("no panic").last().is_some_and(|last| last == "after")).await;
    assert_eq!(slow.log.lock().expect("no panic")[0], "first");
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_finishes_late_does_not_replace_its_successor() {
    let wires = Wires::default();
    let two = wires.start(2, 2, config());
    let slow = Arc::new(Slow::default());
    two.register(PROTOCOL, slow.clone()).expect("it is the only handler").forever();
    // The small buffer keeps the older handshake in the middle of its reply.
    let mut older = wires.dial_with_buffer("2", 64).expect("two listens");
    older.write_all(&hello((1, 1))).await.expect("two reads");
    older.read_exact(&mut [0; 1]).await.expect("two answers");
    older.write_all(&frame(ONE_WAY, 1, 0, b"stale")).await.expect("two reads");
    let mut newer = introduced(&wires).await;
    newer.write_all(&frame(ONE_WAY, 1, 0, b"one")).await.expect("two reads");
    sleep(Duration::from_millis(10)).await;

    older.read_exact(&mut [0; 95]).await.expect("two answers");
    sleep(Duration::from_millis(10)).await;
    newer.write_all(&frame(ONE_WAY, 1, 0, b"two")).await.expect("the newer connection stays open");
    sleep(Duration::from_millis(10)).await;
    assert_eq!(*slow.log.lock().expect("no panic"), ["one", "two"]);
    assert_eq!(older.read(&mut [0; 1]).await.expect("it is closed"), 0);
}
