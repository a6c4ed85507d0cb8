//! DNS-based load balancing: a client that spreads its connections over a name's A and AAAA records.
//!
//! `cargo run -p quorate-balance --example dns` runs against its own servers on the addresses of `localhost`.
//! To make ten connections to a name of yours, add `-- NAME:PORT`.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{Stream, stream};
use quorate_balance::{Balancer, NoBackend, Policy, Tried};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

/// The system resolver does not report TTLs, so the name is resolved at a fixed interval.
const REFRESH: Duration = Duration::from_secs(1);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let name = match std::env::args().nth(1) {
        Some(name) => name,
        None => serve_on_localhost().await?,
    };
    let balancer = Balancer::new(Policy::RoundRobin)?;
    balancer.follow(records(name.clone()));
    timeout(Duration::from_secs(5), balancer.ready()).await.map_err(|_| format!("{name} has no address"))?;

    for _ in 0..10 {
        println!("{name}: connected to {}", connect(&balancer).await?.peer_addr()?);
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// Yields the name's addresses. A failed or empty answer yields nothing, so the last good list stays in use.
fn records(name: String) -> impl Stream<Item = Vec<SocketAddr>> {
    stream::unfold((name, Duration::ZERO), |(name, mut pause)| async move {
        loop {
            sleep(std::mem::replace(&mut pause, REFRESH)).await;
            match lookup_host(name.as_str()).await.map(Vec::from_iter) {
                Ok(addresses) if addresses.is_empty() => eprintln!("{name} has no records"),
                Ok(addresses) => return Some((addresses, (name, pause))),
                Err(error) => eprintln!("cannot resolve {name}: {error}"),
            }
        }
    })
}

/// DNS may list dead servers, so a failed connection moves on to another record.
async fn connect(balancer: &Balancer<SocketAddr>) -> Result<TcpStream, NoBackend> {
    let mut tried = Tried::new();
    loop {
        let mut pick = balancer.pick_untried(&mut tried)?;
        if let Ok(Ok(stream)) = timeout(Duration::from_secs(1), TcpStream::connect(*pick)).await {
            pick.success();
            return Ok(stream);
        }
        eprintln!("cannot connect to {}", pick.name());
        pick.failure();
    }
}

/// Listens on one free port on each address of `localhost`, and returns the name with that port.
async fn serve_on_localhost() -> io::Result<String> {
    let mut port = 0;
    let addresses = lookup_host("localhost:0").await?.map(|address| address.ip());
    for address in std::collections::BTreeSet::from_iter(addresses) {
        let listener = match TcpListener::bind((address, port)).await {
            Ok(listener) => listener,
            Err(error) if error.kind() == ErrorKind::AddrInUse => return Err(error),
            // IPv6 may be disabled.
            Err(_) => continue,
        };
        port = listener.local_addr()?.port();
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    }
    Ok(format!("localhost:{port}"))
}
