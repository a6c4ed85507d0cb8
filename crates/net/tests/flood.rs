//! Sends arbitrary and mutated byte streams to an endpoint, which must not panic, hang, grow without bound or
//! disturb other peers. `QUORATE_STREAMS` sets the number of each kind (default 3,000), and `QUORATE_SEED`
//! the seed.

mod support;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{NodeId, Rng};
use quorate_net::Endpoint;
use quorate_net::bulk::{BulkHandler, BulkOffer};
use quorate_transport::{
    Body, Handler, Incoming, Lane, Message, NodeIdentity, ProtocolId, Status, Transport,
};
use support::{PROTOCOL, Wires, checksummed, config, frame, hello};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

const TWO: NodeId = NodeId::new(2);

/// Echoes the body. Waits first if it starts with `w`, and forever if it starts with `s`.
struct Echo;

#[async_trait]
impl Handler for Echo {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        match call.body.first() {
            Some(b'w') => tokio::task::yield_now().await,
            Some(b's') => std::future::pending().await,
            _ => {}
        }
        Ok(call.body.into())
    }
}

#[async_trait]
impl BulkHandler for Echo {
    async fn on_bulk(&self, offer: BulkOffer) -> Result<Bytes, Status> {
        let mut stream = offer.accept(0);
        while stream.next().await?.is_some() {}
        Ok(Bytes::new())
    }
}

/// The hello of `node` on a connection of this class.
fn introduction(node: u64, class: u8) -> Vec<u8> {
    let mut bytes = hello((1, 1));
    bytes[32 + 12] = class;
    bytes[32 + 24..32 + 32].copy_from_slice(&node.to_le_bytes());
    checksummed(bytes)
}

/// A plausible sequence of frames. It is often valid, and its checksums always are.
fn conversation(rng: &mut Rng, node: u64) -> Vec<u8> {
    let class = u8::from(rng.chance(300_000));
    let mut bytes = introduction(node, class);
    for number in 0..rng.range(1..12) {
        let kinds = [2, 2, 3, 3, 3, 6, 7, 9, 11, 13, 13, 15, 17];
        let kind = if rng.chance(50_000) { rng.next_u64() as u8 } else { kinds[rng.index(kinds.len())] };
        let more = if rng.chance(100_000) { 0x80 } else { 0 };
        let lane = if rng.chance(30_000) {
            rng.next_u64() as u8
        } else {
            more | if class == 0 { rng.index(2) as u8 } else { 2 }
        };
        let request = if rng.chance(200_000) { rng.range(0..8) as u32 } else { number as u32 };
        let mut body = vec![b"swxyz"[rng.index(5)]; rng.index(300)];
        if rng.chance(20_000) {
            body.resize(rng.index(70_000), 0);
        }
        let mut frame = frame(kind, lane, request, &body);
        if rng.chance(300_000) {
            frame[24..28].copy_from_slice(&(rng.range(1..2000) as u32).to_le_bytes());
        }
        if rng.chance(200_000) {
            frame[16..24].copy_from_slice(&rng.range(0..600).to_le_bytes());
        }
        if rng.chance(50_000) {
            frame[10..12].copy_from_slice(&(rng.next_u64() as u16).to_le_bytes());
        }
        bytes.extend(checksummed(frame));
    }
    bytes
}

/// Flips bits, and deletes, duplicates, swaps or overwrites ranges.
fn mutate(rng: &mut Rng, bytes: &mut Vec<u8>) {
    for _ in 0..rng.range(0..4) {
        if bytes.is_empty() {
            return;
        }
        let (from, len) = (rng.index(bytes.len()), 1 + rng.index(64));
        let to = bytes.len().min(from + len);
        match rng.index(5) {
            0 => bytes[from] ^= 1 << rng.index(8),
            1 => drop(bytes.drain(from..to)),
            2 => {
                let piece = bytes[from..to].to_vec();
                let at = rng.index(bytes.len());
                bytes.splice(at..at, piece);
            }
            3 => bytes.truncate(from),
            _ => bytes[from..to].iter_mut().for_each(|byte| *byte = rng.next_u64() as u8),
        }
    }
}

fn arbitrary(rng: &mut Rng, node: u64) -> Vec<u8> {
    let mut bytes = if rng.chance(500_000) { introduction(node, rng.index(2) as u8) } else { Vec::new() };
    bytes.extend((0..rng.index(600)).map(|_| rng.next_u64() as u8));
    bytes
}

/// This process's resident memory in bytes, if the system reports it.
fn memory() -> Option<usize> {
    let pages = std::fs::read_to_string("/proc/self/statm").ok()?;
    Some(pages.split_whitespace().nth(1)?.parse::<usize>().ok()? * 4096)
}

fn number_of(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

async fn honest(one: &Endpoint, what: &str) {
    for lane in [Lane::Control, Lane::Normal] {
        let call = Message::new(PROTOCOL, "x").on_lane(lane).within(Duration::from_secs(1));
        one.call(TWO, call).await.unwrap_or_else(|error| panic!("honest peers notice {what}: {error}"));
    }
}

async fn flood(name: &str, make: fn(&mut Rng, u64) -> Vec<u8>) {
    let (streams, seed) = (number_of("QUORATE_STREAMS", 3000), number_of("QUORATE_SEED", 7));
    println!("{name}: {streams} streams, QUORATE_SEED={seed}");
    let wires = Wires::default();
    let (one, two) = (wires.start(1, 1, config()), wires.start(2, 2, config()));
    let echo = Arc::new(Echo);
    two.register(PROTOCOL, echo.clone()).expect("it is the only handler").forever();
    two.register_bulk(ProtocolId::USER, echo).expect("it is the only handler").forever();
    one.set_peer(TWO, "2");
    honest(&one, "nothing").await;
    let mut rng = Rng::from_seed(seed);
    let mut before = None;
    for number in 0..streams {
        let bytes = make(&mut rng, 10 + number % 200);
        let mut stream = wires.dial("2").expect("two listens");
        let conversing = async {
            let (mut reader, mut writer) = tokio::io::split(&mut stream);
            let mut said = Vec::new();
            let writing = async {
                // The endpoint may hang up before it has read everything.
                let _ = writer.write_all(&bytes).await;
                let _ = writer.shutdown().await;
            };
            let _ = tokio::join!(writing, reader.read_to_end(&mut said));
            said
        };
        let said = timeout(Duration::from_secs(30), conversing).await;
        let said = said.unwrap_or_else(|_| panic!("stream {number} hangs: {bytes:02x?}"));
        assert!(said.len() < 1 << 20, "stream {number} is answered with {} bytes", said.len());
        if number % 100 == 0 {
            honest(&one, "a stream").await;
        }
        if number == streams / 5 {
            before = memory();
        }
    }
    honest(&one, "the last stream").await;
    if let (Some(before), Some(after)) = (before, memory()) {
        let grown = after.saturating_sub(before);
        println!("{name}: {} KiB grown since the first fifth", grown >> 10);
        assert!(grown < 48 << 20, "{grown} bytes of memory are gone");
    }
}

#[tokio::test(start_paused = true)]
async fn arbitrary_streams_do_not_disturb_the_endpoint() {
    flood("arbitrary", arbitrary).await;
}

#[tokio::test(start_paused = true)]
async fn mutated_streams_do_not_disturb_the_endpoint() {
    flood("mutated", |rng, node| {
        let mut bytes = conversation(rng, node);
        mutate(rng, &mut bytes);
        bytes
    })
    .await;
}
