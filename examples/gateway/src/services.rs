//! The three small services behind the gateway.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::json;

use crate::body::{Body, text, typed};
use crate::config::parse_duration;
use crate::server::{Limits, Server};

/// A service. Each also answers `GET /health`, and `PUT /delay/50ms` changes its delay.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Service {
    /// `GET /users/ID` returns a user.
    Users,
    /// `GET /orders/USER` lists a user's orders, and `POST /orders/USER` accepts one.
    Orders,
    /// `GET /files/N` streams N KiB, and `POST /files/echo` streams the request body back.
    Files,
}

impl Service {
    /// Starts an instance that waits for `delay` before it answers. It names its address in `x-served-by`.
    pub async fn start(self, address: SocketAddr, delay: Duration) -> io::Result<Server> {
        let name = Arc::new(std::sync::OnceLock::<HeaderValue>::new());
        let state = (name.clone(), Arc::new(Mutex::new(delay)));
        let handler = move |request, _| {
            let (name, delay) = state.clone();
            async move {
                let mut response = self.handle(request, &delay).await;
                if let Some(name) = name.get() {
                    response.headers_mut().insert("x-served-by", name.clone());
                }
                response
            }
        };
        let server = Server::start(address, Limits::default(), handler).await?;
        name.get_or_init(|| server.address().to_string().try_into().expect("an address is visible ASCII"));
        Ok(server)
    }

    async fn handle(self, request: Request<Incoming>, delay: &Mutex<Duration>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let delay = || delay.lock().unwrap_or_else(PoisonError::into_inner);
        let path = head.uri.path().trim_start_matches('/');
        let (collection, item) = path.split_once('/').unwrap_or((path, ""));
        match (collection, &head.method) {
            ("health", _) => return text(StatusCode::OK, "ok"),
            ("delay", &Method::PUT) => {
                return match parse_duration(item) {
                    Ok(new) => {
                        *delay() = new;
                        text(StatusCode::OK, "ok")
                    }
                    Err(error) => text(StatusCode::BAD_REQUEST, error),
                };
            }
            _ => {}
        }
        let delay = *delay();
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let json = |value: serde_json::Value| typed("application/json", value.to_string() + "\n");
        let method = if head.method == Method::HEAD { Method::GET } else { head.method };
        match (self, method, collection, item.parse::<u32>()) {
            (Self::Users, Method::GET, "users", Ok(id @ 1..=3)) => {
                json(json!({ "id": id, "name": format!("user-{id}") }))
            }
            (Self::Orders, Method::GET, "orders", Ok(user)) => {
                json(json!([{ "user": user, "item": "teapot" }]))
            }
            (Self::Orders, Method::POST, "orders", Ok(user)) => {
                json(json!({ "user": user, "accepted": true }))
            }
            (Self::Files, Method::GET, "files", Ok(kib)) => {
                let chunks = (0..kib).map(|_| Ok(Frame::data(Bytes::from_static(&[b'.'; 1_024]))));
                Response::new(StreamBody::new(stream::iter(chunks)).boxed())
            }
            (Self::Files, Method::POST | Method::PUT, "files", _) if item == "echo" => {
                Response::new(body.map_err(io::Error::other).boxed())
            }
            _ => text(StatusCode::NOT_FOUND, "not found"),
        }
    }
}
