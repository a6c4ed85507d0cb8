//! One request to one backend, up to the response head.

use std::fmt;
use std::io;
use std::mem::replace;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt;
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::{Body as _, Incoming};
use quorate_balance::NoBackend;
use quorate_balance::retry::{Failure, Outcome};
use quorate_resilience::http_middleware::{BodyEnd, GuardedBody};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::body::{Body, BoxError, Relay, full, text};
use crate::pool::{Connection, Pool, connect};
use crate::wire::{Interim, Outgoing};

/// A request on its way to a backend.
pub(crate) struct Forward {
    pub(crate) head: Parts,
    pub(crate) payload: Payload,
    /// Time spent waiting for a body, which does not count towards the limit for starting a retry.
    pub(crate) body_wait: Duration,
    /// Absent if the client gets no 1xx responses.
    interim: Option<Interim>,
    /// Told of a backend's 100, if the client expects one.
    continued: Option<Arc<Notify>>,
}

/// A request's body.
pub(crate) enum Payload {
    /// The client waits for 100, which hyper sends when the body is first read.
    Expected(Relay),
    Buffered(Bytes),
    /// It can be sent only once. The channel closes when hyper has finished with it, and says whether it was
    /// complete.
    Streamed(Option<Body>, watch::Receiver<bool>),
}

#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    pub(crate) connect: Duration,
    pub(crate) head: Duration,
    pub(crate) idle: Duration,
}

/// Why an attempt gave no good response.
pub(crate) enum Failed {
    /// Nothing was sent, so any request may go to another backend.
    Unsent(BoxError),
    /// The connection broke, or the response was malformed.
    Broken(BoxError),
    /// A pooled connection closed before the response.
    Stale(BoxError),
    TimedOut,
    Status(Box<Response<Body>>),
    /// The client's body broke off or stalled, which is not the backend's fault.
    Client,
    NoBackend(NoBackend),
}

/// What must live until a response has been read.
pub(crate) struct Exchange {
    connection: Connection,
    /// Dropping it fails a body that the backend has refused, which closes the connection.
    _refused: Option<oneshot::Sender<Body>>,
    is_reusable: bool,
    upload: Option<watch::Receiver<bool>>,
}

impl Payload {
    /// Buffers a short body, so that its request can be retried.
    pub(crate) async fn read(body: Relay) -> Result<Self, Failed> {
        if !body.is_short() {
            return Ok(Self::stream(body));
        }
        let limit = body.idle_timeout;
        let collected = tokio::time::timeout(limit, body.collect()).await;
        Ok(Self::Buffered(collected.ok().and_then(Result::ok).ok_or(Failed::Client)?.to_bytes()))
    }

    fn stream(body: Relay) -> Self {
        let (sending, sent) = watch::channel(false);
        let on_end = move |end: BodyEnd<'_>| {
            sending.send_replace(matches!(end, BodyEnd::Complete | BodyEnd::Trailers(_)));
        };
        Self::Streamed(Some(GuardedBody::on_end(body, on_end).boxed()), sent)
    }

    fn take(&mut self) -> Body {
        match self {
            Self::Buffered(bytes) => full(bytes.clone()),
            Self::Streamed(body, _) => body.take().expect("a stream is put back unless it was sent"),
            Self::Expected(_) => unreachable!("an expected body is read before it is sent"),
        }
    }

    fn upload(&self) -> Option<watch::Receiver<bool>> {
        if let Self::Streamed(_, sent) = self { Some(sent.clone()) } else { None }
    }
}

impl Forward {
    pub(crate) fn new(head: Parts, payload: Payload, interim: Option<Interim>) -> Self {
        let continued = matches!(payload, Payload::Expected(_)).then(Arc::default);
        Self { head, payload, body_wait: Duration::ZERO, interim, continued }
    }

