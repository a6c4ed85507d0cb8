//! The `http` feature, used through axum and hyper.

mod body;
mod client;
mod forwarded;
mod load_shed;
mod rate_limit;
mod readiness;
mod until_body_ends;

use std::net::SocketAddr;

use axum::Router;
use axum::body::Body;
use http::{Request, Response};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use tower::ServiceExt;

async fn send(app: &Router, request: http::request::Builder) -> Response<Body> {
    app.clone().oneshot(request.body(Body::empty()).expect("a valid request")).await.expect("infallible")
}

fn grpc_request() -> http::request::Builder {
    Request::post("/").header("content-type", "application/grpc+proto")
}

/// Serves `app` on loopback and returns its URL.
async fn serve(app: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
    tokio::spawn(
        axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).into_future(),
    );
    url
}

fn hyper_client() -> Client<HttpConnector, String> {
    Client::builder(TokioExecutor::new()).build_http()
}
