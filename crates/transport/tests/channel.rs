//! The transport over a message channel.

mod addressed;
mod batches;
mod bus;
mod clients;
mod frozen;
mod outages;

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::Rng;
use quorate_transport::backend::BootId;
use quorate_transport::channel::{ChannelTransport, Config, Receiver, Sender};
use quorate_transport::conformance::{self, CaseOutcome, Cluster, Members, Revision};
use quorate_transport::error::{AddressError, Reason, Refusal};
use quorate_transport::{
    Body, CallError, ClusterId, Handler, Incoming, Message, NodeId, NodeIdentity, ProtocolId, SendError,
    Status, StatusCode, Transport,
};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::support::broken::locked;

const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);
const SECOND: Duration = Duration::from_secs(1);

/// Given the sender, the destination and a frame, returns the frames to deliver.
type Filter = Box<dyn FnMut(NodeId, NodeId, Bytes) -> Vec<Bytes> + Send>;

#[derive(Clone, Default)]
struct Broker(Arc<Mutex<Topics>>);

#[derive(Default)]
struct Topics {
    inboxes: BTreeMap<NodeId, mpsc::UnboundedSender<Bytes>>,
    filter: Option<Filter>,
    boots: u64,
}

struct Publisher(Broker, NodeId);
struct Subscription(mpsc::UnboundedReceiver<Bytes>);

#[async_trait]
impl Sender for Publisher {
    async fn send(&self, to: NodeId, frame: Bytes) -> Result<(), Box<dyn Error + Send + Sync>> {
        let Topics { inboxes, filter, .. } = &mut *locked(&self.0.0);
        let inbox = inboxes.get(&to).ok_or("no such topic")?;
        let frames = filter.as_mut().map_or(vec![frame.clone()], |filter| filter(self.1, to, frame));
        frames.into_iter().for_each(|frame| drop(inbox.send(frame)));
        Ok(())
    }
}

#[async_trait]
impl Receiver for Subscription {
    async fn receive(&mut self) -> Option<Bytes> {
        self.0.recv().await
    }
}

impl Broker {
    fn start(&self, node: NodeId, adjust: impl FnOnce(&mut Config)) -> ChannelTransport {
        let (inbox, subscription) = mpsc::unbounded_channel();
        let mut config = Config::new(ClusterId::new(1), node).peers([1, 2]);
        let mut topics = locked(&self.0);
        topics.boots += 1;
        topics.inboxes.insert(node, inbox);
        config.boot = Some(BootId::new(topics.boots));
        adjust(&mut config);
        ChannelTransport::start(config, Publisher(self.clone(), node), Subscription(subscription))
            .expect("it starts")
    }

    /// Nodes 1 and 2, with a handler on node 2.
    fn pair(&self) -> (ChannelTransport, ChannelTransport, Arc<Echo>) {
        let (one, two) = (self.start(ONE, |_| {}), self.start(TWO, |_| {}));
        let echo = serve(&two);
        (one, two, echo)
    }

    fn filter(&self, filter: impl FnMut(NodeId, NodeId, Bytes) -> Vec<Bytes> + Send + 'static) {
        locked(&self.0).filter = Some(Box::new(filter));
    }

    fn heal(&self) {
        locked(&self.0).filter = None;
    }
}

/// Records the channel number of everything that arrives, and echoes requests.
#[derive(Default)]
struct Echo(Mutex<Vec<u64>>);

#[async_trait]
impl Handler for Echo {
    fn on_message(&self, _: NodeIdentity, message: Incoming) {
        locked(&self.0).push(message.channel);
    }

    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        locked(&self.0).push(call.channel);
        Ok(call.body.into())
    }
}

fn serve(node: &ChannelTransport) -> Arc<Echo> {
    let echo = Arc::new(Echo::default());
    node.register(ProtocolId::USER, echo.clone()).expect("the protocol is free").forever();
    echo
}

fn message(len: usize) -> Message {
    Message::new(ProtocolId::USER, vec![7; len])
}

fn cluster(count: usize, loss_timeout: Duration, stated: Duration) -> impl Cluster {
    let (broker, node) = (Broker::default(), |index| NodeId::new(index as u64 + 1));
    let (cutter, healer) = (broker.clone(), broker.clone());
    // Every topic exists from the start, as on a real broker.
    locked(&broker.0).inboxes.extend((0..count).map(|index| (node(index), mpsc::unbounded_channel().0)));
    let start = move |index| -> Arc<dyn Transport> {
        Arc::new(broker.start(node(index), |config| {
            config.peers.extend((0..count).map(node));
            (config.calls_max, config.loss_timeout) = (64, loss_timeout);
        }))
    };
    let cut = move |a, b| {
        let is_cut = move |end| [node(a), node(b)].contains(&end);
        cutter.filter(move |from, to, frame| if is_cut(from) && is_cut(to) { vec![] } else { vec![frame] });
    };
    Members::start(count, start)
        .with_calls_max(64)
        .with_loss_detection(stated)
        .with_partitions(cut, move |_, _| healer.heal())
}

