//! The task that accepts connections and runs their handshakes.

mod places;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{BootId, NodeId, Rng};
use quorate_transport::Refusal;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::Instrument;

use self::places::{Place, Places};
use crate::endpoint::Shared;
use crate::frame::FrameReader;
use crate::handshake::{self, Class, HandshakeError, Hello, Objection};
use crate::inbound::Inbound;
use crate::seldom::Seldom;
use crate::telemetry;
use crate::{Accepted, Acceptor, Stream};

pub(crate) struct Listener {
    shared: Arc<Shared>,
    closing: watch::Receiver<bool>,
    /// Connections whose handshake isn't done.
    handshakes: JoinSet<Option<Arrived>>,
    arrivals: Vec<AbortHandle>,
    connections: JoinSet<()>,
    /// Of each peer, the newest connection of each class.
    newest: BTreeMap<(NodeId, Class), Served>,
    places: Arc<Places>,
    rng: Rng,
}

/// A connection whose handshake is done.
struct Arrived {
    stream: Stream,
    reader: FrameReader,
    theirs: Hello,
    place: Place,
    /// The number of the connection.
    arrival: u64,
}

struct Served {
    boot: BootId,
    /// Its task, and that of a predecessor which is being ended in order.
    tasks: Vec<AbortHandle>,
    /// The ends of its task and of those that it replaced: no sender is left then.
    ends: Vec<watch::Receiver<()>>,
}

impl Served {
    /// Whether any of its tasks goes on.
    fn is_living(&self) -> bool {
        self.tasks.iter().any(|task| !task.is_finished())
    }
}

impl Listener {
    pub(crate) fn new(shared: Arc<Shared>, closing: watch::Receiver<bool>) -> Self {
        let places = Arc::new(Places::new(shared.config.connections_max));
        let rng = shared.fork_rng();
        Self {
            shared,
            closing,
            handshakes: JoinSet::new(),
            arrivals: Vec::new(),
            connections: JoinSet::new(),
            newest: BTreeMap::new(),
            places,
            rng,
        }
    }

    /// Accepts until the endpoint is closing, then waits for what is in progress.
    pub(crate) async fn run(mut self, acceptor: impl Acceptor) {
        let mut closing = self.closing.clone();
        let mut failing = Failing::default();
        loop {
            tokio::select! {
                biased;
                () = closed(&mut closing) => break,
                Some(arrived) = self.handshakes.join_next() => {
                    if let Ok(Some(arrived)) = arrived {
                        self.admit(arrived);
                    }
                }
                Some(_) = self.connections.join_next() => {}
                accepted = failing.accept(&acceptor) => match accepted {
                    Ok(accepted) => {
                        failing.resume = None;
                        self.welcome(accepted);
                    }
                    Err(error) => failing.note(&error),
                }
            }
        }
        drop(acceptor);
        self.handshakes.abort_all();
        while self.connections.join_next().await.is_some() {}
    }

    /// Starts a handshake, evicting a random one at the limit. Evicting the oldest would let a connection flood starve
    /// all others.
    fn welcome(&mut self, accepted: Accepted) {
        self.arrivals.retain(|arrival| !arrival.is_finished());
        if self.arrivals.len() >= self.shared.config.handshakes_max {
            let drawn = self.rng.index(self.arrivals.len());
            self.arrivals.swap_remove(drawn).abort();
        }
        let (shared, places) = (self.shared.clone(), self.places.clone());
        let arrival = shared.boots.arrival();
        self.arrivals.push(self.handshakes.spawn(async move {
            let Accepted { origin, open } = accepted;
            let arriving = async {
                let mut stream = open.await?;
                let mut reader = FrameReader::new(0);
                let mut place = None;
                // Reserve the slot before replying, so that an accepted peer is not then disconnected.
                let object = |theirs: &Hello| {
                    if shared.boots.is_old(&theirs.met(arrival)) {
                        return Objection::OldBoot;
                    }
                    place = places.take(theirs.identity.node, theirs.class);
                    if place.is_some() { Objection::None } else { Objection::Full }
                };
                let answer = |theirs: &Hello| shared.hello(theirs.identity.node, theirs.class);
                let shaken = handshake::accept(&mut stream, &mut reader, answer, object).await;
                match shaken.map(|theirs| (theirs, place)) {
                    Ok((theirs, Some(place))) => Ok(Arrived { stream, reader, theirs, place, arrival }),
                    // Not reached: without a place there was an objection.
                    Ok((_, None)) => Err(Refusal::Full.into()),
                    Err(refused @ HandshakeError::Refused(_)) => {
                        // Close gracefully: some streams discard the last write on drop, and the peer needs the reason.
                        stream.finish(FAREWELL_MAX).await;
                        Err(refused)
                    }
                    Err(error) => Err(error),
                }
            };
            match timeout(shared.config.handshake_timeout, arriving).await {
                Ok(Ok(arrived)) => Some(arrived),
                Ok(Err(error)) => {
                    tracing::debug!(%origin, %error, "incoming handshake failed");
                    if let HandshakeError::Refused(why) = error {
                        telemetry::handshake_failed(Some(why));
                    }
                    None
                }
                Err(_) => {
                    let handshake_timeout = shared.config.handshake_timeout;
tracing::debug!(%origin, ?handshake_timeout, "closed incoming connection: handshake timed out");
                    None
                }
            }
        }));
    }

