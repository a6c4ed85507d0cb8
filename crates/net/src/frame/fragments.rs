use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use proptest::prelude::*;
use quorate_transport::Body;

use super::tests::Sink;
use super::{Abandoned, Assembler, Frame, FrameReader, Header, Kind, Outbox, Room, Violation};

fn header(kind: Kind, lane: u8, request: u32) -> Header {
    let mut header = Header::of_request(kind, request);
    header.lane = lane;
    header
}

/// Everything that an outbox writes.
fn written(outbox: &mut Outbox) -> Vec<u8> {
    let mut sink = Sink { taken: Vec::new(), piece: usize::MAX };
    let mut cx = Context::from_waker(Waker::noop());
    assert!(matches!(outbox.poll_write(&mut cx, &mut sink), Poll::Ready(Ok(()))));
    assert!(outbox.is_done());
    sink.taken
}

fn frames(bytes: &[u8]) -> Vec<Frame> {
    let mut reader = FrameReader::new(Header::BODY_MAX);
    reader.room().extend_from_slice(bytes);
    let mut frames = Vec::new();
    while let Some(frame) = reader.next().expect("the frames are valid") {
        frames.push(frame);
    }
    frames
}

fn frame(kind: Kind, lane: u8, request: u32, body: &'static [u8]) -> Frame {
    Frame { header: header(kind, lane, request), body: Bytes::from_static(body) }
}

#[test]
fn an_urgent_message_waits_for_at_most_one_fragment() {
    let budget = 32 << 10;
    let mut outbox = Outbox::new(budget);
    for request in 0..2 {
        outbox.push(header(Kind::Request, 1, request), &Body::from(vec![7; 4 << 20]));
    }
    // Part of the first message is already written when the urgent one is queued.
    let mut sink = Sink { taken: Vec::new(), piece: 100_000 };
    let mut cx = Context::from_waker(Waker::noop());
    sink.piece = 10_000;
    let mut stuck = Stuck { sink, left: 10 };
    assert!(outbox.poll_write(&mut cx, &mut stuck).is_pending());
    assert_eq!(outbox.room(), Room::Control);
    let before = stuck.sink.taken.len();
    outbox.push(header(Kind::Request, 0, 9), &Body::from("urgent"));
    let mut all = stuck.sink.taken;
    all.extend(written(&mut outbox));
    let mut at = 0;
    let urgent = frames(&all).into_iter().find_map(|frame| {
        let start = at;
        at += Header::LEN + frame.body.len();
        (frame.body == "urgent").then_some(start)
    });
    let waited = urgent.expect("it is sent") - before;
    assert!(waited <= budget, "{waited} bytes went before it");
}

/// Accepts a fixed number of writes, and then blocks.
struct Stuck {
    sink: Sink,
    left: usize,
}

impl tokio::io::AsyncWrite for Stuck {
    fn poll_write(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        if self.left == 0 {
            return Poll::Pending;
        }
        self.left -= 1;
        std::pin::Pin::new(&mut self.sink).poll_write(cx, bytes)
    }

