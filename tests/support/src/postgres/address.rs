//! An address that leads to one server at a time, as a virtual IP or a DNS name does.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// A TCP proxy on loopback.
pub struct Address {
    /// The port that clients connect to.
    pub port: u16,
    route: watch::Sender<Route>,
}

#[derive(Clone)]
struct Route {
    port: u16,
    /// How many more packets its clients can send before its connections go silent.
    packets: Arc<AtomicI64>,
    /// How many more packets they can send before one connection closes.
    until_cut: Arc<AtomicI64>,
}

impl Route {
    fn to(port: u16) -> Self {
        Self { port, packets: Arc::new(i64::MAX.into()), until_cut: Arc::new(i64::MAX.into()) }
    }
}

impl Address {
    /// Starts a proxy to the server on `port`.
    pub async fn of(port: u16) -> Self {
        let (listener, route) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), watch::Sender::new(Route::to(port)));
        let (own, routes) = (listener.local_addr().unwrap().port(), route.subscribe());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, routes.clone()));
            }
        });
        Self { port: own, route }
    }

    /// Closes the current connections, unless they are silent.
    pub fn move_to(&self, port: u16) {
        self.route.send_replace(Route::to(port));
    }

    /// Closes the connection that sends the packet after this many, once that packet has reached the server.
    pub fn cut_after(&self, packets: i64) {
        self.route.borrow().until_cut.store(packets, SeqCst);
    }

    /// Neither end of a silent connection learns that it is gone.
    pub fn silence_after(&self, packets: i64) {
        self.route.borrow().packets.store(packets, SeqCst);
    }
}

async fn forward(mut client: TcpStream, mut routes: watch::Receiver<Route>) -> std::io::Result<()> {
    let Route { port, packets, until_cut } = routes.borrow_and_update().clone();
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let (mut up, mut down) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        tokio::select! {
            length = client.read(&mut up) => match length? {
                _ if packets.fetch_sub(1, SeqCst) <= 0 => return pending().await,
                0 => return Ok(()),
                length if until_cut.fetch_sub(1, SeqCst) == 0 => return server.write_all(&up[..length]).await,
                length => server.write_all(&up[..length]).await?,
            },
            length = server.read(&mut down) => match length? {
                0 => return Ok(()),
                length => client.write_all(&down[..length]).await?,
            },
            _ = routes.changed() => return if packets.load(SeqCst) <= 0 { pending().await } else { Ok(()) },
        }
    }
}
