//! The driver on the in-memory network, with Tokio's clock paused.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::{ClusterId, Liveness, NodeId, Time};
use quorate_driver::handle::Stop;
use quorate_failure_detector::algorithm::{Beat, Detector, Fixed};
use quorate_failure_detector::protocol::{HEARTBEAT_PROTOCOL, Heartbeat};
use quorate_failure_detector::{Aim, Config, Error, Event, FailureDetector, Handle, Status, Trust};
use quorate_test_support::transport::{Forward, Wrapper};
use quorate_transport::memory::MemoryTransport;
use quorate_transport::{
    Body, Handler, Incoming, Lane, MemoryNetwork, Message, NodeIdentity, ProtocolId, Transport,
};

const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);

fn config() -> Config {
    Config::for_detection_within(Duration::from_millis(500))
}

fn start(network: &MemoryNetwork, node: NodeId) -> (FailureDetector, Arc<MemoryTransport>) {
    let transport = Arc::new(network.join(node));
    (start_on(transport.clone()), transport)
}

fn start_on(transport: Arc<MemoryTransport>) -> FailureDetector {
    FailureDetector::start(transport, config()).expect("nobody else takes heartbeats")
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_suspected_within_the_bound_and_a_restart_trusted() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let ((one, _one), two) = (start(&network, ONE), start(&network, TWO));
    let mut events = one.events();
    one.watch(TWO).expect("there is room");
    two.0.watch(ONE).expect("there is room");
    assert_eq!(events.next().await, Some(Event::Trusted { node: TWO, why: Trust::First }));
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(one.status(TWO), Some(Status::Trusted));

    let mut status = one.follow(TWO).expect("it is watched");
    drop(two);
    let crashed = tokio::time::Instant::now();
    status.wait_for(|status| *status == Status::Suspected).await.expect("it is still watched");
    assert!(crashed.elapsed() <= Duration::from_millis(501), "it took {:?}", crashed.elapsed());
    assert!(one.is_suspected(TWO));
    assert!(matches!(events.next().await, Some(Event::Suspected { node: TWO, silence: Some(_), .. })));

    let two = start(&network, TWO);
    two.0.watch(ONE).expect("there is room");
    assert_eq!(events.next().await, Some(Event::Trusted { node: TWO, why: Trust::Restarted }));
    assert!(!one.is_suspected(TWO));
    assert_eq!(one.quality(TWO).map(|quality| quality.mistakes), Some(0));
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_never_sends_is_suspected_after_the_initial_timeout() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, _transport) = start(&network, ONE);
    one.watch(TWO).expect("there is room");
    assert_eq!(one.status(TWO), Some(Status::Awaited));
    tokio::time::sleep(Duration::from_millis(499)).await;
    assert_eq!(one.status(TWO), Some(Status::Awaited));
    tokio::time::sleep(Duration::from_millis(2)).await;
    assert_eq!(one.status(TWO), Some(Status::Suspected));
    let mut status = one.follow(TWO).expect("it is watched");
    assert!(one.forget(TWO));
    assert!(status.changed().await.is_err(), "who follows sees the end");
    assert_eq!(one.status(TWO), None);
}

#[tokio::test(start_paused = true)]
async fn a_suspend_causes_no_suspicion() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let transport = Arc::new(network.join(ONE));
    let one = FailureDetector::start(transport, Config::default()).expect("nobody else takes heartbeats");
    one.watch(TWO).expect("there is room");
    let two = *network.join(TWO).local();
    let hear = |seq| one.hear(two, &Heartbeat::new(seq).to_bytes()).expect("it is one");
    let wait = async |millis| tokio::time::sleep(Duration::from_millis(millis)).await;
    for seq in 1..=4_000 {
        wait(1_000).await;
        hear(seq);
    }
    // The machine is suspended for 599.7 s while the peer runs. By its stopped clock, the next heartbeat
    // comes 1.3 s after the last.
    wait(300).await;
    one.report_pause(Duration::from_millis(599_700));
    for seq in 4_601..=4_700 {
        wait(1_000).await;
        assert_eq!(one.status(TWO), Some(Status::Trusted), "before heartbeat {seq}");
        hear(seq);
    }
    assert_eq!(one.quality(TWO).map(|quality| quality.mistakes), Some(0));
    wait(1_100).await;
    assert_eq!(one.status(TWO), Some(Status::Suspected));
}

