//! Connections to the test servers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_messaging::JetStream;
use quorate_messaging::settings::JetStreamConfig;
use quorate_test_support::nats::NatsCluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) trait Connect {
    /// A broker with the default settings that knows all servers.
    async fn broker(&self) -> Arc<JetStream>;

    async fn client(&self, server: usize) -> async_nats::Client;

    async fn broker_at(&self, server: usize, config: JetStreamConfig) -> Arc<JetStream>;

    /// Forwards connections to the first server. Each read of up to 256 KiB is held back for `delay`.
    async fn proxy(&self, delay: Duration) -> Proxy;
}

impl Connect for NatsCluster {
    async fn broker(&self) -> Arc<JetStream> {
        Arc::new(JetStream::connect(&self.urls()).await.unwrap())
    }

    async fn client(&self, server: usize) -> async_nats::Client {
        async_nats::connect(self.address(server)).await.unwrap()
    }

    async fn broker_at(&self, server: usize, config: JetStreamConfig) -> Arc<JetStream> {
        Arc::new(JetStream::with_connection(self.client(server).await, config).unwrap())
    }

    async fn proxy(&self, delay: Duration) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = self.address(0);
        let url = listener.local_addr().unwrap().to_string();
        let proxy = Proxy { url, is_open: watch::Sender::new(true), trigger: Arc::default() };
        let (is_open, trigger) = (proxy.is_open.clone(), Arc::clone(&proxy.trigger));
        let forward = async move |mut from: OwnedReadHalf, mut to: OwnedWriteHalf| {
            let (mut buffer, mut open) = (vec![0; 1 << 18], is_open.subscribe());
            while let Ok(count @ 1..) = from.read(&mut buffer).await {
                let is_read = |text: &mut String| String::from_utf8_lossy(&buffer[..count]).contains(&*text);
                if trigger.lock().unwrap().take_if(is_read).is_some() {
                    is_open.send_replace(false);
                }
                if !delay.is_zero() {
                    sleep(delay).await;
                }
                let _ = open.wait_for(|open| *open).await;
                let _ = to.write_all(&buffer[..count]).await;
            }
        };
        tokio::spawn(async move {
            let client = listener.accept().await.unwrap().0;
            let server = TcpStream::connect(address).await.unwrap();
            [&client, &server].iter().for_each(|socket| socket.set_nodelay(true).unwrap());
            let (client, server) = (client.into_split(), server.into_split());
            tokio::join!(forward(client.0, server.1), forward(server.0, client.1));
        });
        proxy
    }
}

/// It accepts one connection.
pub(crate) struct Proxy {
    pub(crate) url: String,
    /// While it is false, nothing passes and the connection stays open.
    pub(crate) is_open: watch::Sender<bool>,
    trigger: Arc<Mutex<Option<String>>>,
}

impl Proxy {
    /// Closes the proxy just before it would forward `text`, and returns then.
    pub(crate) async fn close_before(&self, text: &str) {
        *self.trigger.lock().unwrap() = Some(text.to_owned());
        self.is_open.subscribe().wait_for(|open| !open).await.unwrap();
    }
}