    /// Whether it may be sent again although a backend may have received it.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.head.method.is_idempotent() && !matches!(self.payload, Payload::Streamed(..))
    }

    /// Returns a copy for one of several concurrent attempts, if the request allows those.
    pub(crate) fn copy(&self) -> Option<Self> {
        match &self.payload {
            Payload::Buffered(bytes) if self.is_repeatable() => {
                let copy =
                    Self::new(self.head.clone(), Payload::Buffered(bytes.clone()), self.interim.clone());
                Some(Self { continued: self.continued.clone(), ..copy })
            }
            _ => None,
        }
    }

    /// Sends it to one backend. If a pooled connection is closed before it takes the request, a new one is
    /// opened.
    pub(crate) async fn send(
        &mut self,
        pool: &Pool,
        limits: Timeouts,
    ) -> Result<(Response<Incoming>, Exchange), Failed> {
        let deadline = Instant::now() + limits.head;
        let is_stream = match &self.payload {
            Payload::Expected(body) => !body.is_short(),
            payload => matches!(payload, Payload::Streamed(..)),
        };
        // A stream could not be replayed after a stale connection.
        let mut pooled = if is_stream { None } else { pool.take(limits.connect).await };
        loop {
            let is_pooled = pooled.is_some();
            let connection = match pooled.take() {
                Some(connection) => Ok(connection),
                None => Box::pin(connect(pool.address, limits.connect, limits.idle)).await,
            };
            let result = match connection {
                Ok(connection) => self.send_on(connection, deadline, limits.head).await,
                Err(error) => Err(Failed::Unsent(error.into())),
            };
            match result {
                Err(Failed::Unsent(_)) if is_pooled => {}
                Err(Failed::Broken(error)) if is_pooled && !is_malformed(&error) => {
                    // The other idle connections are at least as old.
                    pool.clear();
                    return Err(Failed::Stale(error));
                }
                result => return result,
            }
        }
    }

    async fn send_on(
        &mut self,
        mut connection: Connection,
        mut deadline: Instant,
        limit: Duration,
    ) -> Result<(Response<Incoming>, Exchange), Failed> {
        let (request, mut deferred) = self.request();
        let request = request.map(|body| Outgoing::new(body, Some(&connection.outbox)));
        let mut response = pin!(connection.sender.try_send_request(request));
        let mut early = None;
        if deferred.is_some() {
            let start = Instant::now();
            early = Box::pin(self.negotiate(response.as_mut(), &mut deferred, limit)).await?;
            self.body_wait += start.elapsed();
            deadline = Instant::now() + limit;
        }
        let upload = self.payload.upload();
        if let Some(mut upload) = upload.clone().filter(|_| early.is_none()) {
            // An upload may take as long as it keeps moving.
            tokio::select! {
                biased;
                result = &mut response => early = Some(result),
                _ = Box::pin(upload.changed()) => deadline = Instant::now() + limit,
            }
        }
        let result = match early {
            Some(result) => result,
            None => timeout_at(deadline, response).await.map_err(|_| Failed::TimedOut)?,
        };
        let mut error = match result {
            Ok(response) => {
                // Otherwise the response may end before the request.
                let is_reusable = matches!(self.payload, Payload::Buffered(_));
                return Ok((response, Exchange { connection, _refused: deferred, is_reusable, upload }));
            }
            Err(error) => error,
        };
        let (unsent, error) = (error.take_message(), error.into_error());
        let Some(unsent) = unsent else {
            return Err(if error.is_user() { Failed::Client } else { Failed::Broken(error.into()) });
        };
        if let Payload::Streamed(body, _) = &mut self.payload {
            *body = Some(unsent.into_body().body);
        }
        Err(Failed::Unsent(error.into()))
    }

    /// If the client waits for 100, the request's body comes later, through the returned channel.
    fn request(&mut self) -> (Request<Body>, Option<oneshot::Sender<Body>>) {
        let mut head = self.head.clone();
        let (body, deferred) = match &mut self.payload {
            Payload::Expected(body) => {
                head.headers.extend(body.size_hint().exact().map(|length| (CONTENT_LENGTH, length.into())));
                let (deferred, body) = oneshot::channel::<Body>();
                let frames = body.map_ok(BodyStream::new).map_err(io::Error::other).try_flatten_stream();
                (StreamBody::new(frames).boxed(), Some(deferred))
            }
            payload => (payload.take(), None),
        };
        let mut request = Request::from_parts(head, body);
        if let Some(interim) = self.interim.clone() {
            let continued = self.continued.clone();
            hyper::ext::on_informational(&mut request, move |response| match &continued {
                Some(continued) if response.status() == StatusCode::CONTINUE => continued.notify_one(),
                _ => interim.send(response.status(), response.headers().clone()),
            });
        }
        (request, deferred)
    }

    /// Lets the backend decide on an expected body (RFC 9110, section 10.1.1). Returns its response, if that
    /// came first.
    async fn negotiate<E>(
        &mut self,
        response: Pin<&mut impl Future<Output = Result<Response<Incoming>, E>>>,
        deferred: &mut Option<oneshot::Sender<Body>>,
        limit: Duration,
    ) -> Result<Option<Result<Response<Incoming>, E>>, Failed> {
        let continued = self.continued.clone().unwrap_or_default();
        let early = tokio::select! {
            biased;
            result = response => Some(result),
            () = continued.notified() => None,
            () = sleep(limit.min(CONTINUE_WAIT)) => None,
        };
        if early.as_ref().is_some_and(|result| !result.as_ref().is_ok_and(|it| it.status().is_success())) {
            return Ok(early);
        }
        if let Payload::Expected(body) = replace(&mut self.payload, Payload::Buffered(Bytes::new())) {
            // After an early success, the client may send the body or not.
            self.payload = if early.is_some() { Payload::stream(body) } else { Payload::read(body).await? };
        }
        if let Some(deferred) = deferred.take() {
            // If the connection has closed meanwhile, the response reports it.
            let _ = deferred.send(self.payload.take());
        }
        Ok(early)
    }
}