/// A short suspend is detected a few heartbeats late, so those were timed by the clock that had stopped.
#[tokio::test(start_paused = true)]
async fn a_short_suspend_that_is_detected_late_causes_no_suspicion() {
    for (stop, told_after) in [(100, 250), (200, 450), (300, 650), (500, 150), (900, 850)] {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let transport = Arc::new(network.join(ONE));
        let one = FailureDetector::start(transport, Config::default()).expect("nobody else takes heartbeats");
        one.watch(TWO).expect("there is room");
        let two = *network.join(TWO).local();
        let hear = |seq| one.hear(two, &Heartbeat::new(seq).to_bytes()).expect("it is one");
        let wait = async |millis| tokio::time::sleep(Duration::from_millis(millis)).await;
        for seq in 1..=2_000 {
            wait(1_000).await;
            hear(seq);
        }
        wait(1_000 - stop).await;
        hear(2_001);
        wait(1_000).await;
        hear(2_002);
        wait(told_after).await;
        one.report_pause(Duration::from_millis(stop));
        wait(1_000 - told_after).await;
        for seq in 2_003..2_010 {
            assert_eq!(one.status(TWO), Some(Status::Trusted), "{stop} ms, before heartbeat {seq}");
            hear(seq);
            wait(1_000).await;
        }
        assert_eq!(one.quality(TWO).map(|quality| quality.mistakes), Some(0), "{stop} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_counts_as_a_false_positive() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let ((one, _one), (two, _two)) = (start(&network, ONE), start(&network, TWO));
    one.watch(TWO).expect("there is room");
    two.watch(ONE).expect("there is room");
    let mut events = one.events();
    tokio::time::sleep(Duration::from_secs(10)).await;
    network.isolate(TWO);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(one.is_suspected(TWO) && two.is_suspected(ONE));
    assert!(one.suspicion(TWO).is_some_and(|suspicion| suspicion > 2.0));
    network.heal(ONE, TWO);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!one.is_suspected(TWO) && !two.is_suspected(ONE));
    let quality = one.quality(TWO).expect("it is watched");
    assert_eq!(quality.mistakes, 1);
    assert!(quality.mistaken > Duration::from_secs(2) && quality.mistaken < Duration::from_secs(3));
    for _ in 0..2 {
        events.next().await.expect("trusted, suspected");
    }
    assert_eq!(events.next().await, Some(Event::Trusted { node: TWO, why: Trust::Again }));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_are_piggybacked_on_other_traffic() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let ((one, transport), (two, _two)) = (start(&network, ONE), start(&network, TWO));
    one.watch(TWO).expect("there is room");
    two.watch(ONE).expect("there is room");
    // The detector's own heartbeats are lost, but those piggybacked by the application arrive.
    network.isolate(ONE);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(two.status(ONE), Some(Status::Suspected));
    for _ in 0..40 {
        tokio::time::sleep(Duration::from_millis(20)).await;
        if let Some(heartbeat) = one.piggyback(TWO) {
            two.hear(*transport.local(), &heartbeat).expect("it is one");
        }
    }
    assert_eq!(two.status(ONE), Some(Status::Trusted));
    assert_eq!(two.hear(*transport.local(), b"nonsense"), Err(Error::Malformed));
    assert_eq!(two.hear(*transport.local(), &[]), Err(Error::Malformed));
}

#[tokio::test(start_paused = true)]
async fn an_observed_transport_forwards_peer_addresses() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let addresses = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&addresses);
    let record = move |node: NodeId, address: &str| recorded.lock().unwrap().push((node, address.to_owned()));
    let inner = Arc::new(Wrapper::new(network.join(ONE), Forward::Required).on_peer_address(record));
    let detector = FailureDetector::start(inner.clone(), config()).unwrap();
    detector.observe(inner.clone()).set_peer_address(TWO, "two:7000").unwrap();
    assert_eq!(*addresses.lock().unwrap(), [(TWO, "two:7000".to_string())]);
}