#[tokio::test(start_paused = true)]
async fn a_channel_keeps_the_whole_contract() {
    for loss_timeout in [SECOND, 30 * SECOND] {
        let report = conformance::run_revision(Revision::V2, |count| async move {
            cluster(count, loss_timeout, loss_timeout + SECOND)
        })
        .await;
        assert!(report.outcomes().iter().all(CaseOutcome::is_kept), "{report}");
        assert_eq!(report.outcomes().iter().filter(|outcome| outcome.name.contains("partition")).count(), 5);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_channel_keeps_order_and_matches_responses_on_threads() {
    for clause in [5, 9] {
        let start = |count| async move { cluster(count, 30 * SECOND, 31 * SECOND) };
        conformance::run_clause(clause, start).await.assert_kept();
    }
}

#[tokio::test(start_paused = true)]
async fn the_kit_enforces_the_stated_loss_detection_time() {
    let report = conformance::run_clause(15, |count| async move { cluster(count, 3 * SECOND, SECOND) }).await;
    assert_eq!(report.breaches().count(), 2, "one crash and one partition:\n{report}");
}

#[tokio::test(start_paused = true)]
async fn nothing_runs_twice_when_frames_are_lost_replayed_and_reordered() {
    for seed in 0..20 {
        let broker = Broker::default();
        let (one, mut two, echo) = broker.pair();
        let (mut rng, mut seen) = (Rng::from_seed(seed), BTreeMap::<NodeId, Vec<Bytes>>::new());
        broker.filter(move |_, to, frame| {
            let seen = seen.entry(to).or_default();
            seen.push(frame.clone());
            let old = seen[rng.next_u64() as usize % seen.len()].clone();
            match rng.next_u64() % 20 {
                0 => vec![],
                1 | 2 => vec![old, frame],
                _ => vec![frame],
            }
        });
        let (mut answered, mut refused) = (Vec::new(), Vec::new());
        for number in 0..100 {
            if number == 50 {
                two = broker.start(TWO, |_| {});
                two.register(ProtocolId::USER, echo.clone()).unwrap().forever();
            }
            let len = number as usize % 3 * 50_000;
            match one.call(TWO, message(len).on_channel(number)).await {
                Ok(body) => answered.extend((body == vec![7; len]).then_some(number)),
                Err(CallError::NotSent(_)) => refused.push(number),
                Err(error) => assert!(matches!(error, CallError::Indeterminate(_)), "seed {seed}: {error}"),
            }
            sleep(SECOND / 10).await;
        }
        let handled = locked(&echo.0).clone();
        assert!(handled.is_sorted_by(|a, b| a < b), "seed {seed}: {handled:?}");
        assert!(answered.len() > 50 && answered.iter().all(|call| handled.contains(call)), "seed {seed}");
        assert!(!refused.iter().any(|call| handled.contains(call)), "seed {seed}");
        drop(two);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_response_fails_its_call_although_the_peer_is_alive() {
    let broker = Broker::default();
    let (one, _two, _) = broker.pair();
    broker.filter(|from, _, frame| if from == TWO && frame.len() > 1000 { vec![] } else { vec![frame] });
    assert_eq!(one.call(TWO, message(1000)).await, Err(CallError::Indeterminate(Reason::Disconnected)));
    assert!(one.call(TWO, message(1)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_stalled_receiver_leaves_a_bounded_amount_in_the_channel() {
    let broker = Broker::default();
    let (one, _two, _) = broker.pair();
    one.call(TWO, message(0)).await.unwrap();
    let (inbox, mut unread) = mpsc::unbounded_channel();
    let _reading = locked(&broker.0).inboxes.insert(TWO, inbox);
    while one.try_send(TWO, message(1 << 20)).is_ok() {
        sleep(SECOND / 100).await;
    }
    let bytes: usize = std::iter::from_fn(|| unread.try_recv().ok()).map(|frame| frame.len()).sum();
    assert!((1_000_000..(1 << 20) + (65 << 10)).contains(&bytes), "{bytes}");
}

#[tokio::test(start_paused = true)]
async fn requests_are_refused_while_responses_pile_up() {
    let broker = Broker::default();
    let (one, two) =
        (Arc::new(broker.start(ONE, |_| {})), broker.start(TWO, |config| config.queue_bytes = 1 << 20));
    let _echo = serve(&two);
    one.call(TWO, message(0)).await.unwrap();
    // Zero node 1's acknowledgements, so that node 2's window stays closed.
    broker.filter(|from, _, frame| {
        vec![if from == ONE { [&frame[..66], &[0; 8], &frame[74..]].concat().into() } else { frame }]
    });
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..10 {
        let one = one.clone();
        calls.spawn(async move { one.call(TWO, message(512 << 10)).await });
        sleep(SECOND / 100).await;
    }
    broker.heal();
    let results = calls.join_all().await;
    let is_shed = |error: &CallError| matches!(error, CallError::Remote(status) if status.code() == StatusCode::Overloaded);
    assert!(results.iter().all(|result| result.as_ref().map_or_else(is_shed, |_| true)), "{results:?}");
    assert_eq!(results.iter().flatten().count(), 5, "two in the window and three queued");
}

#[tokio::test(start_paused = true)]
async fn nodes_with_different_limits_use_the_lower_one() {
    let broker = Broker::default();
    let one = broker.start(ONE, |config| (config.frame_bytes_max, config.loss_timeout) = (256, SECOND / 10));
    let two = broker.start(TWO, |config| config.body_max = 1 << 20);
    let _echo = serve(&two);
    broker.filter(|from, _, frame| if from == ONE && frame.len() > 256 { vec![] } else { vec![frame] });
    // First while connecting, then when connected.
    for _ in 0..2 {
        assert_eq!(
            one.call(TWO, message(2 << 20)).await,
            Err(CallError::TooLarge { len: 2 << 20, max: 1 << 20 })
        );
    }
    let mut events = one.events();
    events.next().await;
    assert_eq!(one.call(TWO, message(10_000)).await.unwrap().len(), 10_000);
    assert!(tokio::time::timeout(10 * SECOND, events.next()).await.is_err(), "the connection lasts");
}

#[tokio::test(start_paused = true)]
async fn a_dialled_node_answers_an_unlisted_peer_until_it_is_removed() {
    let broker = Broker::default();
    let [one, two] = [ONE, TWO].map(|node| broker.start(node, |config| config.peers.clear()));
    assert!(matches!(one.try_send(TWO, message(0)), Err(SendError::UnknownPeer(_))));
    assert_eq!(one.dial(&two.advertised_address().unwrap()).await.ok(), Some(TWO));
    let _echo = serve(&one);
    assert!(two.call(ONE, message(0)).await.is_ok());
    assert!(matches!(one.dial("two:7000").await, Err(AddressError::Invalid { .. })));
    assert!(matches!(
        one.dial("channel:1").await,
        Err(AddressError::Refused { refusal: Refusal::Itself, .. })
    ));

    let _full = broker.start(NodeId::new(3), |config| (config.peers, config.peers_max) = Default::default());
    let _foreign = broker.start(NodeId::new(4), |config| config.cluster = ClusterId::new(2));
    for address in ["channel:3", "channel:4", "channel:5"] {
        assert!(matches!(one.dial(address).await, Err(AddressError::Unreachable { .. })), "{address}");
    }

    one.remove_peer_address(TWO);
    sleep(4 * SECOND).await;
    assert!(matches!(one.try_send(TWO, message(0)), Err(SendError::UnknownPeer(_))));
    assert!(matches!(two.try_send(ONE, message(0)), Err(SendError::UnknownPeer(_))));
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_channel_closes_the_transport() {
    let broker = Broker::default();
    let (one, _two, _) = broker.pair();
    one.call(TWO, message(0)).await.unwrap();
    locked(&broker.0).inboxes.remove(&ONE);
    assert!(one.call(TWO, message(0)).await.is_err());
    assert!(matches!(one.try_send(TWO, message(0)), Err(SendError::Closed(_))));
}

#[tokio::test]
async fn an_invalid_setting_is_reported_with_its_value() {
    let mut config = Config::new(ClusterId::new(1), ONE);
    config.frame_bytes_max = 100;
    let (sender, receiver) = (Publisher(Broker::default(), ONE), Subscription(mpsc::unbounded_channel().1));
    let error = ChannelTransport::start(config, sender, receiver).unwrap_err();
    assert_eq!(error.to_string(), "invalid config: `frame_bytes_max` is 100; allowed: at least 256");
}

#[tokio::test(start_paused = true)]
async fn a_request_has_the_bytes_of_format_1() {
    let broker = Broker::default();
    let (one, _two, _) = broker.pair();
    let (tap, mut frames) = mpsc::unbounded_channel();
    broker.filter(move |_, _, frame| {
        tap.send(bus::without_greeting(frame.clone())).unwrap();
        vec![frame]
    });
    one.call(TWO, message(2).on_channel(9).within(SECOND)).await.unwrap();
    let request = std::iter::from_fn(|| frames.try_recv().ok()).find(|frame| frame[1] == 2).unwrap();
    let words = |words: &[u64]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>();
    let header = [vec![1, 2], words(&[1, 1, 1, 1, 2, 2, 1, 0, 0]), vec![0, 0, 0x40, 0]].concat();
    let fragment =
        [vec![1, 1, 1, 1], words(&[2]), vec![0, 0x80], words(&[9, 1_000_000]), vec![7, 7]].concat();
    assert_eq!(request, [header, fragment].concat());
}

proptest! {
    /// Real frames are damaged, so that they get past the first checks of the decoder.
    #[test]
    fn damaged_frames_cause_no_panic_and_no_lasting_harm(
        damage in prop::collection::vec(prop::option::of((0..120usize, any::<u8>(), any::<bool>())), 0..30),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let broker = Broker::default();
            let (one, _two, _) = broker.pair();
            let mut damage = damage.into_iter();
            broker.filter(move |_, _, frame| {
                let mut frame = frame.to_vec();
                match damage.next().flatten() {
                    Some((at, _, true)) => frame.truncate(at),
                    Some((at, byte, false)) if at < frame.len() => frame[at] = byte,
                    _ => {}
                }
                vec![frame.into()]
            });
            for len in [0, 70_000, 5, 70_000, 0] {
                let _ = one.call(TWO, message(len).within(SECOND)).await;
            }
            broker.heal();
            sleep(10 * SECOND).await;
            assert_eq!(one.call(TWO, message(70_000)).await.map(|body| body.len()), Ok(70_000));
        });
    }
}

#[test]
fn check_config_reports_the_field_value_and_range() {
    use quorate_core::{Checkable, ClusterId, InvalidConfig};

    let mut config = Config::new(ClusterId::new(1), NodeId::new(1));
    assert_eq!(config.check(), Ok(()));
    config.frame_bytes_max = 255;
    assert_eq!(config.check(), Err(InvalidConfig::new("frame_bytes_max", 255, "at least 256")));
}

#[tokio::test(start_paused = true)]
async fn a_suspended_peer_gets_no_frames_until_there_is_a_message() {
    let broker = Broker::default();
    let start = |node| broker.start(node, |config| config.peers.clear());
    let (one, two) = (start(ONE), start(TWO));
    one.dial("channel:2").await.unwrap();
    drop(two);
    assert!(one.suspend_peer(TWO));
    sleep(60 * SECOND).await;
    let frames = Arc::new(Mutex::new(0));
    let counted = frames.clone();
    broker.filter(move |_, _, frame| (*locked(&counted) += 1, vec![frame]).1);
    sleep(60 * SECOND).await;
    assert_eq!(*locked(&frames), 0);
    let two = start(TWO);
    let _echo = serve(&two);
    assert!(one.call(TWO, message(0)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_peer_has_an_address_until_that_is_removed() {
    let broker = Broker::default();
    let one = broker.start(ONE, |config| config.peers.clear());
    let two = broker.start(TWO, |_| {});
    two.call(ONE, message(0)).await.unwrap_err();
    assert!(two.has_peer_address(ONE), "it is listed");
    assert!(!one.has_peer_address(TWO), "it has only connected");
    one.set_peer_address(TWO, "channel:2").unwrap();
    assert!(one.has_peer_address(TWO));
    drop(two);
    one.suspend_peer(TWO);
    sleep(10 * SECOND).await;
    assert!(one.has_peer_address(TWO), "a suspended peer keeps it");
    one.remove_peer_address(TWO);
    assert!(!one.has_peer_address(TWO));
}

#[tokio::test(start_paused = true)]
async fn a_dial_of_an_unused_id_says_what_to_do_about_generated_ids() {
    let one = Broker::default().start(ONE, |_| {});
    let error = one.dial("channel:3").await.unwrap_err().to_string();
    assert!(error.contains("no node with the ID 3") && error.contains("start_at"), "{error}");
}

#[cfg(feature = "self-describing")]
#[tokio::test(start_paused = true)]
async fn a_node_on_a_channel_makes_an_rpc_to_itself() {
    const DOUBLE: quorate_transport::Rpc<u32, u32> = quorate_transport::Rpc::named(ProtocolId::USER);
    let node = Broker::default().start(NodeId::new(1), |_| {});
    let _registration = DOUBLE.serve(&node, async |_, number| Ok(2 * number));
    assert_eq!(DOUBLE.call(&node, NodeId::new(1), &21).await, Ok(42));
}
