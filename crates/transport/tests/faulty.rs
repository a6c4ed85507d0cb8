//! Each injected fault has its documented effect, and violates only the expected clauses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::{ClusterId, NodeId, Outcome};
use quorate_transport::error::Reason;
use quorate_transport::faulty::{Cut, Faults, Faulty, FaultyConfig, LinkQueue};
use quorate_transport::memory::{MemoryConfig, MemoryTransport};
use quorate_transport::{
    Body, CallError, Handler, Incoming, Lane, MemoryNetwork, Message, NodeIdentity, ProtocolId, SendError,
    Status, Transport, conformance,
};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::support::decorated::DecoratedCluster;

const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);
const PROTOCOL: ProtocolId = ProtocolId::USER;
/// The protocol of [`Slow`].
const SLOW: ProtocolId = ProtocolId::new(PROTOCOL.get() + 1);

/// A cluster over the in-memory network whose links are all faulty in the same way.
fn cluster(count: usize, faults: Faults) -> DecoratedCluster {
    let mut config = MemoryConfig::default();
    config.body_max = 1 << 20;
    DecoratedCluster::start(count, config, move |inner| {
        let faulty = Faulty::new(inner, 7);
        for peer in 1..=count as u64 {
            faulty.set_peer(NodeId::new(peer), faults);
        }
        Arc::new(faulty)
    })
}

/// Runs the kit over links with these faults, and compares the clauses that break.
async fn breaks(change: impl FnOnce(&mut Faults), expected: &[u8]) {
    let mut faults = Faults::default();
    change(&mut faults);
    let report = conformance::run(|count| async move { cluster(count, faults) }).await;
    assert_eq!(
        report.broken_clauses(),
        BTreeSet::from_iter(expected.iter().copied()),
        "{faults:?}:\n{report}"
    );
}

#[tokio::test(start_paused = true)]
async fn without_faults_nothing_breaks() {
    breaks(|_| (), &[]).await;
}