impl Exchange {
    /// Returns the connection after a complete response.
    pub(crate) fn finish(self, pool: &Pool) {
        if self.is_reusable {
            pool.put(self.connection);
        }
    }

    /// Whether the client has sent its whole body. If not, a broken response may be the client's fault.
    pub(crate) fn is_uploaded(&self) -> bool {
        self.upload.as_ref().is_none_or(|upload| *upload.borrow())
    }
}

impl Failed {
    pub(crate) fn failure(&self) -> Failure {
        match self {
            Self::Unsent(_) | Self::NoBackend(_) => Failure::new(Outcome::NotDone),
            Self::Broken(_) | Self::Stale(_) | Self::Status(_) => Failure::new(Outcome::Unknown),
            Self::TimedOut => Failure::timeout(),
            Self::Client => Failure::permanent(Outcome::Unknown),
        }
    }

    pub(crate) fn into_response(self) -> Response<Body> {
        match self {
            Self::Status(response) => *response,
            Self::Unsent(_) => text(StatusCode::SERVICE_UNAVAILABLE, "no backend accepted a connection"),
            Self::NoBackend(error) => text(StatusCode::SERVICE_UNAVAILABLE, error),
            Self::Broken(_) | Self::Stale(_) => {
                text(StatusCode::BAD_GATEWAY, "the backend failed; the request may have taken effect")
            }
            Self::TimedOut => {
                text(StatusCode::GATEWAY_TIMEOUT, "the backend timed out; the request may have taken effect")
            }
            Self::Client => text(StatusCode::BAD_REQUEST, self),
        }
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsent(error) => write!(f, "cannot connect: {error}"),
            Self::Broken(error) | Self::Stale(error) => {
                write!(f, "no valid response: {error}")?;
                error.source().map_or(Ok(()), |source| write!(f, ": {source}"))
            }
            Self::TimedOut => f.write_str("timed out"),
            Self::Status(response) => write!(f, "answered {}", response.status()),
            Self::Client => f.write_str("the request body broke off or stalled"),
            Self::NoBackend(error) => error.fmt(f),
        }
    }
}

fn is_malformed(error: &BoxError) -> bool {
    error.downcast_ref().is_some_and(hyper::Error::is_parse)
}

/// How long a backend may take to send 100. Some never do.
const CONTINUE_WAIT: Duration = Duration::from_secs(1);
