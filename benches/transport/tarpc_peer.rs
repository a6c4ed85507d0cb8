//! tarpc as its documentation sets it up: TCP, bincode, a task a request.

use bytes::Bytes;
use futures::StreamExt;
use tarpc::server::{BaseChannel, Channel};
use tarpc::tokio_serde::formats::Bincode;

use crate::Echo;

#[tarpc::service]
trait Peer {
    async fn echo(body: Bytes) -> Bytes;
}

#[derive(Clone)]
struct Answers;

impl Peer for Answers {
    async fn echo(self, _: tarpc::context::Context, body: Bytes) -> Bytes {
        body
    }
}

pub(crate) async fn start() -> Echo {
    let listening = tarpc::serde_transport::tcp::listen("127.0.0.1:0", Bincode::default);
    let mut listener = listening.await.expect("loopback is free");
    let address = listener.local_addr();
    tokio::spawn(async move {
        while let Some(Ok(transport)) = listener.next().await {
            let channel = BaseChannel::with_defaults(transport);
            tokio::spawn(channel.execute(Answers.serve()).for_each(|answer| async move {
                tokio::spawn(answer);
            }));
        }
    });
    let transport = tarpc::serde_transport::tcp::connect(address, Bincode::default);
    let transport = transport.await.expect("the server listens");
    let mut config = tarpc::client::Config::default();
    config.pending_request_buffer = 1024;
    let client = crate::kept(PeerClient::new(config, transport).spawn());
    crate::echo(move |body| {
        // The context's deadline is ten seconds from now.
        async move { client.echo(tarpc::context::current(), body).await.expect("the server answers") }
    })
}
