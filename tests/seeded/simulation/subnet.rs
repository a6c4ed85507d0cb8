//! Byte streams between reused addresses, and DNS with stale answers. Real endpoints run on it, so their
//! handshakes do too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_net::connection::{Accepted, Acceptor, Connector, Stream};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::seeded::SEED;

/// A cluster, and the index of a host in it. Clients have none.
pub(super) type Machine = (usize, Option<usize>);

#[derive(Clone, Default)]
pub(super) struct Subnet(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    listeners: BTreeMap<String, (Machine, mpsc::UnboundedSender<Stream>)>,
    /// The history of each cluster's seed.
    records: [Vec<(Instant, Vec<String>)>; 2],
    /// The first cannot dial the second.
    blocked: BTreeSet<[Machine; 2]>,
    connections: Vec<([Machine; 2], Weak<AtomicBool>)>,
    has_firewall: bool,
    foreign_dials: usize,
}

impl Subnet {
    /// The firewall keeps the members of two clusters apart, but not their clients.
    pub(super) fn new(has_firewall: bool) -> Self {
        Self(Arc::new(Mutex::new(State { has_firewall, ..State::default() })))
    }

    pub(super) fn listen(&self, machine: Machine, address: String) -> Listener {
        let (sender, streams) = mpsc::unbounded_channel();
        self.lock().listeners.insert(address.clone(), (machine, sender));
        Listener { address, streams: streams.into() }
    }

    /// Its lookups give the records of `staleness` ago.
    pub(super) fn dialler(&self, machine: Machine, staleness: Duration) -> Dialler {
        Dialler { subnet: self.clone(), machine, staleness }
    }

    pub(super) fn publish(&self, cluster: usize, addresses: Vec<String>) {
        self.lock().records[cluster].push((Instant::now(), addresses));
    }

    /// The connections that `from` has opened to `to` stay silent, also after an unblock.
    pub(super) fn block(&self, from: Machine, to: Machine) {
        let mut state = self.lock();
        state.blocked.insert([from, to]);
        let open = state.connections.iter().filter(|(ends, _)| *ends == [from, to]);
        open.filter_map(|(_, is_cut)| is_cut.upgrade()).for_each(|is_cut| is_cut.store(true, Relaxed));
    }

    pub(super) fn unblock(&self, cluster: usize) {
        self.lock().blocked.retain(|[from, _]| from.0 != cluster);
    }

    /// How many connections were opened to the other cluster.
    pub(super) fn foreign_dials(&self) -> usize {
        self.lock().foreign_dials
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

pub(super) struct Dialler {
    subnet: Subnet,
    machine: Machine,
    staleness: Duration,
}

#[async_trait]
impl Connector for Dialler {
    async fn connect(&self, _: NodeId, address: &str) -> io::Result<Stream> {
        let (addresses, from) = (self.resolve_seed(address).await?, self.machine);
        let address =
            &addresses[quorate_driver::simulation::random().unwrap_or(0) as usize % addresses.len()];
        let mut state = self.subnet.lock();
        let (to, listener) = state.listeners.get(address).cloned().ok_or(io::ErrorKind::ConnectionRefused)?;
        let is_blocked =
            state.blocked.contains(&[from, to]) || (state.has_firewall && from.0 != to.0 && from.1.is_some());
        let ((near, far), is_cut) = (duplex(64 << 10), Arc::new(AtomicBool::new(is_blocked)));
        if !is_blocked {
            listener
                .send(Stream::new(Pipe(far, is_cut.clone())))
                .map_err(|_| io::ErrorKind::ConnectionRefused)?;
            state.connections.push(([from, to], Arc::downgrade(&is_cut)));
            state.foreign_dials += usize::from(from.0 != to.0);
        }
        Ok(Stream::new(Pipe(near, is_cut)))
    }

    async fn resolve_seed(&self, address: &str) -> io::Result<Vec<String>> {
        let records = &self.subnet.lock().records[self.machine.0];
        let cached = records.iter().rfind(|(at, _)| at.elapsed() >= self.staleness).unwrap_or(&records[0]);
        Ok(if address == SEED { cached.1.clone() } else { vec![address.to_owned()] })
    }
}

pub(super) struct Listener {
    address: String,
    streams: tokio::sync::Mutex<mpsc::UnboundedReceiver<Stream>>,
}

#[async_trait]
impl Acceptor for Listener {
    async fn accept(&self) -> io::Result<Accepted> {
        Ok(Accepted::ready(
            "the subnet",
            self.streams.lock().await.recv().await.ok_or(io::ErrorKind::BrokenPipe)?,
        ))
    }

    fn address(&self) -> String {
        self.address.clone()
    }
}

/// It drops all bytes once the flag is set.
struct Pipe(DuplexStream, Arc<AtomicBool>);

impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.1.load(Relaxed) { Poll::Pending } else { Pin::new(&mut self.0).poll_read(cx, buffer) }
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.1.load(Relaxed) {
            Poll::Ready(Ok(bytes.len()))
        } else {
            Pin::new(&mut self.0).poll_write(cx, bytes)
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