    fn poll_flush(self: std::pin::Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: std::pin::Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[test]
fn the_write_budget_grows_on_full_writes_and_shrinks_on_partial_ones() {
    let least = 32 << 10;
    let long = || Body::from(vec![7; 1 << 20]);
    let mut outbox = Outbox::new(least);
    for _ in 0..3 {
        outbox.push(header(Kind::OneWay, 1, 0), &long());
        written(&mut outbox);
    }
    let most = outbox.budget();
    assert_eq!(most, 8 * least);
    // Short writes leave the budget unchanged.
    outbox.push(header(Kind::OneWay, 1, 0), &Body::from("short"));
    written(&mut outbox);
    assert_eq!(outbox.budget(), most);

    outbox.push(header(Kind::OneWay, 1, 0), &long());
    let mut cx = Context::from_waker(Waker::noop());
    let mut stuck = Stuck { sink: Sink { taken: Vec::new(), piece: 1000 }, left: 1 };
    assert!(outbox.poll_write(&mut cx, &mut stuck).is_pending());
    assert_eq!(outbox.budget(), least);
    // Bytes already passed to the writer cannot be overtaken. After them, the budget stays at its minimum
    // while the stream is slow.
    let mut handed = outbox.handed();
    assert!(handed <= most);
    while handed > least {
        stuck.left = 1;
        assert!(outbox.poll_write(&mut cx, &mut stuck).is_pending());
        handed = outbox.handed();
    }
    for _ in 0..100 {
        stuck.left = 1;
        assert!(outbox.poll_write(&mut cx, &mut stuck).is_pending());
        assert!(outbox.handed() <= least, "{} bytes go before what is urgent", outbox.handed());
    }
    outbox.push(header(Kind::OneWay, 0, 9), &Body::from("urgent"));
    let before = stuck.sink.taken.len();
    stuck.sink.taken.extend(written(&mut outbox));
    let urgent = stuck.sink.taken.windows(6).position(|bytes| bytes == b"urgent").expect("it is sent");
    assert!(urgent - before <= least + Header::LEN, "{} bytes went before it", urgent - before);
}

#[test]
fn short_queued_bodies_pin_no_read_buffers() {
    let mut outbox = Outbox::new(8 << 10);
    outbox.push(header(Kind::Reply, 1, 1), &Body::from(vec![1; 1 << 20]));
    let read = Bytes::from(vec![2; 64 << 10]);
    outbox.push(header(Kind::Reply, 1, 2), &Body::from(read.slice(..1)));
    assert!(read.is_unique());
    assert_eq!(frames(&written(&mut outbox)).pop().expect("it is sent").body, [2][..]);
}

#[test]
fn stream_chunks_have_no_lane_on_the_wire() {
    let mut outbox = Outbox::new(8 << 10);
    for kind in [Kind::Open, Kind::Data, Kind::Data, Kind::Finish, Kind::Reset] {
        outbox.push(header(kind, 2, 7), &Body::from(vec![1; 5000]));
    }
    outbox.push(header(Kind::OneWay, 2, 0), &Body::from("x"));
    let lanes: Vec<_> = frames(&written(&mut outbox)).iter().map(|frame| frame.header.lane).collect();
    assert_eq!(lanes, [0, 0, 0, 0, 0, 2]);
}

#[test]
fn a_cancelled_request_is_not_sent_in_full() {
    let mut outbox = Outbox::new(32 << 10);
    outbox.push(header(Kind::Request, 1, 1), &Body::from(vec![1; 1 << 20]));
    outbox.push(header(Kind::Request, 1, 2), &Body::from(vec![2; 1 << 20]));
    let mut cx = Context::from_waker(Waker::noop());
    let mut stuck = Stuck { sink: Sink { taken: Vec::new(), piece: 1000 }, left: 1 };
    assert!(outbox.poll_write(&mut cx, &mut stuck).is_pending());
    assert_eq!(outbox.abandon(2), Abandoned::Untouched);
    assert_eq!(outbox.abandon(1), Abandoned::Cut);
    assert_eq!(outbox.abandon(1), Abandoned::Gone);
    assert!(outbox.pending() <= 32 << 10);
    let mut bytes = stuck.sink.taken;
    bytes.extend(written(&mut outbox));
    let mut assembler = Assembler::new(4 << 20);
    for frame in frames(&bytes) {
        assert!(assembler.take(frame).expect("it is valid").is_none(), "neither is whole");
    }
    assert!(assembler.forget(1));
    assert!(!assembler.forget(1));
    assert_eq!(assembler.held(), 0);
}

#[test]
fn cancelling_does_not_scan_the_queue() {
    let mut outbox = Outbox::new(8 << 10);
    outbox.push(header(Kind::Reply, 1, 0), &Body::from(vec![1; 1 << 20]));
    let count = 100_000;
    for request in 1..=count {
        outbox.push(header(Kind::Reply, 1, request), &Body::new());
    }
    // With a linear search for each, this would take minutes.
    for request in 1..=count {
        assert_eq!(outbox.abandon(count + request), Abandoned::Gone);
    }
    for request in (1..=count).rev() {
        assert_eq!(outbox.abandon(request), Abandoned::Untouched);
    }
    assert!(frames(&written(&mut outbox)).iter().all(|frame| frame.header.request == 0));
}

#[test]
fn fragments_that_fit_no_message_are_violations() {
    let more = Header::MORE;
    let cases: [(&str, Vec<Frame>); 5] = [
        ("the rest of nothing", vec![frame(Kind::Fragment, 1, 0, b"x")]),
        (
            "a message in a message",
            vec![frame(Kind::OneWay, 1 | more, 0, b"x"), frame(Kind::OneWay, 1, 0, b"x")],
        ),
        ("an empty beginning", vec![frame(Kind::OneWay, 1 | more, 0, b"")]),
        (
            "an empty middle",
            vec![frame(Kind::OneWay, 1 | more, 0, b"x"), frame(Kind::Fragment, 1 | more, 0, b"")],
        ),
        (
            "the rest on another lane",
            vec![frame(Kind::OneWay, 1 | more, 0, b"x"), frame(Kind::Fragment, 0, 0, b"x")],
        ),
    ];
    for (what, frames) in cases {
        let mut assembler = Assembler::new(100);
        let verdict = frames.into_iter().try_for_each(|frame| assembler.take(frame).map(|_| ()));
        assert!(matches!(verdict, Err(Violation::Fragment(_))), "{what}: {verdict:?}");
    }
    let mut assembler = Assembler::new(100);
    assert_eq!(assembler.take(frame(Kind::OneWay, 7, 0, b"x")).map(|_| ()), Err(Violation::Lane(7)));
}

#[test]
fn a_message_is_held_up_to_its_limit() {
    let mut assembler = Assembler::new(100_000);
    let piece = Bytes::from(vec![1; 40_000]);
    let mut begin = Frame { header: header(Kind::OneWay, 1 | Header::MORE, 0), body: piece.clone() };
    for _ in 0..2 {
        assert!(assembler.take(begin).expect("it is valid").is_none());
        begin = Frame { header: header(Kind::Fragment, 1 | Header::MORE, 0), body: piece.clone() };
    }
    assert!(assembler.held() <= 200_000);
    assert!(matches!(assembler.take(begin), Err(Violation::TooLong { len: 120_000, max: 100_000 })));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn messages_are_reassembled_in_order_within_each_lane(
        messages in proptest::collection::vec((0..3u8, 0..200_000usize), 0..12),
        budget in (8usize << 10)..(128 << 10),
    ) {
        let mut outbox = Outbox::new(budget);
        for (number, (lane, len)) in messages.iter().enumerate() {
            let body = Body::with_slices(vec![number as u8; len / 3], [vec![9; len - len / 3].into()]);
            outbox.push(header(Kind::OneWay, *lane, number as u32), &body);
        }
        let bytes = written(&mut outbox);
        prop_assert_eq!(outbox.pending(), 0);
        let mut assembler = Assembler::new(1 << 20);
        let mut last = [None; 3];
        let mut count = 0;
        for frame in frames(&bytes) {
            prop_assert!(frame.body.len() <= Header::BODY_MAX);
            let Some(Frame { header, body }) = assembler.take(frame).expect("it is valid") else { continue };
            let (lane, len) = messages[header.request as usize];
            prop_assert_eq!((header.lane, body.len()), (lane, len));
            prop_assert!(body[..len / 3].iter().all(|byte| *byte == header.request as u8));
            prop_assert!(last[usize::from(lane)] < Some(header.request), "in order");
            last[usize::from(lane)] = Some(header.request);
            count += 1;
        }
        prop_assert_eq!(count, messages.len());
    }

    #[test]
    fn arbitrary_fragments_are_bounded(
        frames in proptest::collection::vec((0..4u8, any::<bool>(), 0..5usize, 0..300usize), 0..60),
    ) {
        let mut assembler = Assembler::new(1000);
        for (lane, more, kind, len) in frames {
            let kind = [Kind::OneWay, Kind::Request, Kind::Reply, Kind::Failure, Kind::Fragment][kind];
            let lane = lane | if more { Header::MORE } else { 0 };
            let body = Bytes::from(vec![0; len]);
            let _ = assembler.take(Frame { header: header(kind, lane, 1), body });
            prop_assert!(assembler.held() <= 3 * 2 * 1000);
        }
    }
}
