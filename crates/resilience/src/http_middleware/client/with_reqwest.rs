//! Conversions between reqwest's types and those of `http`.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http::request::Parts;
use http::{Request, Response};
use http_body::Body;
use reqwest::{ResponseBuilderExt, Url};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;
use tower_layer::Layer;
use tower_service::Service;

use super::body::Replay;
use super::error::Summary;
use super::redirect::{Holder, LentBody, YieldWatch};
use super::{BoxError, BoxFuture, ClientError, ClientService, REPLAY_LIMIT, ReplayBody, proof};

/// Lets a reqwest client take `http` requests.
#[derive(Clone, Debug)]
pub struct Reqwest<S> {
    inner: S,
    /// A longer body goes to reqwest as a stream, which shows the caller's timers that the upload advances.
    bytes_max: usize,
    /// The same for a request with a timeout of its own, which no upload extends.
    timed_bytes_max: usize,
    /// When the request's own timeout ends. reqwest would start it again for each attempt.
    deadline: Option<Instant>,
}

impl<S> Reqwest<S> {
    /// For the balanced client, whose timers follow a long upload.
    pub fn new(inner: S, attempt_timeout: Option<Duration>) -> Self {
        let bytes_max = REPLAY_LIMIT;
        let timed_bytes_max = if attempt_timeout.is_some() { bytes_max } else { usize::MAX };
        Self { inner, bytes_max, timed_bytes_max, deadline: None }
    }

    /// Converts the head, and gives it the time that is left.
    fn convert(&self, head: Parts) -> Result<reqwest::Request, BoxError> {
        let mut request = reqwest::Request::try_from(Request::from_parts(head, reqwest::Body::default()))?;
        if let Some(deadline) = self.deadline {
            *request.timeout_mut() = Some(deadline.saturating_duration_since(Instant::now()));
        }
        Ok(request)
    }
}

impl<S> Service<Request<ReplayBody>> for Reqwest<S>
where
    S: Service<reqwest::Request, Response = reqwest::Response, Error: Into<BoxError>, Future: Send + 'static>,
{
    type Response = Response<reqwest::Body>;
    type Error = BoxError;
    type Future = BoxFuture<Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, request: Request<ReplayBody>) -> Self::Future {
        self.start(request).unwrap_or_else(|error| Box::pin(std::future::ready(Err(error))))
    }
}

impl<S> Reqwest<S>
where
    S: Service<reqwest::Request, Response = reqwest::Response, Error: Into<BoxError>, Future: Send + 'static>,
{
    fn start(&mut self, request: Request<ReplayBody>) -> Result<Sending, BoxError> {
        let (mut head, body) = request.into_parts();
        let lent = LentBody::new(&mut head.extensions);
        let mut request = self.convert(head)?;
        let bytes_max = if request.timeout().is_some() { self.timed_bytes_max } else { self.bytes_max };
        // reqwest repeats a request after 307, 308 or a refused HTTP/2 stream only if it has the bytes.
        let Some(bytes) = body.to_bytes(bytes_max)? else {
            *request.body_mut() = Some(reqwest::Body::wrap(body));
            let response = self.inner.call(request);
            return Ok(Box::pin(async move { response.await.map(to_http).map_err(Into::into) }));
        };
        *request.body_mut() = Some(lent.lend(bytes));
        let response = self.inner.call(request);
        Ok(Box::pin(await_lent(async move { response.await.map_err(Into::into) }, lent, body)))
    }
}

type Sending = BoxFuture<Result<Response<reqwest::Body>, BoxError>>;

/// Awaits the response to a body of bytes, and tells `body` if an error proves that the request was not sent.
async fn await_lent(
    response: impl Future<Output = Result<reqwest::Response, BoxError>>,
    lent: LentBody,
    body: ReplayBody,
) -> Result<Response<reqwest::Body>, BoxError> {
    // Tokio's budget would make the future yield, which looks like a redirect.
    let mut response = pin!(unconstrained(response));
    let mut has_yielded = false;
    let mut has_waited = false;
    let mut holder = Holder::Unknown;
    let result = poll_fn(|cx| {
        // The poll that fails may drop the bytes itself, so the check comes before it.
        holder = lent.holder();
        let watch = YieldWatch::new(cx.waker());
        let polled = response.as_mut().poll(&mut Context::from_waker(&watch.waker()));
        has_yielded |= polled.is_pending() && watch.has_woken_itself();
        has_waited |= polled.is_pending();
        polled
    })
    .await;
    let error = match result {
        Ok(response) => return Ok(to_http(response)),
        Err(error) => error,
    };
    let is_unsent = match holder {
        _ if lent.was_dropped_elsewhere() => false,
        _ if !has_waited => proof::is_invalid_request(&*error) || proof::is_unsent(&*error),
        Holder::Middleware => proof::declares_not_sent(&*error) == Some(true),
        Holder::Reqwest => {
            // Any other error may come from what a middleware did after the response.
            let is_from_reqwest = proof::causes(&*error).any(|cause| cause.is::<reqwest::Error>());
            is_from_reqwest && !has_yielded && proof::is_unsent(&*error)
        }
        Holder::Unknown => false,
    };
    if is_unsent {
        body.mark_unsent();
    }
    Err(error)
}

fn to_http(response: reqwest::Response) -> Response<reqwest::Body> {
    let url = response.url().clone();
    let mut response = Response::from(response);
    response.extensions_mut().insert(url);
    response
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
        let deadline = limit.and_then(|limit| Instant::now().checked_add(limit));
        let ready = Reqwest {
            inner: std::mem::replace(&mut self.inner, clone),
            bytes_max: usize::MAX,
            timed_bytes_max: usize::MAX,
            deadline,
        };
        let mut service = self.layer.clone().with_body(|body| body).layer(ready);
        let response =
            from_reqwest(request, REPLAY_LIMIT).map(|(parts, body)| service.send(parts, body, limit));
        Box::pin(async move { Ok(to_reqwest(response?.await?.map(reqwest::Body::wrap), url)) })
    }
}
