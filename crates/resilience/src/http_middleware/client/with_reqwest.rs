//! Conversions between reqwest's types and those of `http`.

use std::task::{Context, Poll};

use http::request::Parts;
use http::{Request, Response};
use http_body::Body;
use reqwest::{ResponseBuilderExt, Url};
use tower_layer::Layer;
use tower_service::Service;

use super::body::Replay;
use super::error::Summary;
use super::{BoxError, BoxFuture, ClientError, ClientService, REPLAY_LIMIT, ReplayBody, proof};

/// Lets a reqwest client take `http` requests.
#[derive(Clone, Debug)]
pub struct Reqwest<S>(pub S);

impl<S> Service<Request<ReplayBody>> for Reqwest<S>
where
    S: Service<reqwest::Request, Response = reqwest::Response, Error: Into<BoxError>, Future: Send + 'static>,
{
    type Response = Response<reqwest::Body>;
    type Error = BoxError;
    type Future = BoxFuture<Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, request: Request<ReplayBody>) -> Self::Future {
        // reqwest repeats a body after 307 and 308 only if it has the bytes. But then nothing shows whether they were
        // sent, which decides whether a request that is not idempotent may be retried.
        let is_idempotent = proof::is_idempotent(request.method(), request.headers());
        let request = request.map(|body| match is_idempotent.then(|| body.to_bytes()).flatten() {
            Some(bytes) => reqwest::Body::from(bytes),
            None => reqwest::Body::wrap(body),
        });
        let response = reqwest::Request::try_from(request).map(|request| self.0.call(request));
        Box::pin(async move {
            let response = response?.await.map_err(Into::into)?;
            let url = response.url().clone();
            let mut response = Response::from(response);
            response.extensions_mut().insert(url);
            Ok(response)
        })
    }
}

/// Splits a request into its head and its body.
///
/// # Errors
///
/// If the URL is not a valid `Uri`.
pub fn from_reqwest(request: reqwest::Request, limit: usize) -> Result<(Parts, Replay), ClientError> {
    let request = Request::<reqwest::Body>::try_from(request);
    let (parts, body) = request.map_err(|error| Summary::not_started(false).because(error))?.into_parts();
    Ok((parts, in_memory(body).map_or_else(|body| Replay::new(body, limit), Replay::from_bytes)))
}

/// Takes the bytes of a body that is in memory, without copying them.
fn in_memory(mut body: reqwest::Body) -> Result<bytes::Bytes, reqwest::Body> {
    if body.as_bytes().is_none() {
        return Err(body);
    }
    match std::pin::Pin::new(&mut body).poll_frame(&mut Context::from_waker(std::task::Waker::noop())) {
        Poll::Ready(Some(Ok(frame))) => Ok(frame.into_data().unwrap_or_default()),
        Poll::Ready(None) => Ok(bytes::Bytes::new()),
        _ => Err(body),
    }
}

/// Converts a response. Its URL is the one that reqwest reached, or else `url`.
pub fn to_reqwest(mut response: Response<reqwest::Body>, url: Url) -> reqwest::Response {
    let url = response.extensions_mut().remove().unwrap_or(url);
    if let Ok(mut carrier) = Response::builder().url(url).body(()) {
        response.extensions_mut().extend(std::mem::take(carrier.extensions_mut()));
    }
    response.into()
}

impl<S> Service<reqwest::Request> for ClientService<S>
where
    S: Service<reqwest::Request, Response = reqwest::Response, Error: Into<BoxError>, Future: Send>,
    S: Clone + Send + 'static,
{
    type Response = reqwest::Response;
    type Error = ClientError;
    type Future = BoxFuture<Result<reqwest::Response, ClientError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        self.inner.poll_ready(cx).map_err(|error| Summary::not_started(false).because(error))
    }

    fn call(&mut self, request: reqwest::Request) -> Self::Future {
        let clone = self.inner.clone();
        let url = request.url().clone();
        let limit = request.timeout().copied();
        let ready = Reqwest(std::mem::replace(&mut self.inner, clone));
        let mut service = self.layer.clone().with_body(|body| body).layer(ready);
        let response =
            from_reqwest(request, REPLAY_LIMIT).map(|(parts, body)| service.send(parts, body, limit));
        Box::pin(async move { Ok(to_reqwest(response?.await?.map(reqwest::Body::wrap), url)) })
    }
}
