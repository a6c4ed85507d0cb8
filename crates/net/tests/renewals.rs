//! Connection renewals with a lost response, a slow link or a draining peer. The clock is paused.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use crate::roads::{Lines, ONE, PROTOCOL, TWO, builder_with, config, soon};
use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_net::connection::{Connector, Stream};
use quorate_net::{Endpoint, EndpointConfig};
use quorate_transport::error::Reason;
use quorate_transport::{
    Body, Handler, Incoming, Message, NodeIdentity, PeerEvent, PeerEvents, Status, Transport,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

const MINUTE: Duration = Duration::from_secs(60);

/// A network whose streams count as authenticated and pass through a relay.
struct Relayed {
    lines: Lines,
    dials: Arc<AtomicUsize>,
    /// The number, from 1, of the stream whose return traffic is dropped.
    swallowed: usize,
    /// The outgoing bandwidth in bytes per second.
    rate: Option<usize>,
}

#[async_trait]
impl Connector for Relayed {
    async fn connect(&self, _: NodeId, address: &str) -> io::Result<Stream> {
        let dial = self.dials.fetch_add(1, SeqCst) + 1;
        let (near, here) = tokio::io::duplex(8 << 10);
        let (far_hear, far_say) = tokio::io::split(self.lines.dial(address)?);
        let (hear, say) = tokio::io::split(here);
        tokio::spawn(relay(hear, far_say, self.rate));
        if dial == self.swallowed {
            tokio::spawn(relay(far_hear, tokio::io::sink(), None));
        } else {
            tokio::spawn(relay(far_hear, say, None));
        }
        Ok(Stream::new(near).proven(|_| true))
    }
}

async fn relay(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, rate: Option<usize>) {
    let mut piece = vec![0; 8 << 10];
    while let Ok(len @ 1..) = from.read(&mut piece).await {
        if let Some(rate) = rate {
            sleep(Duration::from_micros(1_000_000 * len as u64 / rate as u64)).await;
        }
        if to.write_all(&piece[..len]).await.is_err() {
            return;
        }
    }
    let _ = to.shutdown().await;
}

/// Nodes 1 and 2 with a connection age limit of a minute, and node 1's dial count.
fn pair(swallowed: usize, rate: Option<usize>) -> (Endpoint, Endpoint, Arc<AtomicUsize>) {
    let (lines, dials) = (Lines::default(), Arc::default());
    let mut config: EndpointConfig = config();
    config.connection_age_max = MINUTE;
    let two = builder_with(TWO, config.clone()).start(lines.clone(), lines.listen("two"));
    let relayed = Relayed { lines: lines.clone(), dials: Arc::clone(&dials), swallowed, rate };
    let one = builder_with(ONE, config).start(relayed, lines.listen("one"));
    let one = one.expect("the configuration is valid");
    one.set_peer(TWO, "two");
    (one, two.expect("the configuration is valid"), dials)
}

async fn no_more(events: &mut PeerEvents) {
    let more = timeout(Duration::ZERO, events.next()).await;
    assert!(more.is_err(), "{more:?}");
}

/// Responds after a delay.
struct Slow;

#[async_trait]
impl Handler for Slow {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        sleep(Duration::from_millis(100)).await;
        Ok(call.body.into())
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_whose_answer_is_lost_leaves_the_old_connection_in_use() {
    let (one, two, dials) = pair(2, None);
    two.register(PROTOCOL, Arc::new(Slow)).expect("it is the only handler").forever();
    let mut events = one.events();
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Up { .. })));
    let began = Instant::now();
    while began.elapsed() < 5 * MINUTE {
        let answer = one.call(TWO, Message::new(PROTOCOL, "hi")).await;
        assert_eq!(answer.unwrap_or_else(|error| panic!("{error} after {:?}", began.elapsed())), "hi");
    }
    assert!(dials.load(SeqCst) >= 5, "it was renewed again and again");
    no_more(&mut events).await;
}

/// Notes the numbers that its messages begin with.
#[derive(Default)]
struct Seen(std::sync::Mutex<Vec<u64>>);

impl Handler for Seen {
    fn on_message(&self, _: NodeIdentity, message: Incoming) {
        let number = u64::from_le_bytes(message.body[..8].try_into().expect("it is long enough"));
        self.0.lock().expect("no panic").push(number);
    }
}

#[tokio::test(start_paused = true)]
async fn no_message_is_lost_when_a_slow_connection_is_renewed() {
    let (one, two, dials) = pair(0, Some(1_000_000));
    let seen = Arc::new(Seen::default());
    two.register(PROTOCOL, seen.clone()).expect("it is the only handler").forever();
    let mut events = one.events();
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Up { .. })));
    let mut sent = 0u64;
    while dials.load(SeqCst) < 3 {
        let mut body = vec![0; 512 << 10];
        body[..8].copy_from_slice(&sent.to_le_bytes());
        sent += u64::from(one.try_send(TWO, Message::new(PROTOCOL, body)).is_ok());
        sleep(Duration::from_millis(400)).await;
    }
    // Allow 16 seconds for the 16 MiB in the queue, and time for two renewals.
    sleep(MINUTE).await;
    assert_eq!(*seen.0.lock().expect("no panic"), (0..sent).collect::<Vec<_>>());
    no_more(&mut events).await;
}

/// Responds when it is notified.
struct Waiting(Notify);

#[async_trait]
impl Handler for Waiting {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        self.0.notified().await;
        Ok(call.body.into())
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_leaves_during_a_renewal_is_disconnected() {
    let (one, two, dials) = pair(0, None);
    let waiting = Arc::new(Waiting(Notify::new()));
    two.register(PROTOCOL, waiting.clone()).expect("it is the only handler").forever();
    let mut events = one.events();
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Up { .. })));
    let call = one.call(TWO, Message::new(PROTOCOL, "hi"));
    let leave = async {
        while dials.load(SeqCst) < 2 {
            sleep(Duration::from_millis(10)).await;
        }
        let release = async {
            sleep(Duration::from_millis(100)).await;
            waiting.0.notify_one();
        };
        tokio::join!(two.drain(MINUTE), release);
    };
    let (answer, ()) = tokio::join!(call, leave);
    assert_eq!(answer.expect("the handler was waited for"), "hi");
    let down = soon(events.next()).await;
    assert!(matches!(down, Some(PeerEvent::Down { why: Reason::Disconnected, .. })), "{down:?}");
}