/// Accepts every message and answers every call.
struct Sink;

#[async_trait]
impl Handler for Sink {
    fn on_message(&self, _: NodeIdentity, _: Incoming) {}

    async fn on_call(&self, _: NodeIdentity, _: Incoming) -> Result<Body, quorate_transport::Status> {
        Ok(Body::default())
    }
}

struct Peer {
    detector: FailureDetector,
    transport: Arc<dyn Transport>,
    sent: Arc<Mutex<BTreeMap<ProtocolId, u64>>>,
}

impl Peer {
    fn start(network: &MemoryNetwork, node: NodeId, other: NodeId) -> Self {
        let sent: Arc<Mutex<BTreeMap<ProtocolId, u64>>> = Arc::default();
        let counts = Arc::clone(&sent);
        let count = move |message: &Message| {
            *counts.lock().expect("nobody panicked").entry(message.protocol).or_default() += 1;
        };
        let plain = Arc::new(Wrapper::new(network.join(node), Forward::Required).on_send(count));
        let detector = FailureDetector::start(plain.clone(), config()).expect("nobody else takes heartbeats");
        detector.watch(other).expect("there is room");
        let transport: Arc<dyn Transport> = Arc::new(detector.observe(plain));
        transport.register(ProtocolId::USER, Arc::new(Sink)).expect("nobody else takes it").forever();
        Self { detector, transport, sent }
    }

    fn heartbeats(&self) -> u64 {
        self.sent.lock().expect("nobody panicked").get(&HEARTBEAT_PROTOCOL).copied().unwrap_or_default()
    }
}

#[tokio::test(start_paused = true)]
async fn messages_and_responses_replace_heartbeats() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, two) = (Peer::start(&network, ONE, TWO), Peer::start(&network, TWO, ONE));
    let mut events = one.detector.events();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(events.next().await, Some(Event::Trusted { node: TWO, why: Trust::First }));
    // A minute at ten heartbeats a second. The first sends messages, the second calls.
    let before = [one.heartbeats(), two.heartbeats()];
    for _ in 0..1_500 {
        tokio::time::sleep(Duration::from_millis(40)).await;
        let message = Message::new(ProtocolId::USER, "hello").on_lane(Lane::Control);
        one.transport.try_send(TWO, message).expect("there is room");
        two.transport.call(ONE, Message::new(ProtocolId::USER, "hello?")).await.expect("it is answered");
    }
    for sent in [one.heartbeats() - before[0], two.heartbeats() - before[1]] {
        assert!((75..=100).contains(&sent), "{sent} heartbeats of 600 were sent");
    }
    // Traffic that can be queued behind other messages does not replace heartbeats.
    let before = one.heartbeats();
    for _ in 0..1_500 {
        tokio::time::sleep(Duration::from_millis(40)).await;
        one.transport.try_send(TWO, Message::new(ProtocolId::USER, "hello")).expect("there is room");
    }
    assert!(one.heartbeats() - before >= 595);
    // When the traffic stops, heartbeats resume.
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(!one.detector.is_suspected(TWO) && !two.detector.is_suspected(ONE));
    assert_eq!(one.detector.quality(TWO).map(|quality| quality.mistakes), Some(0));
    assert_eq!(two.detector.quality(ONE).map(|quality| quality.mistakes), Some(0));
    // The transport outlives the detector.
    drop(two.detector);
    assert!(matches!(events.next().await, Some(Event::Suspected { node: TWO, .. })));
    two.transport.call(ONE, Message::new(ProtocolId::USER, "hello?")).await.expect("it is answered");
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!(!one.detector.is_suspected(TWO), "its calls are signs of life");
}

