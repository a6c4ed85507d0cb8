//! What is needed of a NATS client. A plain client implements it, and so does one that fails over.

use std::fmt::Debug;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use async_nats::connection::State;
use async_nats::{Client, HeaderMap, Message, Request, RequestErrorKind, ServerInfo};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{SinkExt, StreamExt};

use crate::error::BoxError;

pub(super) type Answer = BoxFuture<'static, Result<Option<Bytes>, BoxError>>;

#[async_trait]
pub(super) trait Link: Debug + Send + Sync + 'static {
    /// Waits for the answer without a time limit. Returns `None` if nothing subscribes to the subject.
    fn request(self: Arc<Self>, subject: String, headers: Option<HeaderMap>, body: Bytes) -> Answer;

    async fn send(&self, subject: String, reply: String, body: Bytes) -> Result<(), BoxError>;

    async fn subscribe(&self, subject: String) -> Result<BoxStream<'static, Message>, BoxError>;

    fn inbox(&self) -> String;

    fn is_connected(&self) -> bool;

    /// Whether the client was drained or has given up reconnecting. It may still count as connected.
    fn is_closed(&self) -> bool;

    /// Waits until what is queued has been written to the socket.
    async fn flush(&self) -> Result<(), BoxError>;

    fn server(&self) -> Server;

    fn client(&self) -> Client;
}

/// The server that the client last connected to. All is empty before the first connection.
pub(super) struct Server {
    pub(super) version: String,
    pub(super) payload_max: usize,
    pub(super) is_clustered: bool,
    pub(super) domain: Option<String>,
}

#[async_trait]
impl Link for Client {
    fn request(self: Arc<Self>, subject: String, headers: Option<HeaderMap>, body: Bytes) -> Answer {
        let mut request = Request::new().payload(body).timeout(None);
        request.headers = headers;
        Box::pin(async move {
            match self.send_request(subject, request).await {
                Ok(answer) => Ok(Some(answer.payload)),
                Err(error) if error.kind() == RequestErrorKind::NoResponders => Ok(None),
                Err(error) => Err(error.into()),
            }
        })
    }

    async fn send(&self, subject: String, reply: String, body: Bytes) -> Result<(), BoxError> {
        Ok(self.publish_with_reply(subject, reply, body).await?)
    }

    async fn subscribe(&self, subject: String) -> Result<BoxStream<'static, Message>, BoxError> {
        Ok(Client::subscribe(self, subject).await?.boxed())
    }

    fn client(&self) -> Client {
        self.clone()
    }

    fn inbox(&self) -> String {
        self.new_inbox()
    }

    fn is_connected(&self) -> bool {
        self.connection_state() == State::Connected
    }

    fn is_closed(&self) -> bool {
        let room = self.clone().poll_ready_unpin(&mut Context::from_waker(Waker::noop()));
        matches!(room, Poll::Ready(Err(_)))
    }

    async fn flush(&self) -> Result<(), BoxError> {
        Ok(Client::flush(self).await?)
    }

    fn server(&self) -> Server {
        let ServerInfo { version, max_payload, cluster, domain, .. } = self.server_info();
        Server { version, payload_max: max_payload, is_clustered: cluster.is_some(), domain }
    }
}