#[tokio::test(start_paused = true)]
async fn delays_break_nothing() {
    let delays = |faults: &mut Faults| {
        faults.delay = Duration::from_millis(2);
        faults.jitter = Duration::from_millis(3);
    };
    breaks(delays, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_limited_bandwidth_with_lanes_breaks_nothing() {
    let slow = |faults: &mut Faults| {
        faults.bandwidth = Some(400_000_000);
        faults.queue = LinkQueue::ByLane;
    };
    breaks(slow, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_limited_bandwidth_with_one_queue_breaks_the_lanes() {
    // So slow that a message takes more than the millisecond of a timer.
    breaks(|faults| faults.bandwidth = Some(6_500_000), &[20]).await;
}

#[tokio::test(start_paused = true)]
async fn loss_breaks_delivery_alone() {
    breaks(|faults| faults.loss = 20_000, &[4]).await;
}

#[tokio::test(start_paused = true)]
async fn duplication_breaks_delivery_alone() {
    breaks(|faults| faults.duplication = 200_000, &[4]).await;
}

#[tokio::test(start_paused = true)]
async fn reordering_breaks_order_alone() {
    breaks(|faults| faults.reordering = 100_000, &[5]).await;
}

#[tokio::test(start_paused = true)]
async fn corruption_breaks_bodies_alone() {
    breaks(|faults| faults.corruption = 100_000, &[3]).await;
}

/// Reports the messages that arrive, and echoes calls.
struct Echo(mpsc::UnboundedSender<Incoming>);

#[async_trait]
impl Handler for Echo {
    fn on_message(&self, _: NodeIdentity, message: Incoming) {
        let _ = self.0.send(message);
    }

    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let _ = self.0.send(call.clone());
        Ok(call.body.into())
    }
}

struct Pair {
    network: MemoryNetwork,
    one: Arc<Faulty>,
    two: Arc<MemoryTransport>,
    came: mpsc::UnboundedReceiver<Incoming>,
}

fn pair(config: FaultyConfig, faults: Faults) -> Pair {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let (one, two) = (Arc::new(network.join(ONE)), Arc::new(network.join(TWO)));
    let one = Arc::new(Faulty::with_config(one, config));
    let (told, came) = mpsc::unbounded_channel();
    two.register(PROTOCOL, Arc::new(Echo(told))).expect("it is the only handler").forever();
    one.set(faults);
    Pair { network, one, two, came }
}

fn cut(cut: Cut) -> Faults {
    let mut faults = Faults::default();
    faults.cut = cut;
    faults
}

fn shaped(bandwidth: u64, queue: LinkQueue) -> Faults {
    let mut faults = Faults::default();
    faults.bandwidth = Some(bandwidth);
    faults.queue = queue;
    faults
}

#[tokio::test(start_paused = true)]
async fn a_lost_call_is_never_reported_as_not_sent() {
    for way in [Cut::Outbound, Cut::Inbound, Cut::Both] {
        let mut pair = pair(FaultyConfig::default(), cut(way));
        let began = Instant::now();
        let deadline = Duration::from_millis(100);
        let ended = pair.one.call(TWO, Message::new(PROTOCOL, "x").within(deadline)).await;
        assert_eq!(ended, Err(CallError::DeadlineExceeded { sent: true }));
        assert_eq!(began.elapsed(), deadline);
        let ended = pair.one.call(TWO, Message::new(PROTOCOL, "x")).await;
        assert_eq!(ended, Err(CallError::Indeterminate(Reason::Disconnected)));
        assert_eq!(began.elapsed(), deadline + FaultyConfig::default().give_up);
        // If the outbound direction is open, only the responses were lost.
        assert_eq!(pair.came.try_recv().is_ok(), way == Cut::Inbound);
        pair.one.heal();
        assert_eq!(pair.one.call(TWO, Message::new(PROTOCOL, "x")).await.expect("it is healed"), "x");
    }
}

#[tokio::test(start_paused = true)]
async fn an_inbound_cut_drops_incoming_messages() {
    let pair = pair(FaultyConfig::default(), cut(Cut::Inbound));
    let (told, mut came) = mpsc::unbounded_channel();
    pair.one.register(PROTOCOL, Arc::new(Echo(told))).expect("it is the only handler").forever();
    pair.two.try_send(ONE, Message::new(PROTOCOL, "lost")).expect("it is not known to be lost");
    let call = Message::new(PROTOCOL, "lost").within(Duration::from_millis(50));
    assert_eq!(pair.two.call(ONE, call).await, Err(CallError::DeadlineExceeded { sent: true }));
    assert!(came.try_recv().is_err());
    pair.one.heal();
    assert_eq!(pair.two.call(ONE, Message::new(PROTOCOL, "found")).await.expect("it is healed"), "found");
}

#[tokio::test(start_paused = true)]
async fn an_outbound_cut_drops_responses() {
    let pair = pair(FaultyConfig::default(), cut(Cut::Outbound));
    let (told, mut came) = mpsc::unbounded_channel();
    pair.one.register(PROTOCOL, Arc::new(Echo(told))).expect("it is the only handler").forever();
    pair.one.register(SLOW, Arc::new(Slow)).expect("it is the only handler").forever();
    let call = |protocol| pair.two.call(ONE, Message::new(protocol, "x").within(Duration::from_secs(1)));
    assert_eq!(call(PROTOCOL).await, Err(CallError::DeadlineExceeded { sent: true }));
    assert!(came.try_recv().is_ok(), "the request had a way");
    assert_eq!(pair.one.counts().lost, 1);
    // A partition that starts while the handler runs also drops the response.
    pair.one.heal();
    let cutting = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        pair.one.partition([TWO]);
    };
    assert_eq!(tokio::join!(call(SLOW), cutting).0, Err(CallError::DeadlineExceeded { sent: true }));
    pair.one.heal();
    assert_eq!(call(SLOW).await.expect("it is healed"), "x");
}

/// Answers after a while.
struct Slow;

#[async_trait]
impl Handler for Slow {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok(call.body.into())
    }
}

#[tokio::test(start_paused = true)]
async fn a_cut_after_a_request_drops_its_response() {
    let pair = pair(FaultyConfig::default(), Faults::default());
    pair.two.register(SLOW, Arc::new(Slow)).expect("it is the only handler").forever();
    let one = &pair.one;
    let call = || one.call(TWO, Message::new(SLOW, "x").within(Duration::from_secs(1)));
    let meanwhile = |act: fn(&Faulty)| async move {
        tokio::time::sleep(Duration::from_millis(50)).await;
        act(one);
    };
    let (ended, ()) = tokio::join!(call(), meanwhile(|one| one.partition([TWO])));
    assert_eq!(ended, Err(CallError::DeadlineExceeded { sent: true }));
    assert_eq!(one.counts().lost, 1);
    // A call that starts while the return path is cut gets its response if that heals in time.
    one.set_peer(TWO, cut(Cut::Inbound));
    let (ended, ()) = tokio::join!(call(), meanwhile(Faulty::heal));
    assert_eq!(ended.expect("the way back is open when the answer comes"), "x");
}

#[tokio::test(start_paused = true)]
async fn a_partition_leaves_other_peers_alone() {
    let pair = pair(FaultyConfig::default(), Faults::default());
    pair.one.partition([NodeId::new(3)]);
    assert_eq!(pair.one.call(TWO, Message::new(PROTOCOL, "x")).await.expect("it is not cut off"), "x");
    assert_eq!(pair.one.faults(NodeId::new(3)).cut, Cut::Both);
}

#[tokio::test(start_paused = true)]
async fn the_bandwidth_limit_is_accurate() {
    let mut pair = pair(FaultyConfig::default(), shaped(1_000_000, LinkQueue::Fifo));
    let began = Instant::now();
    let len = 10_000 - Faults::OVERHEAD;
    for _ in 0..100 {
        pair.one.try_send(TWO, Message::new(PROTOCOL, vec![0; len])).expect("there is room");
    }
    for _ in 0..100 {
        pair.came.recv().await.expect("it comes");
    }
    // A megabyte at a megabyte a second.
    let took = began.elapsed();
    assert!((Duration::from_millis(1000)..Duration::from_millis(1005)).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_waits_behind_bulk_on_one_queue_and_not_with_lanes() {
    let mut waits = Vec::new();
    for queue in [LinkQueue::Fifo, LinkQueue::ByLane] {
        let mut pair = pair(FaultyConfig::default(), shaped(50_000_000, queue));
        for _ in 0..200 {
            let chunk = Message::new(PROTOCOL, vec![0; 64 << 10]).on_lane(Lane::Bulk);
            pair.one.try_send(TWO, chunk).expect("there is room");
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
        let sent = Instant::now();
        pair.one.try_send(TWO, Message::new(PROTOCOL, "beat").on_lane(Lane::Control)).expect("there is room");
        while pair.came.recv().await.expect("it comes").lane != Lane::Control {}
        waits.push(sent.elapsed());
    }
    assert!(waits[0] > Duration::from_millis(200), "{waits:?}");
    assert!(waits[1] < Duration::from_millis(5), "{waits:?}");
}

#[tokio::test(start_paused = true)]
async fn delayed_messages_are_bounded() {
    let mut config = FaultyConfig::default();
    config.queue_messages = 10;
    let pair = pair(config, shaped(1, LinkQueue::Fifo));
    let message = Message::new(PROTOCOL, "x").on_channel(3);
    for _ in 0..10 {
        pair.one.try_send(TWO, message.clone()).expect("there is room");
    }
    assert_eq!(pair.one.try_send(TWO, message.clone()), Err(SendError::Full(message.clone())));
    assert_eq!(pair.one.call(TWO, message).await, Err(CallError::NotSent(Reason::Full)));
}

#[tokio::test(start_paused = true)]
async fn delayed_messages_never_reach_a_later_incarnation() {
    let mut faults = Faults::default();
    faults.delay = Duration::from_millis(100);
    let pair = pair(FaultyConfig::default(), faults);
    let message = Message::new(PROTOCOL, "for the first boot");
    pair.one.try_send(TWO, message.clone()).expect("there is room");
    let caller = pair.one.clone();
    let call = tokio::spawn(async move { caller.call(TWO, message).await });
    tokio::time::sleep(Duration::from_millis(10)).await;
    let reborn = pair.network.join(TWO);
    let (told, mut came) = mpsc::unbounded_channel();
    reborn.register(PROTOCOL, Arc::new(Echo(told))).expect("it is the only handler").forever();
    let ended = call.await.expect("no panic").expect_err("its peer is gone");
    assert_eq!(ended.outcome(), Outcome::Unknown);
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(came.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_delayed_call_to_a_peer_that_is_down_is_not_sent_even_if_the_peer_restarts() {
    for restarts in [false, true] {
        let mut faults = Faults::default();
        faults.delay = Duration::from_millis(100);
        let pair = pair(FaultyConfig::default(), faults);
        pair.network.crash(TWO);
        let restart = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            restarts.then(|| pair.network.join(TWO))
        };
        let (ended, _reborn) = tokio::join!(pair.one.call(TWO, Message::new(PROTOCOL, "x")), restart);
        assert_eq!(ended, Err(CallError::NotSent(Reason::Disconnected)), "restarts: {restarts}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_affects_the_same_messages() {
    let mut runs = Vec::new();
    for seed in [1, 1, 2] {
        let mut config = FaultyConfig::default();
        config.seed = seed;
        let mut faults = Faults::default();
        (faults.loss, faults.duplication, faults.corruption) = (100_000, 100_000, 100_000);
        (faults.reordering, faults.jitter) = (100_000, Duration::from_millis(20));
        let mut pair = pair(config, faults);
        for number in 0..500u64 {
            let message = Message::new(PROTOCOL, number.to_le_bytes().to_vec()).on_channel(number);
            pair.one.try_send(TWO, message).expect("there is room");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut came = Vec::new();
        while let Ok(incoming) = pair.came.try_recv() {
            came.push((incoming.channel, incoming.body));
        }
        let counts = pair.one.counts();
        assert_eq!(came.len() as u64, 500 - counts.lost + counts.duplicated);
        assert!(counts.lost > 20 && counts.corrupted > 20 && counts.reordered > 20, "{counts:?}");
        runs.push(came);
    }
    assert_eq!(runs[0], runs[1]);
    assert_ne!(runs[0], runs[2]);
}
