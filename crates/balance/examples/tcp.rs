//! Layer 4 load balancing: a TCP proxy that sends each connection to the backend with the fewest.
//!
//! `cargo run -p quorate-balance --example tcp` runs a demonstration on loopback. To proxy your own servers,
//! add `-- LISTEN_ADDRESS BACKEND_ADDRESS...`.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_balance::{Balancer, Policy, Tried};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let parse = |text: String| text.parse().map_err(|_| format!("{text:?} is not an IP address with a port"));
    match &std::env::args().skip(1).map(parse).collect::<std::result::Result<Vec<SocketAddr>, _>>()?[..] {
        [] => demonstrate().await,
        [_] => Err("usage: tcp LISTEN_ADDRESS BACKEND_ADDRESS...".into()),
        [listen, backends @ ..] => proxy(TcpListener::bind(listen).await?, backends.to_vec()).await,
    }
}

async fn proxy(listener: TcpListener, backends: Vec<SocketAddr>) -> Result<()> {
    let check = |&address: &SocketAddr| async move { TcpStream::connect(address).await.is_ok() };
    let balancer = Balancer::with_health_check(Policy::LeastRequests, check)?;
    balancer.update(backends)?;
    println!("listening on {}", listener.local_addr()?);
    let connections = Arc::new(Semaphore::new(10_000));
    loop {
        let permit = connections.clone().acquire_owned().await?;
        let Ok((client, _)) =
            listener.accept().await.inspect_err(|error| eprintln!("cannot accept: {error}"))
        else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let balancer = balancer.clone();
        tokio::spawn(async move {
            forward(client, &balancer).await.unwrap_or_else(|error| eprintln!("connection closed: {error}"));
            drop(permit);
        });
    }
}

/// Tries backends until one accepts. No byte has been sent by then, so the retry is safe for any protocol.
async fn forward(mut client: TcpStream, balancer: &Balancer<SocketAddr>) -> io::Result<()> {
    let mut tried = Tried::new();
    loop {
        // The guard lives as long as the connection, so the policy counts open connections.
        let mut pick = balancer.pick_untried(&mut tried).map_err(io::Error::other)?;
        let Ok(Ok(mut server)) = timeout(Duration::from_secs(1), TcpStream::connect(*pick)).await else {
            pick.failure();
            continue;
        };
        pick.success();
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        return copy_bidirectional(&mut client, &mut server).await.map(drop);
    }
}

/// Sends six connections through the proxy to three servers, stops one, and sends six more.
async fn demonstrate() -> Result<()> {
    let (mut backends, mut servers) = (Vec::new(), Vec::new());
    for name in ["a", "b", "c"] {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        backends.push(listener.local_addr()?);
        servers.push(tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.write_all(name.as_bytes()).await;
            }
        }));
    }
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let clients = async {
        for round in ["all up", "a stopped"] {
            let mut answers = String::new();
            for _ in 0..6 {
                TcpStream::connect(address).await?.read_to_string(&mut answers).await?;
            }
            println!("{round}: {answers}");
            servers[0].abort();
        }
        Ok(())
    };
    tokio::select! {
        result = proxy(listener, backends) => result,
        result = clients => result,
    }
}
