//! Peers that violate the protocol or stay silent must not disturb other peers.

use std::sync::Arc;
use std::time::Duration;

use crate::support::{Answers, LONG, PROTOCOL, Wires, bind, config, frame, hello, patient, soon};
use async_trait::async_trait;
use bytes::Bytes;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use quorate_core::NodeId;
use quorate_net::Endpoint;
use quorate_test_support::warnings::Warnings;
use quorate_transport::error::Refusal;
use quorate_transport::{Body, Handler, Incoming, Message, NodeIdentity, PeerEvent, Status, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::Level;

const TWO: NodeId = NodeId::new(2);

const ONE_WAY: u8 = 2;
const REQUEST: u8 = 3;
const REPLY: u8 = 4;
const PING: u8 = 7;
const FRAGMENT: u8 = 9;
const GOAWAY: u8 = 10;
const OPEN: u8 = 11;

/// Requests with these numbers that are never answered.
fn requests(numbers: &[u32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| frame(REQUEST, 1, *number, b"stick")).collect()
}

async fn dial(endpoint: &Endpoint) -> TcpStream {
    TcpStream::connect(endpoint.local_addr()).await.expect("the endpoint listens")
}

/// Waits until the endpoint closes the connection, and returns what it sent.
async fn hung_up(mut stream: TcpStream) -> Vec<u8> {
    let mut said = Vec::new();
    // A reset also counts as closing.
    let _ = soon(stream.read_to_end(&mut said)).await;
    said
}

/// An honest pair, of which the second is attacked.
async fn pair() -> (Arc<Endpoint>, Arc<Endpoint>, Answers) {
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    one.call(TWO, Message::new(PROTOCOL, "before")).await.expect("two answers");
    (one, two, answers)
}

#[tokio::test]
async fn a_hand_made_peer_is_served() {
    let (_one, two, mut answers) = pair().await;
    let mut stream = dial(&two).await;
    let mut bytes = hello((0, 7));
    bytes.extend(frame(ONE_WAY, 1, 0, b"one way"));
    bytes.extend(frame(REQUEST, 0, 5, b"echo"));
    bytes.extend(frame(PING, 0, 0, b""));
    stream.write_all(&bytes).await.expect("the endpoint reads");
    let mut said = vec![0; 32 + 64 + 32 + 4 + 32];
    soon(stream.read_exact(&mut said)).await.expect("the endpoint answers");
    assert_eq!(said[32..40], *b"quorate\0");
    let reply = &said[32 + 64..];
    assert_eq!((reply[8], &reply[12..16], &reply[32..36]), (REPLY, &[5, 0, 0, 0][..], &b"echo"[..]));
    assert_eq!(reply[36 + 8], 8, "a pong follows");
    assert_eq!(answers.begun().await, "before");
    assert_eq!(answers.begun().await, "one way");
}

#[tokio::test]
async fn a_protocol_violation_closes_the_connection() {
    let (one, two, mut answers) = pair().await;
    answers.begun().await;
    let mut flipped_header = frame(ONE_WAY, 1, 0, b"x");
    flipped_header[9] ^= 1;
    let mut flipped_body = frame(ONE_WAY, 1, 0, b"x");
    flipped_body[32] ^= 1;
    let mut too_long = frame(ONE_WAY, 1, 0, b"");
    too_long[0..4].copy_from_slice(&u32::MAX.to_le_bytes());
    let crc = crc32c::crc32c(&too_long[..28]).to_le_bytes();
    too_long[28..32].copy_from_slice(&crc);
    let stuck = frame(REQUEST, 1, 5, b"stick");
    let hostile = [
        ("a flipped bit in a header", flipped_header),
        ("a flipped bit in a body", flipped_body),
        ("a length over the limit", too_long),
        ("a lane of the other connection", frame(ONE_WAY, 2, 0, b"x")),
        ("an unknown lane", frame(ONE_WAY, 9, 0, b"x")),
        ("an unknown kind", frame(77, 1, 0, b"x")),
        ("an answer to nothing", frame(REPLY, 1, 0, b"x")),
        ("a second hello", hello((1, 1))),
        ("a request twice", [stuck.clone(), stuck].concat()),
        ("a request again after a later one", requests(&[5, 7, 6])),
        ("a fragment of nothing", frame(FRAGMENT, 1, 0, b"x")),
        ("a message within a message", [frame(ONE_WAY, 0x81, 0, b"x"), frame(ONE_WAY, 1, 0, b"x")].concat()),
        ("a stream on the main connection", frame(OPEN, 2, 0, b"x")),
        ("news of leaving from a dialler", frame(GOAWAY, 0, 0, b"")),
        ("a frame over the limit of frames", frame(ONE_WAY, 1, 0, &[0; (64 << 10) + 1])),
    ];
    for (what, bytes) in hostile {
        let mut stream = dial(&two).await;
        stream.write_all(&[hello((1, 1)), bytes].concat()).await.expect("the endpoint reads");
        assert_eq!(hung_up(stream).await.len(), 32 + 64, "after {what}");
        one.call(TWO, Message::new(PROTOCOL, what)).await.expect("honest peers don't notice");
    }
}

#[tokio::test]
async fn unknown_versions_are_refused_with_the_supported_ones() {
    let (_one, two, _answers) = pair().await;
    for versions in [(2, 9), (0, 0)] {
        let mut stream = dial(&two).await;
        stream.write_all(&hello(versions)).await.expect("the endpoint reads");
        let said = hung_up(stream).await;
        assert_eq!(said[32 + 8..32 + 12], [1, 0, 1, 0], "it says which versions it speaks");
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_of_a_later_version_is_reported_once_and_dialled_slowly() {
    let warnings = Warnings::capture();
    let wires = Wires::default();
    let mut dialled = wires.by_hand("9");
    let answering = async {
        while let Some(mut stream) = dialled.recv().await {
            stream.read_exact(&mut [0; 96]).await.expect("the dialling end speaks first");
            stream.write_all(&hello((7, 9))).await.expect("the dialling end listens");
        }
    };
    let (two, nine) = (wires.start(2, 2, config()), NodeId::new(9));
    let watching = async {
        let mut events = two.events();
        two.set_peer(nine, "9");
        let why = Refusal::Version { min: 7, max: 9 };
        assert_eq!(soon(events.next()).await, Some(PeerEvent::Refused { node: nine, why }));
        timeout(Duration::from_secs(60), events.next()).await.expect_err("it is told once");
    };
    tokio::select! {
        () = answering => panic!("the endpoint dials"),
        () = watching => {}
    }
    assert_eq!(warnings.count(Level::WARN), 1);
    let dials = wires.dials();
    assert!((6..=13).contains(&dials), "{dials} attempts in a minute, with pauses of 5 to 10 s");
}

#[tokio::test(start_paused = true)]
async fn unknown_clients_do_not_flood_the_log() {
    let warnings = Warnings::capture();
    let wires = Wires::default();
    let _two = wires.start(2, 2, config());
    for round in 1..=2 {
        for _ in 0..50 {
            let mut stream = wires.dial("2").expect("two listens");
            let nonsense = [hello((1, 1)), frame(77, 1, 0, b"x")].concat();
            stream.write_all(&nonsense).await.expect("two reads");
            let _ = soon(stream.read_to_end(&mut Vec::new())).await;
        }
        assert_eq!(warnings.count(Level::WARN), round, "one in ten seconds is enough");
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
}

#[tokio::test]
async fn arbitrary_bytes_end_the_connection() {
    let (one, two, _answers) = pair().await;
    // A fixed seed: the bytes are the same in every run.
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[7; 32]);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let arbitrary = proptest::collection::vec(any::<u8>(), 32..600);
    for round in 0..200 {
        let bytes = arbitrary.new_tree(&mut runner).expect("vectors can be drawn").current();
        let mut stream = dial(&two).await;
        let introduced = round % 2 == 1;
        if introduced {
            stream.write_all(&hello((1, 1))).await.expect("the endpoint reads");
        }
        // The endpoint may hang up before it has read everything.
        let _ = stream.write_all(&bytes).await;
        let said = hung_up(stream).await;
        assert!(said.is_empty() || introduced, "it answered {bytes:?}");
    }
    one.call(TWO, Message::new(PROTOCOL, "after")).await.expect("honest peers don't notice");
}

/// Answers after a moment with a MiB, and counts how many of those are in memory.
struct LargeReplies(Arc<()>);

struct Mebibyte {
    bytes: Vec<u8>,
    _alive: Arc<()>,
}

impl AsRef<[u8]> for Mebibyte {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[async_trait]
impl Handler for LargeReplies {
    async fn on_call(&self, _: NodeIdentity, _: Incoming) -> Result<Body, Status> {
        tokio::task::yield_now().await;
        Ok(Bytes::from_owner(Mebibyte { bytes: vec![0; 1 << 20], _alive: self.0.clone() }).into())
    }
}

#[tokio::test(start_paused = true)]
async fn answers_that_nobody_reads_are_bounded() {
    let (wires, mut narrow, alive) = (Wires::default(), config(), Arc::new(()));
    narrow.peer_calls_max = 4;
    let stuck_max = 4 * narrow.silence_max;
    let two = wires.start(2, 2, narrow);
    two.register(PROTOCOL, Arc::new(LargeReplies(alive.clone()))).expect("it is the only handler").forever();
    let mut stream = wires.dial("2").expect("two listens");
    // One is held by the test, one by the handler.
    let in_memory = || Arc::strong_count(&alive) - 2;
    let began = Instant::now();
    stream.write_all(&[hello((1, 1)), requests(&[0, 1, 2, 3, 4, 5])].concat()).await.expect("two reads");
    for number in 6.. {
        tokio::time::sleep(Duration::from_millis(100)).await;
        // The client keeps sending requests and reads no responses.
        if stream.write_all(&requests(&[number])).await.is_err() {
            break;
        }
        assert!(in_memory() <= 4, "{} answers are in memory", in_memory());
    }
    assert_eq!(in_memory(), 0, "the connection was cut");
    assert!(began.elapsed() < stuck_max + Duration::from_secs(1), "after {:?}", began.elapsed());
}

#[tokio::test]
async fn a_silent_client_is_closed_after_the_handshake_timeout() {
    let mut hasty = patient();
    hasty.handshake_timeout = Duration::from_millis(30);
    let two = bind(2, 2, hasty).await;
    assert!(hung_up(dial(&two).await).await.is_empty());
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn silent_clients_lock_nobody_out() {
    let mut narrow = patient();
    narrow.handshakes_max = 4;
    narrow.handshake_timeout = Duration::from_secs(3600);
    let two = bind(2, 2, narrow).await;
    let _answers = Answers::register(&two);
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(dial(&two).await);
    }
    let one = bind(1, 1, patient()).await;
    one.set_peer(TWO, two.local_addr());
    soon(one.call(TWO, Message::new(PROTOCOL, ""))).await.expect("two answers");
    // All connections beyond the limit were closed, long before the timeout.
    let mut closing: JoinSet<_> = silent.into_iter().map(hung_up).collect();
    for _ in 0..16 {
        let said = closing.join_next().await.expect("there are twenty");
        assert!(said.expect("no panic").is_empty());
    }
}

#[tokio::test]
async fn unread_bytes_at_a_shutdown_cause_no_connection_reset() {
    let (_one, two, mut answers) = pair().await;
    answers.begun().await;
    // The receive buffer is so small that most of the response is still in the endpoint's kernel buffer when
    // it shuts down.
    let socket = TcpSocket::new_v4().expect("sockets can be made");
    socket.set_recv_buffer_size(4096).expect("it can be small");
    let address = two.local_addr().parse().expect("it is an address");
    let mut stream = socket.connect(address).await.expect("the endpoint listens");
    let request = frame(REQUEST, 1, 5, b"wait long");
    stream.write_all(&[hello((1, 1)), request].concat()).await.expect("two reads");
    assert_eq!(answers.begun().await, "wait long");
    let ending = tokio::spawn(async move { two.shutdown().await });
    tokio::task::yield_now().await;
    stream.write_all(&frame(ONE_WAY, 1, 0, b"nobody reads this")).await.expect("the stream is open");
    answers.release();
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    let mut said = Vec::new();
    soon(stream.read_to_end(&mut said)).await.expect("the end is orderly");
    assert_eq!(said.len(), 96 + 32 + 32 + LONG, "the news of leaving and all of the answer come before it");
    drop(stream);
    soon(ending).await.expect("no panic");
}

#[tokio::test]
async fn too_many_connections_are_closed() {
    let mut narrow = patient();
    narrow.connections_max = 1;
    let two = bind(2, 2, narrow).await;
    let one = bind(1, 1, patient()).await;
    let _answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    one.call(TWO, Message::new(PROTOCOL, "")).await.expect("two answers");
    let mut stream = dial(&two).await;
    stream.write_all(&hello((1, 1))).await.expect("the endpoint reads");
    hung_up(stream).await;
    one.call(TWO, Message::new(PROTOCOL, "")).await.expect("honest peers don't notice");
}

#[tokio::test]
async fn a_peer_that_accepts_and_stays_silent_times_out() {
    let mut hasty = patient();
    hasty.handshake_timeout = Duration::from_millis(30);
    let one = bind(1, 1, hasty).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback is free");
    one.set_peer(TWO, listener.local_addr().expect("it is bound").to_string());
    assert!(soon(one.call(TWO, Message::new(PROTOCOL, ""))).await.is_err());
}