#[tokio::test(start_paused = true)]
async fn a_response_counts_from_its_arrival_and_not_from_its_poll() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, two) = (Peer::start(&network, ONE, TWO), Peer::start(&network, TWO, ONE));
    tokio::time::sleep(Duration::from_secs(2)).await;
    struct Slow;
    #[async_trait]
    impl Handler for Slow {
        async fn on_call(&self, _: NodeIdentity, _: Incoming) -> Result<Body, quorate_transport::Status> {
            tokio::time::sleep(Duration::from_millis(20)).await;
            Ok(Body::default())
        }
    }
    let slow = ProtocolId::new(ProtocolId::USER.get() + 1);
    two.transport.register(slow, Arc::new(Slow)).expect("nobody else takes it").forever();
    let mut call = one.transport.call(TWO, Message::new(slow, "hello?"));
    // Poll the call once, and leave it while the response arrives and the peer stops.
    assert!(std::future::poll_fn(|cx| std::task::Poll::Ready(call.as_mut().poll(cx).is_pending())).await);
    tokio::time::sleep(Duration::from_millis(30)).await;
    drop(two);
    let gone = tokio::time::Instant::now();
    tokio::time::sleep(Duration::from_millis(450)).await;
    call.await.expect("it was answered long ago");
    let mut status = one.detector.follow(TWO).expect("it is watched");
    status.wait_for(|status| *status == Status::Suspected).await.expect("it is still watched");
    assert!(gone.elapsed() <= Duration::from_millis(501), "it took {:?}", gone.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_handle_implements_liveness() {
    fn first(nodes: &[NodeId], liveness: &impl Liveness) -> Option<NodeId> {
        nodes.iter().copied().find(|node| !liveness.is_suspected(*node))
    }
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, _transport) = start(&network, ONE);
    one.watch(TWO).expect("there is room");
    let one = Arc::new(one);
    let shared: Arc<dyn Liveness + Send + Sync> = one.clone();
    tokio::time::sleep(Duration::from_secs(11)).await;
    // Use the handle from another task, as its concrete type.
    let other = tokio::spawn({
        let one = one.clone();
        async move { one.is_suspected(TWO) }
    });
    assert!(other.await.expect("it doesn't panic") && shared.is_suspected(TWO));
    assert_eq!(first(&[TWO, ONE], &shared), Some(ONE));
    assert_eq!(first(&[TWO, ONE], &one), Some(ONE));
}

#[tokio::test(start_paused = true)]
async fn a_live_peer_is_recorded() {
    use quorate_failure_detector::algorithm::Method;
    use quorate_failure_detector::trace::Trace;

    let network = MemoryNetwork::new(ClusterId::new(1));
    let ((one, _one), (two, _two)) = (start(&network, ONE), start(&network, TWO));
    assert_eq!(one.record(TWO, 1_000), Err(Error::NotWatched(TWO)));
    one.watch(TWO).expect("there is room");
    two.watch(ONE).expect("there is room");
    one.record(TWO, 1_000).expect("it is watched");
    tokio::time::sleep(Duration::from_secs(60)).await;
    network.isolate(TWO);
    tokio::time::sleep(Duration::from_secs(2)).await;
    network.heal(ONE, TWO);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(one.recording(TWO).is_some());
    let trace = one.stop_recording(TWO).expect("it was being recorded");
    assert_eq!(one.recording(TWO), None);
    assert!((640..=652).contains(&trace.beats().len()), "{}", trace.beats().len());
    let read = Trace::from_text(&trace.to_text()).expect("it was written by us");
    assert_eq!(read.replay(Method::Fixed, 0.5).mistakes, 1);
}

#[tokio::test(start_paused = true)]
async fn two_detectors_on_one_transport_are_refused() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, transport) = start(&network, ONE);
    let second = FailureDetector::start(transport.clone(), config());
    assert!(matches!(second, Err(Error::Transport(_))), "{second:?}");
    assert_eq!(one.watch(ONE), Err(Error::Oneself(ONE)));
    drop(one);
    FailureDetector::start(transport, config()).expect("the first one is gone");
}

