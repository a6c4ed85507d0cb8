//! The connection to NATS. The [`JetStream`](crate::JetStream) broker and the event store of `quorate-cqrs`
//! can share one.

#[doc(hidden)]
pub mod api;
mod availability;
mod failover;
mod link;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

#[doc(no_inline)]
pub use async_nats;
use async_nats::{Client, ConnectErrorKind, ConnectOptions, Event, ServerAddr, ServerError};
use percent_encoding::percent_decode_str;
use tokio::time::{Instant, timeout};

use self::failover::{Failover, PING_INTERVAL};
use self::link::Link;
use crate::Outcome;
use crate::error::{BoxError, Error, Result};
use crate::subject::check_name;

/// A connection to NATS, and the JetStream domain to use. Clones share it.
///
/// It also converts from your own client of [`async_nats`] 0.53. Such a client keeps the server's errors to
/// itself, so a missing permission then shows as a timeout.
///
/// ```no_run
/// use quorate_messaging::nats::Connection;
/// use quorate_messaging::{JetStream, settings::JetStreamConfig};
///
/// # async fn connect() -> Result<(), quorate_messaging::Error> {
/// let connection = Connection::connect("nats://shop:secret@127.0.0.1:4222").await?.with_domain("hub")?;
/// let broker = JetStream::with_connection(connection, JetStreamConfig::default())?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Connection {
    link: Arc<dyn Link>,
    domain: Option<String>,
    violations: Violations,
    /// Limits the large messages that wait for their confirmation.
    uploads: Arc<tokio::sync::Semaphore>,
}

impl Connection {
    /// Connects to one of a comma-separated list of server URLs, and reconnects whenever needed. It leaves a
    /// server that has been silent for 8 s.
    ///
    /// A URL may have a percent-encoded `user:password@` or `token@`. The first that does serves for all
    /// servers.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed URL, [`Error::Refused`] for wrong credentials, or
    /// [`Error::Unavailable`] if no server accepts the connection.
    pub async fn connect(urls: &str) -> Result<Self> {
        let servers = parse(urls)?;
        let violations = Violations::default();
        let client = dial(&servers, &violations).await.map_err(connect_error)?;
        let link = Failover::start(client, servers, Arc::clone(&violations));
        Ok(Self { violations, ..Self::new(link) })
    }

    /// Like [`connect`](Self::connect), with options such as TLS or a credentials file. It replaces their
    /// event callback. Only async-nats reconnects then, which can take minutes to leave a frozen server.
    pub async fn connect_with(urls: &str, options: ConnectOptions) -> Result<Self> {
        let violations = Violations::default();
        let client =
            open(&parse(urls)?, options, &violations, CONNECT_TIMEOUT).await.map_err(connect_error)?;
        Ok(Self { violations, ..client.into() })
    }

    /// Uses the JetStream of another domain, such as the hub of a leaf node.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless the name has 1 to 64 ASCII letters, digits, `-` and `_`.
    pub fn with_domain(self, domain: &str) -> Result<Self> {
        check_name("domain", domain).map(|()| Self { domain: Some(domain.to_owned()), ..self })
    }

    /// The client, for other uses of NATS. [`connect`](Self::connect) replaces a client whose server goes
    /// silent, so ask again for each use.
    pub fn client(&self) -> Client {
        self.link.client()
    }

    fn new(link: impl Link) -> Self {
        let uploads = Arc::new(tokio::sync::Semaphore::new(api::UPLOAD_BYTES_MAX));
        Self { link: Arc::new(link), domain: None, violations: Arc::default(), uploads }
    }

    /// The permission error that explains why a request got no answer. One for a publish is reported once,
    /// because the operator may grant the permission.
    fn violation(&self, subject: &str) -> Option<String> {
        let mut violations = self.violations.lock().unwrap_or_else(PoisonError::into_inner);
        let publish = format!("Publish to \"{subject}\"");
        match violations.iter().position(|text| text.contains(&publish)) {
            Some(index) => violations.remove(index),
            None => {
                let inbox = self.link.inbox();
                let replies = format!("Subscription to \"{}.", inbox.rsplit_once('.')?.0);
                violations.iter().find(|text| text.contains(&replies)).cloned()
            }
        }
    }
}

impl From<Client> for Connection {
    fn from(client: Client) -> Self {
        Self::new(client)
    }
}

/// The server's latest permission errors.
type Violations = Arc<Mutex<VecDeque<String>>>;
type ConnectFailure = (ConnectErrorKind, BoxError);

/// The client does not try the other servers if one dies or freezes during the handshake. Each attempt picks
/// at random.
async fn dial(servers: &[ServerAddr], violations: &Violations) -> Result<Client, ConnectFailure> {
    let started = Instant::now();
    let mut attempts = 0;
    let limit = if servers.len() > 1 { HANDSHAKE_TIMEOUT } else { CONNECT_TIMEOUT };
    loop {
        attempts += 1;
        // The client's own limit includes the greeting, and must not end the wait first.
        let options = ConnectOptions::new().ping_interval(PING_INTERVAL).connection_timeout(2 * limit);
        match open(servers, options, violations, limit).await {
            Err((ConnectErrorKind::Io, _)) if attempts < servers.len() => {}
            Err((ConnectErrorKind::TimedOut, _)) if started.elapsed() + limit < CONNECT_TIMEOUT => {}
            result => return result,
        }
    }
}

async fn open(
    servers: &[ServerAddr],
    mut options: ConnectOptions,
    violations: &Violations,
    limit: Duration,
) -> Result<Client, ConnectFailure> {
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    options = match servers.iter().find_map(|server| Some((server.username()?, server.password()))) {
        Some((user, Some(password))) => options.user_and_password(decode(user), decode(password)),
        Some((token, None)) => options.token(decode(token)),
        None => options,
    };
    let recorded = Arc::clone(violations);
    let options = options.event_callback(move |event| {
        let mut recorded = recorded.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            Event::ServerError(ServerError::Other(text)) if text.contains("Permissions Violation") => {
                recorded.truncate(VIOLATIONS_MAX - 1);
                recorded.push_front(text);
            }
            Event::Disconnected => recorded.clear(),
            _ => {}
        }
        std::future::ready(())
    });
    match timeout(limit, options.connect(servers)).await {
        Ok(Ok(client)) => Ok(client),
        Ok(Err(error)) => Err((error.kind(), error.into())),
        Err(elapsed) => Err((ConnectErrorKind::TimedOut, elapsed.into())),
    }
}

fn connect_error((kind, source): ConnectFailure) -> Error {
    match kind {
        ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation => {
            Error::Refused(source.into())
        }
        ConnectErrorKind::Configuration => Error::Invalid { field: "urls", reason: source.to_string() },
        _ => Error::Unavailable { outcome: Outcome::NotDone, source: source.into() },
    }
}

fn parse(urls: &str) -> Result<Vec<ServerAddr>> {
    let servers: Result<_, std::io::Error> = urls.split(',').map(|url| url.trim().parse()).collect();
    servers.map_err(|error| Error::Invalid { field: "urls", reason: error.to_string() })
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
const VIOLATIONS_MAX: usize = 256;