    /// Serves a connection whose handshake is done. It replaces the one before, and those of earlier boots,
    /// and begins when they are over: an aborted task still runs to its next `.await`, and until then it may
    /// be delivering. One that [continues](Hello::continues) another lets that one come to its own end.
    fn admit(&mut self, arrived: Arrived) {
        let Arrived { stream, reader, theirs, place, arrival } = arrived;
        let (node, boot) = (theirs.identity.node, theirs.identity.boot);
        let Some(standing) = self.shared.boots.meet(&theirs.met(arrival)) else {
            // Its successor was met while it shook hands. It learns so at its next attempt.
            tracing::debug!(peer = %theirs.identity, "closed incoming connection: peer process was superseded");
            return;
        };
        let (mut before, mut tasks) = (Vec::new(), Vec::new());
        for class in [Class::Main, Class::Bulk] {
            if let Some(served) = self.newest.get(&(node, class)) {
                if served.boot != boot || class == theirs.class {
                    let continues = theirs.continues && served.boot == boot;
                    let mut living = served.tasks.iter().filter(|task| !task.is_finished());
                    if continues {
                        // The first is being served. One behind it was never used, if its peer now brings another:
                        // it didn't learn that the handshake had succeeded.
                        tasks.extend(living.next().cloned());
                    }
                    living.for_each(AbortHandle::abort);
                    before.extend(served.ends.iter().filter(|end| end.has_changed().is_ok()).cloned());
                    self.newest.remove(&(node, class));
                }
            }
        }
        // All that live have places, of which there are no more than that.
        if self.newest.len() >= self.shared.config.connections_max {
            self.newest.retain(|_, served| served.is_living());
        }
        let age_max = stream.is_proven().then(|| {
            let config = &self.shared.config;
            config.connection_age_max + 4 * config.connection_age_grace
        });
        let inbound =
            Inbound::new(stream, reader, &theirs, self.shared.services.clone(), &self.shared.config);
        let (alive, end) = watch::channel(());
        let mut ends = before.clone();
        ends.push(end);
        let closing = self.closing.clone();
        let task = self.connections.spawn(async move {
            let _alive = (alive, place, standing);
            for mut end in before {
                // Nothing is ever sent: an error, when the sender is dropped, is the only change.
                let _ = end.changed().await;
            }
            let span = tracing::info_span!("accepted", peer = %theirs.identity, class = ?theirs.class);
            match age_max {
                None => inbound.run(closing).instrument(span).await,
                Some(age_max) => {
                    if timeout(age_max, inbound.run(closing).instrument(span)).await.is_err() {
                        tracing::warn!(
                            peer = %theirs.identity, ?age_max,
                            "closed connection that the peer did not renew; check its connection_age_max"
                        );
                    }
                }
            }
        });
        tasks.push(task);
        self.newest.insert((node, theirs.class), Served { boot, tasks, ends });
        // The peer is alive, so end any reconnect backoff.
        if let Some(peer) = self.shared.peer(node) {
            peer.link(Class::Main).heard(boot);
            peer.link(Class::Bulk).heard(boot);
        }
    }
}

/// Backoff after accept errors, which usually mean that file descriptors are exhausted.
#[derive(Default)]
struct Failing {
    resume: Option<Instant>,
    warnings: Seldom,
}

impl Failing {
    async fn accept(&self, acceptor: &impl Acceptor) -> io::Result<Accepted> {
        if let Some(resume) = self.resume {
            sleep_until(resume).await;
        }
        acceptor.accept().await
    }

    fn note(&mut self, error: &io::Error) {
        self.resume = Some(Instant::now() + ACCEPT_PAUSE);
        if self.warnings.is_due() {
            tracing::warn!(%error, "cannot accept connections, retrying; check the open file limit");
        }
    }
}

/// Waits until the endpoint is closing, or gone.
async fn closed(closing: &mut watch::Receiver<bool>) {
    let _ = closing.wait_for(|closing| *closing).await;
}

/// How long a peer that is refused may take to hang up.
const FAREWELL_MAX: Duration = Duration::from_millis(500);
/// How long to wait after a failure to accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
