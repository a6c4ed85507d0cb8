//! An in-memory link with a bandwidth and a latency, which its connections share packet by packet. It uses
//! the runtime's clock, so a test with a paused clock is exact and fast.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_net::connection::{Accepted, Acceptor, Connector, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

/// The maximum payload of a packet.
const PACKET: usize = 1_448;
/// The send buffer, as on a socket with `TCP_NOTSENT_LOWAT`.
const UNSENT: usize = 64 << 10;
/// The maximum number of packets in flight.
const IN_FLIGHT_MAX: usize = 4_096;
const TICK: Duration = Duration::from_millis(1);

/// A link that any number of endpoints share.
#[derive(Clone)]
pub(crate) struct Link {
    /// The bandwidth of each direction: towards the listener, and back.
    ways: [Arc<Semaphore>; 2],
    latency: Duration,
    listening: Arc<Mutex<BTreeMap<String, mpsc::Sender<DuplexStream>>>>,
}

impl Link {
    /// Creates a link with this many bytes per second in each direction.
    pub(crate) fn new(bytes_per_second: usize, latency: Duration) -> Self {
        let ways = [(); 2].map(|()| {
            let way = Arc::new(Semaphore::new(0));
            tokio::spawn(refill(way.clone(), bytes_per_second / 1_000));
            way
        });
        Self { ways, latency, listening: Arc::default() }
    }

    /// The acceptor of an end with this address.
    pub(crate) fn listen(&self, address: &str) -> LinkAcceptor {
        let (arrivals, arrived) = mpsc::channel(16);
        self.listening.lock().expect("nobody panics").insert(address.to_owned(), arrivals);
        LinkAcceptor { address: address.to_owned(), arrived: tokio::sync::Mutex::new(arrived) }
    }
}

/// Grants each tick's bandwidth. Unused bandwidth does not carry over.
async fn refill(way: Arc<Semaphore>, bytes: usize) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    loop {
        ticks.tick().await;
        way.add_permits(bytes.saturating_sub(way.available_permits()));
    }
}

#[async_trait]
impl Connector for Link {
    async fn connect(&self, _: NodeId, address: &str) -> io::Result<Stream> {
        let arrivals = self.listening.lock().expect("nobody panics").get(address).cloned();
        let arrivals = arrivals.ok_or(io::ErrorKind::ConnectionRefused)?;
        let ((here, near), (there, far)) = (tokio::io::duplex(UNSENT), tokio::io::duplex(UNSENT));
        let ((near_out, near_in), (far_out, far_in)) = (tokio::io::split(near), tokio::io::split(far));
        tokio::spawn(carry(near_out, far_in, self.ways[0].clone(), self.latency));
        tokio::spawn(carry(far_out, near_in, self.ways[1].clone(), self.latency));
        arrivals.send(there).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Stream::new(here))
    }
}

async fn carry(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    way: Arc<Semaphore>,
    latency: Duration,
) {
    let (packets, mut arriving) = mpsc::channel::<(Instant, Vec<u8>)>(IN_FLIGHT_MAX);
    tokio::spawn(async move {
        while let Some((at, packet)) = arriving.recv().await {
            sleep_until(at).await;
            if to.write_all(&packet).await.is_err() {
                return;
            }
        }
        // The other end is gone in any case.
        let _ = to.shutdown().await;
    });
    let mut packet = vec![0; PACKET];
    while let Ok(length @ 1..) = from.read(&mut packet).await {
        // The semaphore is fair, so connections take turns.
        way.acquire_many(length as u32).await.expect("it is never closed").forget();
        if packets.send((Instant::now() + latency, packet[..length].to_vec())).await.is_err() {
            return;
        }
    }
}

/// The listening end of a [`Link`].
pub(crate) struct LinkAcceptor {
    address: String,
    arrived: tokio::sync::Mutex<mpsc::Receiver<DuplexStream>>,
}

#[async_trait]
impl Acceptor for LinkAcceptor {
    async fn accept(&self) -> io::Result<Accepted> {
        let stream = self.arrived.lock().await.recv().await.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Accepted::ready("link", Stream::new(stream)))
    }

    fn address(&self) -> String {
        self.address.clone()
    }
}