#[tokio::test(start_paused = true)]
async fn the_events_end_with_the_detector() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, _transport) = start(&network, ONE);
    let mut events = one.events();
    drop(one);
    tokio::task::yield_now().await;
    assert_eq!(events.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_lagging_subscriber_learns_that_it_missed_events() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, _transport) = start(&network, ONE);
    let mut events = one.events();
    let peers = 3_000;
    (0..peers).for_each(|peer| one.watch(NodeId::new(10 + peer)).expect("there is room"));
    let (mut told, mut missed) = (0, 0);
    while told + missed < peers {
        match events.next().await {
            Some(Event::Suspected { .. }) => told += 1,
            Some(Event::Missed { count }) => missed += count,
            other => panic!("{other:?}, after {told} were told and {missed} missed"),
        }
    }
    assert!(told + missed == peers && missed > 0, "{told} were told and {missed} missed");
    assert!(one.peers().iter().all(|(_, status)| *status == Status::Suspected));
}

/// Panics when asked for its suspicion level, which happens when a peer becomes suspected.
#[derive(Clone, Debug)]
struct Broken(Option<Time>);

impl Detector for Broken {
    fn heartbeat(&mut self, beat: Beat) {
        self.0 = Some(beat.at);
    }

    fn suspicion(&self, _: Time) -> f64 {
        panic!("a bug in somebody's detector")
    }

    fn deadline(&self, level: f64) -> Option<Time> {
        Some(self.0? + Duration::from_secs_f64(level))
    }

    fn skip(&mut self, _: Duration) {}
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_a_custom_detector_stops_the_driver_and_is_reported() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let transport = Arc::new(network.join(ONE));
    let config = Config { aim: Aim::Custom(|_| Box::new(Broken(None)), 1.0), ..config() };
    let one = FailureDetector::start(transport.clone(), config).expect("nobody else takes heartbeats");
    let (two, _two) = start(&network, TWO);
    one.watch(TWO).expect("there is room");
    two.watch(ONE).expect("there is room");
    let (mut events, mut status) = (one.events(), one.follow(TWO).expect("it is watched"));
    assert_eq!(events.next().await, Some(Event::Trusted { node: TWO, why: Trust::First }));
    assert!(one.is_running());
    network.isolate(TWO);
    let soon = Duration::from_secs(10);
    assert_eq!(tokio::time::timeout(soon, events.next()).await, Ok(None));
    assert!(status.wait_for(|status| *status == Status::Suspected).await.is_err());
    assert!(!one.is_running());
    assert!(matches!(one.stopped().await, Stop::Panic(message) if message.starts_with("a bug")));
    assert_eq!((one.watch(TWO), one.status(TWO)), (Err(Error::Stopped), None));
    assert_eq!(tokio::time::timeout(soon, one.events().next()).await, Ok(None));
    drop(one);
    start_on(transport).watch(TWO).expect("another one serves");
}

/// Panics at the fifth heartbeat, inside the transport's handler.
#[derive(Clone, Debug)]
struct Breaking(Fixed, u32);

impl Detector for Breaking {
    fn heartbeat(&mut self, beat: Beat) {
        self.1 += 1;
        assert!(self.1 < 5, "a bug in somebody's detector");
        self.0.heartbeat(beat);
    }

    fn suspicion(&self, now: Time) -> f64 {
        self.0.suspicion(now)
    }

    fn deadline(&self, level: f64) -> Option<Time> {
        self.0.deadline(level)
    }

    fn skip(&mut self, by: Duration) {
        self.0.skip(by);
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_at_a_heartbeat_ends_the_driver_though_the_transport_swallows_it() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let aim = Aim::Custom(|_| Box::new(Breaking(Fixed::new(), 0)), 1.0);
    let one = FailureDetector::start(Arc::new(network.join(ONE)), Config { aim, ..config() });
    let (one, (two, _two)) = (one.expect("nobody else takes heartbeats"), start(&network, TWO));
    one.watch(TWO).expect("there is room");
    two.watch(ONE).expect("there is room");
    let mut events = one.events();
    assert_eq!(events.next().await, Some(Event::Trusted { node: TWO, why: Trust::First }));
    assert_eq!(tokio::time::timeout(Duration::from_secs(10), events.next()).await, Ok(None));
    assert!(!one.is_running() && !one.is_suspected(TWO));
    assert!(matches!(one.stopped().await, Stop::Panic(message) if message.starts_with("a bug")));
}

#[tokio::test(start_paused = true)]
async fn subscribers_see_the_stop_while_an_observed_transport_lives() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, transport) = start(&network, ONE);
    one.watch(TWO).expect("there is room");
    let (mut events, mut status) = (one.events(), one.follow(TWO).expect("it is watched"));
    let observed = one.observe(transport);
    drop(one);
    let soon = Duration::from_secs(1);
    assert_eq!(tokio::time::timeout(soon, events.next()).await, Ok(None));
    assert!(tokio::time::timeout(soon, status.changed()).await.expect("it ends").is_err());
    drop(observed);
}

