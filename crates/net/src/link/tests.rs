use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_transport::{Body, ProtocolId};

use super::*;
use crate::frame::Kind;

/// A body whose destructor needs the link, as one that sends something would.
struct Owner(Arc<Link>, Arc<AtomicUsize>);

impl AsRef<[u8]> for Owner {
    fn as_ref(&self) -> &[u8] {
        b"four"
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        assert!(self.0.state.try_lock().is_ok(), "the link is locked while a body is dropped");
        self.1.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn bodies_are_dropped_without_the_lock() {
    let link = Arc::new(Link::new(&EndpointConfig::default()));
    let dropped = Arc::new(AtomicUsize::new(0));
    let message = || Message::new(ProtocolId::USER, Bytes::from_owner(Owner(link.clone(), dropped.clone())));
    let take = || link.take(Instant::now(), Room::All, 1 << 20, &mut Batch::default());
    let seen = || dropped.swap(0, Ordering::Relaxed);

    link.send(message().within(Duration::from_millis(1))).expect("there is room");
    tokio::time::advance(Duration::from_millis(2)).await;
    take();
    assert_eq!(seen(), 1, "the deadline has passed");

    link.send(message()).expect("there is room");
    let too_long = link.clone().call(message()).expect("there is room");
    assert!(link.takes(3) && !link.takes(3));
    take();
    assert_eq!(seen(), 2, "the peer takes no body of four bytes");
    assert!(matches!(too_long.await, Err(CallError::TooLarge { len: 4, max: 3 })));
    assert!(
        matches!(link.send(message()), Err(SendError::TooLarge { max: 3, .. })),
        "it is known from here on"
    );
    assert_eq!(seen(), 1, "it was handed back");
    link.takes(100);

    drop(link.clone().call(message()).expect("there is room"));
    take();
    assert_eq!(seen(), 1, "the call was given up");

    link.send(message()).expect("there is room");
    link.connected(BootId::new(1));
    link.connected(BootId::new(2));
    assert_eq!(seen(), 1, "it was meant for another boot");

    link.send(message()).expect("there is room");
    link.end();
    assert_eq!(seen(), 1, "the link has ended");
    assert!(link.clone().call(message()).is_err());
    assert_eq!(seen(), 1, "nothing is taken any more");
}

#[tokio::test(start_paused = true)]
async fn a_long_queue_of_short_messages_pins_no_read_buffers() {
    let link = Arc::new(Link::new(&EndpointConfig::default()));
    let dropped = Arc::new(AtomicUsize::new(0));
    for _ in 0..4096 {
        let body = Bytes::from_owner(Owner(link.clone(), dropped.clone()));
        link.send(Message::new(ProtocolId::USER, body)).expect("there is room");
    }
    assert_eq!(dropped.load(Ordering::Relaxed), 4096 - 256, "the rest is held as it came");
    let mut batch = Batch::default();
    link.take(Instant::now(), Room::All, usize::MAX, &mut batch);
    assert!(batch.messages.iter().all(|queued| queued.message.body == Body::from("four")));
}

#[tokio::test(start_paused = true)]
async fn bodies_of_streams_are_dropped_without_the_lock() {
    let config = EndpointConfig { bulk_streams_max: 1, ..EndpointConfig::default() };
    let link = Arc::new(Link::new(&config));
    let dropped = Arc::new(AtomicUsize::new(0));
    let body = || Bytes::from_owner(Owner(link.clone(), dropped.clone()));
    let seen = || dropped.swap(0, Ordering::Relaxed);
    let cx = Context::from_waker(Waker::noop());
    let accept = |id| {
        let mut header = Header::of_request(Kind::Accept, id);
        header.deadline_ms = 1 << 20;
        link.on_stream_frame(header, &Bytes::new()).expect("the stream waits for it");
    };
    let take = || {
        let mut pieces = Vec::new();
        link.take_pieces(1 << 20, &mut pieces);
        pieces.len()
    };

    let id = link.open(1, 0, body()).expect("there is room");
    assert!(link.open(1, 0, body()).is_err());
    assert_eq!(seen(), 1, "there are too many");
    assert_eq!((take(), seen()), (1, 1), "the head was sent, and copied");
    accept(id);
    assert!(link.poll_write(id, &cx, &mut body()).is_ready());
    assert_eq!((take(), seen()), (1, 1), "a short piece was sent, and copied");

    assert!(link.poll_write(id, &cx, &mut body()).is_ready());
    link.lost(Reason::Disconnected);
    assert_eq!(seen(), 1, "the connection was lost");
    assert!(link.release(id));

    let id = link.open(1, 0, body()).expect("there is room");
    assert!(!link.release(id));
    assert_eq!(seen(), 1, "the stream was given up");

    link.open(1, 0, body()).expect("there is room");
    link.end();
    assert_eq!(seen(), 1, "the link has ended");
}

/// Asserts that the link isn't locked when it wakes anyone.
struct Waking(Arc<Link>, AtomicUsize);

impl std::task::Wake for Waking {
    fn wake(self: Arc<Self>) {
        assert!(self.0.state.try_lock().is_ok(), "the link is locked while somebody is woken");
        self.1.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_are_woken_without_the_lock() {
    let link = Arc::new(Link::new(&EndpointConfig::default()));
    let task = Arc::new(Waking(link.clone(), AtomicUsize::new(0)));
    let owner = Arc::new(Waking(link.clone(), AtomicUsize::new(0)));
    let task_waker = Waker::from(task.clone());
    let owner_waker = Waker::from(owner.clone());
    let waits = || assert!(link.poll_signal(&Context::from_waker(&task_waker), Room::All).0.is_pending());
    waits();
    link.send(Message::new(ProtocolId::USER, "x")).expect("there is room");
    assert_eq!(task.1.swap(0, Ordering::Relaxed), 1);
    link.take(Instant::now(), Room::All, 1 << 20, &mut Batch::default());
    let id = link.open(1, 0, Bytes::new()).expect("there is room");
    assert!(link.poll_accepted(id, &Context::from_waker(&owner_waker)).is_pending());
    link.take_pieces(1 << 20, &mut Vec::new());
    assert_eq!(owner.1.swap(0, Ordering::Relaxed), 1);
    waits();
    link.close();
    assert_eq!(task.1.swap(0, Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn cancelled_calls_free_their_queue_space() {
    let config = EndpointConfig { queue_bytes: 4 << 20, ..EndpointConfig::default() };
    let link = Arc::new(Link::new(&config));
    let message = |len| Message::new(ProtocolId::USER, vec![0; len]);
    for _ in 0..10 {
        link.send(message(4)).expect("there is room");
    }
    for _ in 0..3 {
        // Too few calls to trigger a sweep by count, but each is long.
        drop(link.clone().call(message(4_000_000)).expect("those before it were given up"));
    }
    link.send(message(1 << 20)).expect("nobody wants what is before it");
    assert!(matches!(link.send(message(4 << 20)), Err(SendError::Full(_))));
    let mut batch = Batch::default();
    link.take(Instant::now(), Room::All, usize::MAX, &mut batch);
    assert_eq!(batch.messages.len(), 11, "what is wanted is still there");
}

#[tokio::test(start_paused = true)]
async fn cancelling_does_not_scan_a_full_queue() {
    let count = 100_000;
    let config = EndpointConfig { queue_messages: count, ..EndpointConfig::default() };
    let link = Arc::new(Link::new(&config));
    let message = || Message::new(ProtocolId::USER, "x");
    for _ in 1..count {
        link.send(message()).expect("there is room");
    }
    // With a linear search for each, this would take minutes.
    for _ in 0..count {
        drop(link.clone().call(message()).expect("those before it were given up"));
    }
    link.send(message()).expect("there is room for one");
    assert!(matches!(link.send(message()), Err(SendError::Full(_))));
}

#[tokio::test(start_paused = true)]
async fn expired_calls_free_their_queue_space() {
    let config = EndpointConfig { queue_messages: 8, ..EndpointConfig::default() };
    let link = Arc::new(Link::new(&config));
    let message = || Message::new(ProtocolId::USER, "x");
    let soon = || message().within(Duration::from_millis(10));
    let calls: Vec<_> = (0..8).map(|_| link.clone().call(soon()).expect("there is room")).collect();
    tokio::time::advance(Duration::from_millis(11)).await;
    link.expire(Instant::now());
    for call in calls {
        assert_eq!(call.await, Err(CallError::DeadlineExceeded { sent: false }));
    }
    for _ in 0..8 {
        link.send(soon()).expect("the calls have ended, and left the queue");
    }
    assert!(matches!(link.send(message()), Err(SendError::Full(_))));
    tokio::time::advance(Duration::from_millis(11)).await;
    for _ in 0..8 {
        link.send(message()).expect("what has expired was swept out");
    }
    assert!(matches!(link.send(message()), Err(SendError::Full(_))));
}
