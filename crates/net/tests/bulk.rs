//! Bulk streams, over in-memory streams with the clock paused.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use crate::support::{Answers, PROTOCOL, Wires, config};
use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{NodeId, Outcome};
use quorate_net::bulk::{BulkError, BulkHandler, BulkOffer, BulkOpen};
use quorate_net::{Endpoint, EndpointConfig};
use quorate_transport::error::Reason;
use quorate_transport::{Lane, Message, ProtocolId, Status, StatusCode, Transport};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

const TWO: NodeId = NodeId::new(2);
const STREAMS: ProtocolId = ProtocolId::new(0x8002);

/// How many bytes the receiver of an exact stream expects.
const EXACT: u64 = 200_000;

/// Stores the received bytes, and behaves as the stream's header says.
struct Store {
    kept: std::sync::Mutex<Vec<u8>>,
    begun: mpsc::UnboundedSender<()>,
    ended: mpsc::UnboundedSender<()>,
    go: Notify,
    running: AtomicUsize,
}

struct Told {
    begun: mpsc::UnboundedReceiver<()>,
    ended: mpsc::UnboundedReceiver<()>,
}

struct TellOnDrop<'a>(&'a Store);

impl Drop for TellOnDrop<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, SeqCst);
        let _ = self.0.ended.send(());
    }
}

