//! tonic, with what its generator would write for one unary method, and its own recommended settings:
//! `tcp_nodelay`, one channel cloned for every call, since a call borrows its client mutably, `bytes` for
//! byte strings.

use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::body::Body;
use tonic::codegen::http::{self, uri::PathAndQuery};
use tonic::codegen::{BoxFuture, Service};
use tonic::server::{NamedService, UnaryService};
use tonic::transport::{Endpoint, Server};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::Echo;

#[derive(Clone, PartialEq, prost::Message)]
struct Payload {
    #[prost(bytes = "bytes", tag = "1")]
    body: Bytes,
}

#[derive(Clone)]
struct Answers;

impl UnaryService<Payload> for Answers {
    type Response = Payload;
    type Future = BoxFuture<Response<Payload>, Status>;

    fn call(&mut self, request: Request<Payload>) -> Self::Future {
        Box::pin(async move { Ok(Response::new(request.into_inner())) })
    }
}

impl NamedService for Answers {
    const NAME: &'static str = "bench.Echo";
}

impl Service<http::Request<Body>> for Answers {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(async move {
            let codec = ProstCodec::<Payload, Payload>::default();
            Ok(tonic::server::Grpc::new(codec).unary(Answers, request).await)
        })
    }
}

pub(crate) async fn start() -> Echo {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("loopback is free");
    let address = listener.local_addr().expect("it is bound");
    let incoming = futures::StreamExt::inspect(TcpListenerStream::new(listener), |stream| {
        if let Ok(stream) = stream {
            stream.set_nodelay(true).expect("the socket is new");
        }
    });
    tokio::spawn(Server::builder().add_service(Answers).serve_with_incoming(incoming));
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("the address is one");
    let channel = endpoint.tcp_nodelay(true).connect().await.expect("the server listens");
    crate::echo(move |body| {
        let channel = channel.clone();
        async move {
            let mut client = tonic::client::Grpc::new(channel);
            client.ready().await.expect("the channel stands");
            let mut request = Request::new(Payload { body });
            request.set_timeout(Duration::from_secs(10));
            let path = PathAndQuery::from_static("/bench.Echo/Echo");
            let codec = ProstCodec::<Payload, Payload>::default();
            client.unary(request, path, codec).await.expect("the server answers").into_inner().body
        }
    })
}
