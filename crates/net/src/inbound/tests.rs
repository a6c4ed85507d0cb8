use std::task::Waker;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{BootId, ClusterId, NodeId};
use quorate_transport::backend::Registry;
use quorate_transport::{Handler, Incoming, ProtocolId};

use super::*;
use crate::bulk::{BulkHandler, BulkOffer, BulkRegistry};
use crate::services::CallLimits;

struct Stuck;

#[async_trait]
impl Handler for Stuck {
    async fn on_call(&self, _: NodeIdentity, _: Incoming) -> Result<Body, Status> {
        std::future::pending().await
    }
}

#[async_trait]
impl BulkHandler for Stuck {
    async fn on_bulk(&self, _: BulkOffer) -> Result<Bytes, Status> {
        std::future::pending().await
    }
}

fn bytes_of(kind: Kind, lane: u8, body: &'static [u8]) -> Vec<u8> {
    let mut header = Header::new(kind);
    header.lane = lane;
    header.len = body.len() as u32;
    header.body_crc = crc32c::crc32c(body);
    [&header.encode(), body].concat()
}

fn inbound(class: Class, config: &EndpointConfig) -> Inbound {
    let identity = NodeIdentity::new(ClusterId::new(1), NodeId::new(1), BootId::new(1));
    let services = Services {
        registry: Registry::new(10),
        limits: CallLimits::new(config),
        bulk: BulkRegistry::default(),
        warnings: Arc::default(),
    };
    services.registry.register(ProtocolId::USER, Arc::new(Stuck)).expect("it is the only handler").forever();
    services.bulk.register(ProtocolId::USER, Arc::new(Stuck)).expect("it is the only handler").forever();
    let theirs = Hello::new(identity, NodeId::new(2), class, 1 << 20);
    let (stream, _peer) = tokio::io::duplex(64);
    Inbound::new(Stream::new(stream), FrameReader::new(0), &theirs, Access::Member, services, config)
}

#[tokio::test(start_paused = true)]
async fn handlers_of_streams_that_do_not_stop_are_not_piled_up() {
    let config = EndpointConfig { orphans_max: 3, ..EndpointConfig::default() };
    let mut inbound = inbound(Class::Bulk, &config);
    // No other task runs meanwhile, so none of the cancelled handlers stops.
    for stream in 0..20 {
        for kind in [Kind::Open, Kind::Reset] {
            let mut header = Header::of_request(kind, stream);
            header.protocol = ProtocolId::USER.get();
            header.body_crc = crc32c::crc32c(&Bytes::new());
            inbound.reader.room().extend_from_slice(&header.encode());
        }
        inbound.hear(&mut Context::from_waker(Waker::noop()), Instant::now()).expect("the frames are valid");
    }
    assert_eq!(Arc::strong_count(&inbound.running) - 1, 3);
    assert!(inbound.streams.is_empty());
    tokio::task::yield_now().await;
    assert_eq!(Arc::strong_count(&inbound.running) - 1, 0, "now they have stopped");
}