impl Store {
    fn register(endpoint: &Endpoint) -> (Arc<Self>, Told) {
        let ((begun, begun_seen), (ended, ended_seen)) =
            (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let (kept, go) = (std::sync::Mutex::default(), Notify::new());
        let store = Arc::new(Self { kept, begun, ended, go, running: AtomicUsize::new(0) });
        endpoint.register_bulk(STREAMS, store.clone()).expect("it is the only handler").forever();
        (store, Told { begun: begun_seen, ended: ended_seen })
    }

    fn kept(&self) -> Vec<u8> {
        self.kept.lock().expect("no panic").clone()
    }
}

#[async_trait]
impl BulkHandler for Store {
    async fn on_bulk(&self, offer: BulkOffer) -> Result<Bytes, Status> {
        self.running.fetch_add(1, SeqCst);
        let _ended = TellOnDrop(self);
        let _ = self.begun.send(());
        match &offer.head[..] {
            b"refuse" => return Err(Status::new(StatusCode::Rejected, "not today")),
            b"panic" => panic!("a bug in a handler"),
            b"drop" => return Ok(Bytes::new()),
            _ => {}
        }
        let (head, offset) = (offer.head.clone(), self.kept().len() as u64);
        let mut stream = offer.accept(if &head[..] == b"far" { u64::MAX - 2 } else { offset });
        match &head[..] {
            b"stand still" => std::future::pending::<()>().await,
            b"wait" => self.go.notified().await,
            b"exact" => {
                while stream.offset() < EXACT {
                    let bytes = stream.next().await?.unwrap_or_default();
                    self.kept.lock().expect("no panic").extend_from_slice(&bytes);
                }
                return Ok(Bytes::from("installed"));
            }
            b"stop early" => return stream.next().await.map(|_| Bytes::from("enough")).map_err(Status::from),
            _ => {}
        }
        while let Some(bytes) = stream.next().await? {
            self.kept.lock().expect("no panic").extend_from_slice(&bytes);
        }
        assert_eq!(stream.offset(), self.kept().len() as u64);
        Ok(Bytes::from("thanks"))
    }
}

fn pair_with(wires: &Wires, config: EndpointConfig) -> (Arc<Endpoint>, Arc<Endpoint>) {
    let (one, two) = (wires.start(1, 1, config.clone()), wires.start(2, 2, config));
    one.set_peer(TWO, "2");
    (one, two)
}

fn open(head: &'static str) -> BulkOpen {
    BulkOpen::new(STREAMS, head)
}

fn pattern(len: usize) -> Bytes {
    (0..len).map(|at| ((at * 31) >> 3) as u8).collect::<Vec<u8>>().into()
}

#[tokio::test(start_paused = true)]
async fn a_stream_arrives_whole_and_is_answered() {
    let (one, two) = pair_with(&Wires::default(), config());
    let (store, _told) = Store::register(&two);
    let bytes = pattern(5 << 20);
    let mut sink = one.open_bulk(TWO, open("")).await.expect("two takes it");
    assert_eq!(sink.offset(), 0);
    // Pieces of every kind: empty, tiny, longer than a frame, longer than the window.
    let (mut at, mut lengths) = (0, [0, 1, 3, 100, 70_000, 5000, 2 << 20].into_iter().cycle());
    while at < bytes.len() {
        let end = bytes.len().min(at + lengths.next().expect("it cycles"));
        sink.write(bytes.slice(at..end)).await.expect("two reads");
        at = end;
    }
    assert_eq!(sink.offset(), bytes.len() as u64);
    assert_eq!(sink.finish().await.expect("two is content"), "thanks");
    assert!(store.kept() == bytes, "the bytes are the same");
}

#[tokio::test(start_paused = true)]
async fn an_empty_stream_is_delivered() {
    let (one, two) = pair_with(&Wires::default(), config());
    let (store, _told) = Store::register(&two);
    let sink = one.open_bulk(TWO, open("")).await.expect("two takes it");
    assert_eq!(sink.finish().await.expect("two is content"), "thanks");
    assert!(store.kept().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_stream_offset_cannot_overflow() {
    let (one, two) = pair_with(&Wires::default(), config());
    let (_store, mut told) = Store::register(&two);
    let mut sink = one.open_bulk(TWO, open("far")).await.expect("two takes it");
    sink.write(Bytes::from("12")).await.expect("there is room for two");
    let refused = sink.write(Bytes::from("3")).await.expect_err("there is no such offset");
    assert!(matches!(refused, BulkError::Refused(_)), "{refused:?}");
    told.ended.recv().await;
    sink.write(Bytes::from("4")).await.expect_err("the stream is over");
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_stream_resumes_at_its_offset() {
    let wires = Wires::flapping(Duration::from_secs(5));
    let (one, two) = pair_with(&wires, config());
    let (store, mut told) = Store::register(&two);
    let bytes = pattern(3 << 20);
    let mut sink = one.open_bulk(TWO, open("")).await.expect("two takes it");
    sink.write(bytes.slice(..1 << 20)).await.expect("two reads");
    tokio::time::sleep(Duration::from_secs(10)).await;
    let lost = sink.write(bytes.slice(1 << 20..)).await.expect_err("the connection is gone");
    assert_eq!(lost, BulkError::Lost(Reason::Disconnected));
    assert_eq!(lost.outcome(), Outcome::Unknown);
    drop(sink);
    told.ended.recv().await;
    let kept = store.kept().len();
    assert!(kept > 0, "some of it has arrived");
    let mut sink = loop {
        match one.open_bulk(TWO, open("")).await {
            Ok(sink) => break sink,
            Err(error) => assert_eq!(error.outcome(), Outcome::NotDone),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    assert_eq!(sink.offset(), kept as u64, "the receiver says where to go on");
    sink.write(bytes.slice(kept..)).await.expect("two reads");
    sink.finish().await.expect("two is content");
    assert!(store.kept() == bytes, "the bytes are the same");
}

#[tokio::test(start_paused = true)]
async fn a_slow_receiver_holds_up_its_own_stream_only() {
    let (one, two) = pair_with(&Wires::default(), config());
    let (store, mut told) = Store::register(&two);
    let mut answers = Answers::register(&two);
    let mut slow = one.open_bulk(TWO, open("wait")).await.expect("two takes it");
    told.begun.recv().await;
    let mut written = 0;
    let piece = Bytes::from(vec![1; 64 << 10]);
    while timeout(Duration::from_secs(1), slow.write(piece.clone())).await.is_ok_and(|ok| ok.is_ok()) {
        written += piece.len();
    }
    let config = config();
    assert!(written <= config.bulk_window + config.bulk_buffer, "{written} bytes were taken");
    // Calls, messages and another stream still get through on the same connection.
    let call = one.call(TWO, Message::new(PROTOCOL, "bulk call").on_lane(Lane::Bulk));
    assert_eq!(call.await.expect("two answers"), "bulk call");
    one.try_send(TWO, Message::new(PROTOCOL, "message").on_lane(Lane::Bulk)).expect("there is room");
    assert_eq!(answers.begun().await, "bulk call");
    assert_eq!(answers.begun().await, "message");
    let mut quick = one.open_bulk(TWO, open("")).await.expect("two takes it");
    quick.write(pattern(3 << 20)).await.expect("two reads");
    quick.finish().await.expect("two is content");
    assert_eq!(store.kept().len(), 3 << 20);
    store.kept.lock().expect("no panic").clear();
    store.go.notify_one();
    slow.finish().await.expect("it reads at last");
    assert_eq!(store.kept().len(), written);
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_is_dropped_drops_the_handler() {
    let (one, two) = pair_with(&Wires::default(), config());
    let (store, mut told) = Store::register(&two);
    let sink = one.open_bulk(TWO, open("stand still")).await.expect("two takes it");
    told.begun.recv().await;
    drop(sink);
    told.ended.recv().await;
    assert_eq!(store.running.load(SeqCst), 0);
    // The same holds for a stream that is cancelled while it is opened or written.
    let mut sink = one.open_bulk(TWO, open("stand still")).await.expect("two takes it");
    let writing = async { while sink.write(pattern(1 << 20)).await.is_ok() {} };
    timeout(Duration::from_secs(1), writing).await.expect_err("nobody reads");
    drop(sink);
    told.ended.recv().await;
}

#[tokio::test(start_paused = true)]
async fn a_handlers_outcome_reaches_the_sender() {
    let (one, two) = pair_with(&Wires::default(), config());
    let (_store, _told) = Store::register(&two);
    let refused = |error: BulkError| match error {
        BulkError::Refused(status) => (status.code(), status.text().to_owned()),
        other => panic!("{other:?}"),
    };
    for (head, code, outcome) in [
        ("refuse", StatusCode::Rejected, Outcome::NotDone),
        ("panic", StatusCode::Failed, Outcome::Unknown),
        ("drop", StatusCode::Failed, Outcome::Unknown),
    ] {
        let error = one.open_bulk(TWO, open(head)).await.expect_err("it isn't taken");
        assert_eq!(error.outcome(), outcome, "{head}");
        assert_eq!(refused(error).0, code, "{head}");
    }
    let mut sink = one.open_bulk(TWO, open("stop early")).await.expect("two takes it");
    sink.write(pattern(200_000)).await.expect("there is room");
    assert!(refused(sink.finish().await.expect_err("two didn't read on")).1.contains("before the end"));
    let nobody = one.open_bulk(TWO, BulkOpen::new(PROTOCOL, "")).await.expect_err("nobody takes it");
    assert_eq!(refused(nobody).0, StatusCode::Unsupported);
    let long = BulkOpen::new(STREAMS, vec![0; BulkOpen::HEAD_MAX + 1]);
    assert!(matches!(one.open_bulk(TWO, long).await, Err(BulkError::TooLarge { .. })));
    let unknown = one.open_bulk(NodeId::new(9), open("")).await.expect_err("there is no such peer");
    assert_eq!(unknown, BulkError::NotSent(Reason::UnknownPeer));
}

#[tokio::test(start_paused = true)]
async fn a_receiver_that_knows_the_length_may_answer_before_the_sender_finishes() {
    let (one, two) = pair_with(&Wires::default(), config());
    let (store, mut told) = Store::register(&two);
    let mut sink = one.open_bulk(TWO, open("exact")).await.expect("two takes it");
    sink.write(pattern(EXACT as usize)).await.expect("there is room");
    told.ended.recv().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(sink.finish().await.expect("two has all of it"), "installed");
    // On reopening, the receiver already has all the data.
    let sink = one.open_bulk(TWO, open("exact")).await.expect("two takes it");
    assert_eq!(sink.offset(), EXACT);
    told.ended.recv().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(sink.finish().await.expect("two has all of it"), "installed");
    // Extra bytes make the stream fail.
    let mut sink = one.open_bulk(TWO, open("exact")).await.expect("two takes it");
    sink.write(pattern(1)).await.expect("there is room");
    let refused = sink.finish().await.expect_err("two doesn't want that");
    assert!(matches!(&refused, BulkError::Refused(status) if status.text().contains("before the end")));
    assert_eq!(store.kept().len() as u64, EXACT);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_stream_times_out() {
    let mut hasty = config();
    hasty.bulk_idle_max = Duration::from_secs(5);
    let (one, two) = pair_with(&Wires::default(), hasty);
    let (_store, mut told) = Store::register(&two);
    let mut sink = one.open_bulk(TWO, open("stand still")).await.expect("two takes it");
    let mut writing = Ok(());
    while writing.is_ok() {
        writing = timeout(Duration::from_secs(60), sink.write(pattern(1 << 20))).await.expect("it gives up");
    }
    assert_eq!(writing, Err(BulkError::Idle));
    drop(sink);
    told.ended.recv().await;
    // If the sender never writes, the receiver times out and reports it.
    let sink = one.open_bulk(TWO, open("")).await.expect("two takes it");
    timeout(Duration::from_secs(60), told.ended.recv()).await.expect("it gives up");
    assert!(matches!(sink.finish().await, Err(BulkError::Refused(_))));
}

#[tokio::test(start_paused = true)]
async fn streams_are_limited_at_both_ends() {
    let (mut few, mut fewer) = (config(), config());
    few.bulk_streams_max = 3;
    fewer.bulk_streams_max = 2;
    let wires = Wires::default();
    let (one, two) = (wires.start(1, 1, few), wires.start(2, 2, fewer));
    one.set_peer(TWO, "2");
    let (_store, mut told) = Store::register(&two);
    let first = one.open_bulk(TWO, open("stand still")).await.expect("two takes it");
    let _second = one.open_bulk(TWO, open("stand still")).await.expect("two takes it");
    let third = one.open_bulk(TWO, open("stand still")).await.expect_err("two has enough");
    assert!(matches!(third, BulkError::Refused(status) if status.code() == StatusCode::Overloaded));
    drop(first);
    told.ended.recv().await;
    let _third = one.open_bulk(TWO, open("stand still")).await.expect("there is room again");
    let waiting = [(); 2].map(|()| {
        tokio::spawn({
            let one = one.clone();
            async move { one.open_bulk(TWO, open("stand still")).await.map(|_| ()) }
        })
    });
    let mut full = 0;
    for opened in waiting {
        let error = opened.await.expect("no panic").expect_err("there is no room");
        full += usize::from(error == BulkError::NotSent(Reason::Full));
    }
    assert_eq!(full, 1, "the third is tried, the fourth is not");
}

#[tokio::test(start_paused = true)]
async fn a_stream_may_end_during_a_shutdown() {
    let (one, two) = pair_with(&Wires::default(), config());
    let (store, mut told) = Store::register(&two);
    let mut sink = one.open_bulk(TWO, open("wait")).await.expect("two takes it");
    told.begun.recv().await;
    sink.write(pattern(100)).await.expect("there is room");
    let ending = tokio::spawn(async move { two.shutdown().await });
    tokio::time::sleep(Duration::from_millis(100)).await;
    store.go.notify_one();
    assert_eq!(sink.finish().await.expect("two is content"), "thanks");
    ending.await.expect("no panic");
    let late = one.open_bulk(TWO, open("")).await.expect_err("two is gone");
    assert_eq!(late.outcome(), Outcome::NotDone);
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_bulk_messages_does_not_starve_a_stream() {
    for len in [100, 1 << 20] {
        let (one, two) = pair_with(&Wires::slow(4_000_000), config());
        let (store, _told) = Store::register(&two);
        let flood = async {
            loop {
                let message = Message::new(PROTOCOL, vec![0; len]).on_lane(Lane::Bulk);
                if one.try_send(TWO, message).is_err() {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
        };
        let transfer = async {
            // The stream's opening waits behind a full queue.
            tokio::time::sleep(Duration::from_secs(1)).await;
            let mut sink = one.open_bulk(TWO, open("")).await.expect("two takes it");
            sink.write(pattern(4 << 20)).await.expect("two reads");
            sink.finish().await.expect("two is content")
        };
        let answer = timeout(Duration::from_secs(15), async {
            tokio::select! {
                answer = transfer => answer,
                () = flood => unreachable!("it has no end"),
            }
        });
        assert_eq!(answer.await.expect("it has a share of the connection"), "thanks", "beside {len}");
        assert_eq!(store.kept().len(), 4 << 20);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_was_never_opened_is_reported_as_not_sent() {
    let mut config = config();
    (config.bulk_idle_max, config.handshake_timeout) = (Duration::from_secs(1), Duration::from_secs(60));
    let wires = Wires::default();
    let (one, _two) = (wires.start(1, 1, config.clone()), wires.start(2, 2, config));
    one.set_peer(TWO, "2");
    one.call(TWO, Message::new(PROTOCOL, ""))
        .await
        .expect_err("nobody answers, but the main connection stands");
    wires.hold_next();
    let ended = one.open_bulk(TWO, open("")).await.expect_err("no connection comes about");
    assert_eq!(ended, BulkError::NotSent(Reason::Disconnected));
    assert_eq!(ended.outcome(), Outcome::NotDone);
}
