//! What is needed of a NATS client, for each supported version of async-nats. Messages have the types of
//! 0.46.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use async_nats::{HeaderMap, Message};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{SinkExt, StreamExt};

use super::Connection;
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

    /// `None` for another version than 0.46.
    fn client(&self) -> Option<async_nats::Client>;
}

/// The server that the client last connected to. All is empty before the first connection.
pub(super) struct Server {
    pub(super) version: String,
    pub(super) payload_max: usize,
    pub(super) is_clustered: bool,
    pub(super) domain: Option<String>,
}

macro_rules! link {
    ($nats:ident, $headers_out:expr, $message_in:expr) => {
        impl From<$nats::Client> for Connection {
            fn from(client: $nats::Client) -> Self {
                Self::new(client)
            }
        }

        #[async_trait]
        impl Link for $nats::Client {
            fn request(self: Arc<Self>, subject: String, headers: Option<HeaderMap>, body: Bytes) -> Answer {
                let mut request = $nats::Request::new().payload(body).timeout(None);
                request.headers = headers.map($headers_out);
                Box::pin(async move {
                    match self.send_request(subject, request).await {
                        Ok(answer) => Ok(Some(answer.payload)),
                        Err(error) if error.kind() == $nats::RequestErrorKind::NoResponders => Ok(None),
                        Err(error) => Err(error.into()),
                    }
                })
            }

            async fn send(&self, subject: String, reply: String, body: Bytes) -> Result<(), BoxError> {
                Ok(self.publish_with_reply(subject, reply, body).await?)
            }

            async fn subscribe(&self, subject: String) -> Result<BoxStream<'static, Message>, BoxError> {
                Ok($nats::Client::subscribe(self, subject).await?.map($message_in).boxed())
            }

            fn client(&self) -> Option<async_nats::Client> {
                (self as &dyn Any).downcast_ref().cloned()
            }

            fn inbox(&self) -> String {
                self.new_inbox()
            }

            fn is_connected(&self) -> bool {
                self.connection_state() == $nats::connection::State::Connected
            }

            // A command would tell too, but each one delays the client's next ping.
            fn is_closed(&self) -> bool {
                let room = self.clone().poll_ready_unpin(&mut Context::from_waker(Waker::noop()));
                matches!(room, Poll::Ready(Err(_)))
            }

            async fn flush(&self) -> Result<(), BoxError> {
                Ok($nats::Client::flush(self).await?)
            }

            fn server(&self) -> Server {
                let $nats::ServerInfo { version, max_payload, cluster, domain, .. } = self.server_info();
                Server { version, payload_max: max_payload, is_clustered: cluster.is_some(), domain }
            }
        }
    };
}

link!(async_nats, std::convert::identity, std::convert::identity);

#[cfg(feature = "async-nats-053")]
mod v053 {
    use super::*;

    macro_rules! convert {
        ($headers:expr, $nats:ident) => {{
            let mut converted = $nats::HeaderMap::new();
            for (name, values) in $headers.iter() {
                values.iter().for_each(|value| converted.append(name.to_string(), value.as_str()));
            }
            converted
        }};
    }

    fn message_in(message: async_nats_053::Message) -> Message {
        Message {
            subject: message.subject.into_string().into(),
            reply: message.reply.map(|reply| reply.into_string().into()),
            payload: message.payload,
            headers: message.headers.map(|headers| convert!(headers, async_nats)),
            status: message.status.and_then(|status| status.as_u16().try_into().ok()),
            description: message.description,
            length: message.length,
        }
    }

    link!(async_nats_053, |headers: HeaderMap| convert!(headers, async_nats_053), message_in);
}