#[tokio::test(start_paused = true)]
async fn cancelled_requests_leak_no_deadlines() {
    let mut inbound = inbound(Class::Main, &EndpointConfig::default());
    // An expiring deadline advances the horizon by 100 ms.
    inbound.deadlines.add(Instant::now(), 0, 0, |_, _| false);
    inbound.expire(Instant::now());
    for round in 0..5000 {
        for kind in [Kind::Request, Kind::Cancel] {
            let mut header = Header::of_request(kind, round);
            header.lane = 1;
            header.protocol = ProtocolId::USER.get();
            header.deadline_ms = 50;
            header.body_crc = crc32c::crc32c(&Bytes::new());
            inbound.reader.room().extend_from_slice(&header.encode());
        }
        tokio::time::advance(std::time::Duration::from_micros(1)).await;
        inbound.hear(&mut Context::from_waker(Waker::noop()), Instant::now()).expect("the frames are valid");
        assert!(
            (1..=200).contains(&inbound.deadlines.len()),
            "{} deadlines in round {round}",
            inbound.deadlines.len()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn deferred_requests_pin_no_read_buffers() {
    let mut inbound = inbound(Class::Main, &EndpointConfig::default());
    let mut cx = Context::from_waker(Waker::noop());
    inbound.answer(0, 1, Ok(vec![0; ANSWERS_MAX].into()));
    assert!(!inbound.has_room());
    inbound.reader.room().extend_from_slice(&bytes_of(Kind::OneWay, 1, b"one way"));
    inbound.reader.room().extend_from_slice(&bytes_of(Kind::Request, 0, b"urgent"));
    inbound.reader.room().extend_from_slice(&bytes_of(Kind::Request, 1, b"x"));
    let read = inbound.reader.room().as_ptr_range();
    inbound.hear(&mut cx, Instant::now()).expect("the frames are valid");
    let Postponed { call, .. } = inbound.postponed.pop().expect("there is no room for an answer");
    assert_eq!(call.body, "x");
    assert!(!read.contains(&call.body.as_ptr()), "it is a slice of the read");
    assert!(inbound.postponed.is_empty(), "nothing else waits");
}

#[tokio::test(start_paused = true)]
async fn a_deferred_request_that_was_abandoned_is_not_started() {
    let mut inbound = inbound(Class::Main, &EndpointConfig::default());
    let mut cx = Context::from_waker(Waker::noop());
    inbound.answer(0, 1, Ok(vec![0; ANSWERS_MAX].into()));
    for (kind, request, deadline_ms) in
        [(Kind::Request, 1, 0), (Kind::Request, 2, 10), (Kind::Request, 3, 20), (Kind::Cancel, 1, 0)]
    {
        let mut header = Header::of_request(kind, request);
        header.lane = 1;
        header.protocol = ProtocolId::USER.get();
        header.deadline_ms = deadline_ms;
        inbound.reader.room().extend_from_slice(&header.encode());
    }
    inbound.hear(&mut cx, Instant::now()).expect("the frames are valid");
    assert!(inbound.calls.is_empty());
    inbound.outbox.abandon(0);
    tokio::time::advance(std::time::Duration::from_millis(10)).await;
    inbound.hear(&mut cx, Instant::now()).expect("nothing has come since");
    assert!(inbound.postponed.is_empty() && inbound.postponed_bytes == 0);
    assert_eq!(inbound.calls.keys().collect::<Vec<_>>(), [&3], "one was given up, and one has expired");
    assert_eq!(inbound.calls[&3].expires, Some(Instant::now() + std::time::Duration::from_millis(10)));
}

#[tokio::test(start_paused = true)]
async fn an_unsolicited_pong_is_a_violation() {
    let mut inbound = inbound(Class::Bulk, &EndpointConfig::default());
    let mut cx = Context::from_waker(Waker::noop());
    inbound.outbox.ping();
    for verdict in [Ok(()), Err(Violation::Unexpected(Kind::Pong))] {
        inbound.reader.room().extend_from_slice(&bytes_of(Kind::Pong, 0, b""));
        assert_eq!(inbound.hear(&mut cx, Instant::now()), verdict);
    }
}

/// Answers once its sender is used or dropped.
#[derive(Default)]
struct WithoutTask(std::sync::Mutex<Vec<tokio::sync::oneshot::Sender<()>>>);

#[async_trait]
impl Handler for WithoutTask {
    async fn on_call(&self, _: NodeIdentity, _: Incoming) -> Result<Body, Status> {
        let (sender, released) = tokio::sync::oneshot::channel();
        self.0.lock().unwrap().push(sender);
        let _ = released.await;
        Ok(Body::new())
    }

    fn needs_task(&self) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn the_connection_polls_calls_without_a_task_and_drops_them_when_they_end() {
    let mut inbound = inbound(Class::Main, &EndpointConfig::default());
    let handler = Arc::new(WithoutTask::default());
    let protocol = ProtocolId::new(0x7001);
    let _registration = inbound.services.registry.register(protocol, handler.clone()).unwrap();
    let mut cx = Context::from_waker(Waker::noop());
    for (kind, request) in [(Kind::Request, 1), (Kind::Request, 2), (Kind::Request, 3), (Kind::Cancel, 2)] {
        let mut header = Header::of_request(kind, request);
        header.lane = 1;
        header.protocol = protocol.get();
        header.deadline_ms = 50;
        header.body_crc = crc32c::crc32c(&Bytes::new());
        inbound.reader.room().extend_from_slice(&header.encode());
    }
    inbound.hear(&mut cx, Instant::now()).unwrap();
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
    let [first, cancelled, late] = std::mem::take(&mut *handler.0.lock().unwrap()).try_into().unwrap();
    assert!(cancelled.is_closed() && !late.is_closed());
    assert!(!inbound.poll_calls(&cx));

    first.send(()).unwrap();
    assert!(inbound.poll_calls(&cx));
    assert_eq!(Vec::from_iter(inbound.calls.keys().copied()), [3]);
    assert!(inbound.outbox.pending() > 0);

    tokio::time::advance(std::time::Duration::from_millis(50)).await;
    inbound.expire(Instant::now());
    assert!(late.is_closed());
    assert_eq!(Arc::strong_count(&inbound.running), 1);
}
