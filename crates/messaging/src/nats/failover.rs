//! A client that is replaced when its server goes silent.
//!
//! async-nats keeps a silent server for several pings, and may then try the same one again. So a new client
//! takes over.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_nats::{Client, HeaderMap, Message, ServerAddr};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::sync::watch;
use tokio::time::sleep;

use super::link::{Answer, Link, Server};
use super::{Violations, dial};
use crate::error::BoxError;

#[derive(Debug)]
pub(super) struct Failover(watch::Receiver<Arc<Client>>);

impl Failover {
    /// `client` must ping each [`PING_INTERVAL`] while it is idle.
    pub(super) fn start(client: Client, servers: Vec<ServerAddr>, violations: Violations) -> Self {
        let (sender, current) = watch::channel(Arc::new(client));
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = replace_silent(&sender, &servers, &violations) => {}
            }
        });
        Self(current)
    }

    fn current(&self) -> Arc<Client> {
        self.0.borrow().clone()
    }
}

async fn replace_silent(current: &watch::Sender<Arc<Client>>, given: &[ServerAddr], violations: &Violations) {
    loop {
        let client = current.borrow().clone();
        let statistics = client.statistics();
        let mut received = 0;
        let mut silent = 0;
        // Counting pauses ignores the time in which this process was stalled itself.
        while silent < SILENT_SECONDS_MAX {
            sleep(Duration::from_secs(1)).await;
            let before = std::mem::replace(&mut received, statistics.in_bytes.load(Ordering::Relaxed));
            silent = if received == before { silent + 1 } else { 0 };
        }
        let discovered = client.server_info().connect_urls.into_iter().filter_map(|url| url.parse().ok());
        let servers = Vec::from_iter(given.iter().cloned().chain(discovered));
        if let Ok(new) = dial(&servers, violations).await {
            tracing::warn!("the NATS server went silent; made a new connection");
            current.send_replace(Arc::new(new));
        }
    }
}

#[async_trait]
impl Link for Failover {
    fn request(self: Arc<Self>, subject: String, headers: Option<HeaderMap>, body: Bytes) -> Answer {
        Link::request(self.current(), subject, headers, body)
    }

    async fn send(&self, subject: String, reply: String, body: Bytes) -> Result<(), BoxError> {
        self.current().send(subject, reply, body).await
    }

    async fn subscribe(&self, subject: String) -> Result<BoxStream<'static, Message>, BoxError> {
        let mut current = self.0.clone();
        let client = current.borrow_and_update().clone();
        let state = (client.subscribe(subject.clone()).await?, current, subject);
        let messages = stream::unfold(state, async |(mut messages, mut current, subject)| {
            loop {
                tokio::select! {
                    biased;
                    message = messages.next() => return Some((message?, (messages, current, subject))),
                    Ok(()) = current.changed() => {}
                }
                let client = current.borrow_and_update().clone();
                messages = client.subscribe(subject.clone()).await.ok()?;
            }
        });
        Ok(messages.fuse().boxed())
    }

    fn inbox(&self) -> String {
        self.0.borrow().inbox()
    }

    fn is_connected(&self) -> bool {
        self.0.borrow().is_connected()
    }

    /// A closed client is silent, so it is replaced.
    fn is_closed(&self) -> bool {
        false
    }

    async fn flush(&self) -> Result<(), BoxError> {
        Link::flush(&*self.current()).await
    }

    fn server(&self) -> Server {
        self.0.borrow().server()
    }

    fn client(&self) -> Client {
        Client::clone(&self.current())
    }
}

pub(super) const PING_INTERVAL: Duration = Duration::from_secs(4);
const SILENT_SECONDS_MAX: u32 = 8;
