//! The bytes of each kind of frame. A change needs a new format version.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_transport::{
    Body, CallError, Handler, Incoming, Lane, Message, NodeIdentity, ProtocolId, Status, StatusCode,
    Transport,
};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::bus::{Bus, is_greeting, without_greeting};
use super::{Broker, ONE, SECOND, TWO, message, serve};
use crate::support::broken::locked;

/// Rejects the calls on channel 0, and never answers the others.
struct Unhelpful;

#[async_trait]
impl Handler for Unhelpful {
    fn on_message(&self, _: NodeIdentity, _: Incoming) {}

    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        if call.channel != 0 {
            std::future::pending::<()>().await;
        }
        Err(Status::new(StatusCode::Rejected, "t"))
    }
}

/// The results of the calls show that the frames are also read.
#[tokio::test(start_paused = true)]
async fn each_kind_of_frame_is_frozen() {
    let broker = Broker::default();
    let (tap, mut frames) = mpsc::unbounded_channel();
    broker.filter(move |from, _, frame| {
        // The next test has the greetings. That of node 2 stands for a pong here.
        if from != ONE || !is_greeting(&frame) {
            tap.send(without_greeting(frame.clone())).unwrap();
        }
        vec![frame]
    });
    let one = broker.start(ONE, |config| config.frame_bytes_max = 260);
    let two = broker.start(TWO, |_| {});
    let echo = serve(&two);
    let unhelpful = ProtocolId::new(0x8001);
    two.register(unhelpful, Arc::new(Unhelpful)).unwrap().forever();
    let moment = Duration::from_millis(1);

    let response = one.call(TWO, message(2).on_channel(9).within(SECOND)).await;
    assert_eq!(response.unwrap(), [7, 7][..]);
    let rejected = one.call(TWO, Message::new(unhelpful, "").on_lane(Lane::Control)).await;
    assert_eq!(rejected, Err(CallError::Remote(Status::new(StatusCode::Rejected, "t"))));
    let cancelled = timeout(moment, one.call(TWO, Message::new(unhelpful, "").on_channel(1))).await;
    assert!(cancelled.is_err());
    sleep(moment).await;
    // One byte more than a frame has room for.
    one.try_send(TWO, message(149).on_channel(8).on_lane(Lane::Bulk)).unwrap();
    sleep(moment).await;
    assert_eq!(*locked(&echo.0), [9, 8]);

    let mut actual = Vec::new();
    while let Ok(frame) = frames.try_recv() {
        actual.push(hex(&frame));
    }
    let expected = FRAMES.map(|frame| frame.replace(' ', ""));
    assert!(actual == expected, "the frames are now:\n{}\n", actual.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn envelopes_greetings_and_batches_are_frozen() {
    let bus = Bus::default();
    let (tap, mut frames) = mpsc::unbounded_channel();
    bus.filter(move |frame| {
        let mut bytes = frame.to_vec();
        if bytes[1] != 0 {
            // The nonce is random.
            bytes[4..12].fill(0xee);
        }
        tap.send(hex(&bytes)).unwrap();
        Some(frame)
    });
    let one = bus.start_at("a", ONE, |_| {});
    let two = bus.start_at("b", TWO, |_| {});
    let echo = serve(&two);
    one.dial("b").await.unwrap();
    sleep(SECOND / 10).await;
    one.try_send(TWO, message(1).on_channel(8)).unwrap();
    one.try_send(TWO, message(2).on_channel(9).on_lane(Lane::Control)).unwrap();
    sleep(SECOND / 10).await;
    assert_eq!(*locked(&echo.0), [9, 8]);

    let actual: Vec<_> = std::iter::from_fn(|| frames.try_recv().ok()).collect();
    let expected = ENVELOPES.map(|frame| frame.replace(' ', ""));
    assert!(actual == expected, "the frames are now:\n{}\n", actual.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn a_whole_probe_is_confirmed() {
    for (arrived_bytes, confirmations) in [(300, 1), (299, 0)] {
        let bus = Bus::default();
        let one = bus.start(ONE, |_| {});
        let _two = bus.start(TWO, |_| {});
        one.dial("channel:2").await.unwrap();
        sleep(SECOND / 10).await;
        let (tap, mut frames) = mpsc::unbounded_channel();
        let mut has_probed = false;
        bus.filter(move |frame| {
            tap.send(frame.clone()).unwrap();
            if std::mem::replace(&mut has_probed, true) {
                return Some(frame);
            }
            // The next heartbeat becomes a probe of 300 bytes.
            let mut probe = [&[2, 3], &frame[2..78], &[0x2c, 1, 0, 0]].concat();
            probe.resize(arrived_bytes, 0xee);
            Some(probe.into())
        });
        sleep(SECOND).await;

        let sent = std::iter::from_fn(|| frames.try_recv().ok());
        let lengths: Vec<usize> =
            sent.filter(|frame| frame[..2] == [2, 4]).map(|frame| frame.len()).collect();
        assert_eq!(lengths, vec![78; confirmations]);
    }
}

fn hex(frame: &[u8]) -> String {
    frame.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// Each begins with the envelope's version, its kind and the return address.
const ENVELOPES: [&str; 7] = [
    // Node 1 at `a` asks who is at `b`.
    "81 01 0161 eeeeeeeeeeeeeeee",
    // It is node 2 of cluster 1.
    "81 02 0162 eeeeeeeeeeeeeeee 0100000000000000 0200000000000000",
    // The handshake.
    "81 00 0161 01 00 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0000000000000000 0000000000000000 0000000000000000 0000000000000000 00004000",
    "81 00 0162 01 00 0100000000000000 0200000000000000 0200000000000000 0100000000000000 \
     0100000000000000 0100000000000000 0100000000000000 0000000000000000 0000000000000000 00004000",
    // Each node's greeting says that it reads version 2.
    "81 00 0161 01 02 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0200000000000000 0100000000000000 0000000000000000 0000000000000000 00004000 \
     00 01 01 00 0000000000000000 ff00 0000000000000000 ffffffffffffffff 02",
    "81 00 0162 01 02 0100000000000000 0200000000000000 0200000000000000 0100000000000000 \
     0100000000000000 0100000000000000 0100000000000000 0000000000000000 6d00000000000000 00004000 \
     00 01 01 00 0000000000000000 ff00 0000000000000000 ffffffffffffffff 02",
    // Two messages in a frame of version 2, each after its length.
    "81 00 0161 02 01 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0200000000000000 0100000000000000 6d00000000000000 6d00000000000000 00004000 \
     20000000 00 01 01 00 0000000000000000 0080 0900000000000000 ffffffffffffffff 0707 \
     1f000000 01 01 01 00 0000000000000000 0080 0800000000000000 ffffffffffffffff 07",
];

/// The first line has the version, the kind, the cluster and the sender. The second has the receiver, the
/// offset, the acknowledgement and the size limit. The others have the fragment.
const FRAMES: [&str; 13] = [
    // Node 1 pings node 2, whose boot it does not know.
    "01 00 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0000000000000000 0000000000000000 0000000000000000 0000000000000000 00004000",
    // Node 2 does the same.
    "01 00 0100000000000000 0200000000000000 0200000000000000 0100000000000000 \
     0100000000000000 0000000000000000 0000000000000000 0000000000000000 0000000000000000 00004000",
    // Each pings again, and names the other's boot and epoch.
    "01 00 0100000000000000 0200000000000000 0200000000000000 0100000000000000 \
     0100000000000000 0100000000000000 0100000000000000 0000000000000000 0000000000000000 00004000",
    "01 00 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0200000000000000 0100000000000000 0000000000000000 0000000000000000 00004000",
    // A request with a deadline.
    "01 02 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0200000000000000 0100000000000000 0000000000000000 0000000000000000 00004000 \
     01 01 01 01 0200000000000000 0080 0900000000000000 40420f0000000000 \
     0707",
    // A pong.
    "01 01 0100000000000000 0200000000000000 0200000000000000 0100000000000000 \
     0100000000000000 0100000000000000 0100000000000000 0000000000000000 0000000000000000 00004000",
    // The response.
    "01 02 0100000000000000 0200000000000000 0200000000000000 0100000000000000 \
     0100000000000000 0100000000000000 0100000000000000 0000000000000000 6e00000000000000 00004000 \
     01 01 01 02 0200000000000000 0000 0000000000000000 ffffffffffffffff \
     0707",
    // A request in the control lane.
    "01 02 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0200000000000000 0100000000000000 6e00000000000000 6e00000000000000 00004000 \
     00 01 01 01 0300000000000000 0180 0000000000000000 ffffffffffffffff",
    // A status that rejects it.
    "01 02 0100000000000000 0200000000000000 0200000000000000 0100000000000000 \
     0100000000000000 0100000000000000 0100000000000000 6e00000000000000 da00000000000000 00004000 \
     00 01 01 03 0300000000000000 0000 0000000000000000 ffffffffffffffff \
     0274",
    // A request that gets no answer.
    "01 02 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0200000000000000 0100000000000000 da00000000000000 dc00000000000000 00004000 \
     01 01 01 01 0400000000000000 0180 0100000000000000 ffffffffffffffff",
    // Its cancellation.
    "01 02 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0200000000000000 0100000000000000 4601000000000000 dc00000000000000 00004000 \
     01 01 01 04 0400000000000000 0000 0000000000000000 ffffffffffffffff",
    // The first fragment of a message in the bulk lane.
    "01 02 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0200000000000000 0100000000000000 b201000000000000 dc00000000000000 00004000 \
     02 01 00 00 0000000000000000 0080 0800000000000000 ffffffffffffffff \
     0707070707070707070707070707070707070707070707070707070707070707070707070707070707070707070707070707 \
     0707070707070707070707070707070707070707070707070707070707070707070707070707070707070707070707070707 \
     070707070707070707070707070707070707070707070707070707070707070707070707070707070707070707070707",
    // The last fragment.
    "01 02 0100000000000000 0100000000000000 0100000000000000 0100000000000000 \
     0200000000000000 0200000000000000 0100000000000000 b202000000000000 dc00000000000000 00004000 \
     02 00 01 \
     07",
];