#[test]
fn after_a_year_the_driver_still_sleeps_between_its_deadlines() {
    let (done, is_done) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().expect("there is a clock");
        runtime.block_on(async {
            let network = MemoryNetwork::new(ClusterId::new(1));
            let (_one, _transport) = start(&network, ONE);
            tokio::task::yield_now().await;
            tokio::time::advance(Duration::from_secs(400 * 86_400)).await;
            tokio::time::sleep(Duration::from_secs(5)).await;
        });
        done.send(())
    });
    // A spinning driver stops the paused clock, which only another thread can detect.
    is_done.recv_timeout(Duration::from_secs(60)).expect("it doesn't spin");
}

#[tokio::test(start_paused = true)]
async fn a_detector_that_is_started_again_on_its_transport_is_trusted_at_once() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let ((one, _one), (two, transport)) = (start(&network, ONE), start(&network, TWO));
    one.watch(TWO).expect("there is room");
    two.watch(ONE).expect("there is room");
    tokio::time::sleep(Duration::from_secs(30)).await;
    let mut events = one.events();
    drop(two);
    let two = FailureDetector::start(transport, config()).expect("the first one is gone");
    two.watch(ONE).expect("there is room");
    assert_eq!(events.next().await, Some(Event::Trusted { node: TWO, why: Trust::Restarted }));
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!((one.status(TWO), two.status(ONE)), (Some(Status::Trusted), Some(Status::Trusted)));
    assert_eq!(one.quality(TWO).map(|quality| quality.mistakes), Some(0));
}

#[tokio::test(start_paused = true)]
async fn the_status_follows_the_watched_peers() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, _transport) = start(&network, ONE);
    let mut changes = Handle::watch(&one);
    let mut next = async || Vec::from_iter(changes.next().await.expect("it runs").peers);
    assert_eq!(next().await, []);
    one.watch(TWO).expect("there is room");
    assert_eq!(next().await, [(TWO, Status::Awaited)]);
    assert_eq!(next().await, [(TWO, Status::Suspected)]);
    assert_eq!(one.health(), Ok(()));
    one.forget(TWO);
    assert_eq!(next().await, []);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_frees_the_protocol_while_the_handle_lives() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, transport) = start(&network, ONE);
    assert!(matches!(one.shutdown().await, Stop::Shutdown));
    assert_eq!(one.watch(TWO), Err(Error::Stopped));
    start_on(transport);
}

#[tokio::test(start_paused = true)]
async fn a_closed_transport_fails_the_health_check() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, _transport) = start(&network, ONE);
    one.watch(TWO).expect("there is room");
    network.crash(ONE);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(one.health().is_err_and(|why| why.is_stopped()));
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_is_down_from_the_start_is_suspected_after_the_detection_time() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let config = Config::for_detection_within(Duration::from_secs(1));
    let one = FailureDetector::start(Arc::new(network.join(ONE)), config.clone()).unwrap();
    one.watch(TWO).unwrap();
    tokio::time::sleep(Duration::from_millis(950)).await;
    assert!(!one.is_suspected(TWO));
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(one.is_suspected(TWO));

    let two = FailureDetector::start(Arc::new(network.join(TWO)), config).unwrap();
    two.watch(ONE).unwrap();
    tokio::time::sleep(Duration::from_millis(250)).await;
    assert!(!one.is_suspected(TWO) && !two.is_suspected(ONE));
}
