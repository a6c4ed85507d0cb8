//! Durable writes to three processes on loopback: the example cluster beside etcd.
//!
//! Each client has one write in flight at the leader, with an 8-byte key and a 256-byte value. Both systems
//! sync the log on a majority before they answer, and keep their files in the temporary directory.
//!
//! More than Raft differs. Our clients speak RESP, each on its own connection, to a store in memory. etcd's
//! speak gRPC, which costs both ends more CPU, to a store that keeps each revision in a B+ tree on disk.
//! Clients and servers share the machine's cores.
//!
//! Both first get 160 MB of writes, so that the logs' files have reached their full size.
//!
//! `MILLIS_PER_TURN` defaults to 10,000, so that turns under load include snapshots. `PLOT=FILE` adds rows
//! for 4 and 16 clients, and writes an SVG plot of latency against throughput. `QUORATE_ETCD` names the etcd
//! program; `env $(.ci/servers forky)` sets it to Debian's build of 3.5.

use std::time::Duration;

use quorate_benches::{Better, Row, alternate, median, p99, selected, setting, versus};
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cluster::ExampleCluster;
use crate::etcd::{Connection, Etcd};
use crate::plot;

pub(crate) trait Client: Send + 'static {
    /// Writes a value and waits until that is acknowledged.
    fn put(&mut self, key: &[u8], value: &[u8]) -> impl Future<Output = ()> + Send;
}

impl Client for Connection {
    async fn put(&mut self, key: &[u8], value: &[u8]) {
        self.write(key, value).await;
    }
}

/// Throughput and latency at one number of clients.
#[derive(Clone, Copy)]
pub(crate) struct Point {
    pub(crate) clients: usize,
    pub(crate) per_second: f64,
    pub(crate) median_millis: f64,
    pub(crate) p99_millis: f64,
}

pub(crate) fn compare() {
    let name = |clients: usize| format!("raft/durable/clients={clients}");
    let plot_path = std::env::var_os("PLOT");
    let mut counts = if plot_path.is_some() { vec![1, 4, 16, 64, 256] } else { vec![1, 64, 256] };
    counts.retain(|clients| selected(&name(*clients)));
    if counts.is_empty() {
        return;
    }
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let peer_name = &Etcd::name();
    let (cluster, etcd) = runtime.block_on(async { tokio::join!(ExampleCluster::start(), Etcd::start()) });
    runtime.block_on(async {
        warm_up(cluster.clients(4).await).await;
        warm_up(etcd.clients(4).await).await;
    });
    let mut curves = [("quorate (RESP)".to_owned(), Vec::new()), (format!("{peer_name} (gRPC)"), Vec::new())];
    for clients in counts {
        let (mut ours, mut peer) =
            runtime.block_on(async { (cluster.clients(clients).await, etcd.clients(clients).await) });
        let (mut ours, mut peer) =
            (|| runtime.block_on(turn(&mut ours)), || runtime.block_on(turn(&mut peer)));
        let [ours, peer] = alternate(5, [&mut ours, &mut peer]).map(|turns| Point {
            clients,
            per_second: median(turns.iter().map(|turn| turn.per_second)),
            median_millis: median(turns.iter().map(|turn| turn.median_millis)),
            p99_millis: median(turns.iter().map(|turn| turn.p99_millis)),
        });
        let (name, unit, better) = (&name(clients), "writes/s", Better::Higher);
        println!("{}", Row { name, ours: ours.per_second, peer: peer.per_second, peer_name, unit, better });
        versus(&format!("{name}/median"), ours.median_millis, peer.median_millis, peer_name, "ms");
        versus(&format!("{name}/p99"), ours.p99_millis, peer.p99_millis, peer_name, "ms");
        curves[0].1.push(ours);
        curves[1].1.push(peer);
    }
    if let Some(path) = plot_path {
        plot::write(path.as_ref(), &curves).expect("the plot can be written");
    }
}

async fn warm_up(clients: Vec<impl Client>) {
    let tasks = clients.into_iter().map(|mut client| async move {
        let value = vec![7; 100_000];
        for _ in 0..400 {
            client.put(b"warm-up", &value).await;
        }
    });
    JoinSet::from_iter(tasks).join_all().await;
}

async fn turn(clients: &mut Vec<impl Client>) -> Point {
    let (count, start) = (clients.len(), Instant::now());
    let end = start + Duration::from_millis(setting("MILLIS_PER_TURN", 10_000));
    let tasks = clients.drain(..).enumerate().map(|(number, mut client)| async move {
        let (mut millis, mut sent) = (Vec::new(), Instant::now());
        while sent < end {
            let key = (number + millis.len() * count) as u64 % KEYS;
            client.put(&key.to_be_bytes(), &[7; 256]).await;
            let answered = Instant::now();
            millis.push((answered - sent).as_secs_f64() * 1e3);
            sent = answered;
        }
        (client, millis)
    });
    let mut millis = Vec::new();
    for (client, own) in JoinSet::from_iter(tasks).join_all().await {
        clients.push(client);
        millis.extend(own);
    }
    Point {
        clients: count,
        per_second: millis.len() as f64 / start.elapsed().as_secs_f64(),
        median_millis: median(millis.iter().copied()),
        p99_millis: p99(millis),
    }
}

const KEYS: u64 = 100_000;
