//! The task that accepts connections and runs their handshakes.

mod arrive;
mod handshakes;
mod headroom;
mod places;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{BootId, NodeId, Rng};
use quorate_driver::simulation::in_order;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::Instrument;

use self::arrive::{Arrived, Arriving};
use self::handshakes::{HandshakeLimit, Progress};
use self::headroom::Headroom;
use self::places::Places;
use crate::frame::{Class, Invitation};
use crate::handshake::{Hello, Serial};
use crate::inbound::Inbound;
use crate::shared::Shared;
use crate::status::Reporter;
use crate::stream::{Accepted, Acceptor};
use crate::throttle::Throttle;

pub(crate) struct Listener {
    shared: Arc<Shared>,
    closing: watch::Receiver<bool>,
    /// Connections whose handshake isn't done.
    handshakes: JoinSet<Option<Arrived>>,
    arrivals: HandshakeLimit,
    /// The arrivals that hold a reserved descriptor.
    in_reserve: HandshakeLimit,
    /// The latest of those to be evicted. It keeps its descriptor until its task has ended.
    evicted: Option<AbortHandle>,
    connections: JoinSet<()>,
    /// Each peer's newest connection of each class.
    newest: BTreeMap<(NodeId, Class), Served>,
    places: Arc<Places>,
    rng: Rng,
}

struct Served {
    boot: BootId,
    serial: Serial,
    order: u64,
    /// Its task, and that of a predecessor that is closing gracefully.
    tasks: Vec<AbortHandle>,
    /// Receivers that close when its task, and the tasks that it replaced, have ended.
    ends: Vec<watch::Receiver<()>>,
}

impl Served {
    /// Whether the same process opened this connection after the one with that hello and order.
    fn is_newer_than(&self, theirs: &Hello, order: u64) -> bool {
        if self.boot != theirs.identity.boot || theirs.serial.follows(self.serial) {
            return false;
        }
        // A closed connection's number is ignored, so that one that has wrapped cannot lock the peer out.
        self.order > order || (self.serial.follows(theirs.serial) && self.is_running())
    }

    /// Whether any of its tasks is running.
    fn is_running(&self) -> bool {
        self.tasks.iter().any(|task| !task.is_finished())
    }
}

impl Listener {
    pub(crate) fn new(shared: Arc<Shared>, closing: watch::Receiver<bool>) -> Self {
        let places = Arc::new(Places::new(shared.config.connections_max));
        let rng = shared.fork_rng();
        let arrivals = HandshakeLimit::new(shared.config.handshakes_max, shared.config.handshake_timeout);
        let in_reserve = HandshakeLimit::new(IN_RESERVE_MAX, shared.config.handshake_timeout);
        Self {
            shared,
            closing,
            handshakes: JoinSet::new(),
            arrivals,
            in_reserve,
            evicted: None,
            connections: JoinSet::new(),
            newest: BTreeMap::new(),
            places,
            rng,
        }
    }

    /// Accepts until the endpoint is closing, then waits for what is in progress.
    pub(crate) async fn run(
        mut self,
        acceptor: Box<dyn Acceptor>,
        mut invited: mpsc::Receiver<(NodeId, Invitation)>,
    ) {
        let mut closing = self.closing.clone();
        let mut failing =
            Failing { resume: None, warnings: Throttle::default(), reporter: self.shared.reporter.clone() };
        loop {
            let paused_until = self.arrivals.paused_until().max(self.in_reserve.paused_until());
            let has_room = paused_until.is_none();
            let may_accept = has_room && self.evicted.as_ref().is_none_or(AbortHandle::is_finished);
            tokio::select! {
                biased;
                () = closed(&mut closing) => break,
                Some(arrived) = self.handshakes.join_next() => {
                    if let Ok(Some(arrived)) = arrived {
                        self.admit(arrived);
                    }
                }
                Some(_) = self.connections.join_next() => {}
                // A peer's invitation must not wait behind the listen backlog.
                Some((node, invitation)) = invited.recv(), if has_room => {
                    self.welcome(Headroom::Whole, |arriving| arriving.reverse(node, invitation));
                }
                accepted = failing.accept(&*acceptor), if may_accept => match accepted {
                    Ok(accepted) => {
                        failing.recover();
                        self.welcome(Headroom::probe(), |arriving| arriving.accept(accepted));
                    }
                    Err(error) => failing.note(&error),
                },
                () = failing.quiet() => failing.recover(),
                () = sleep_until_some(paused_until) => {}
            }
        }
        drop(acceptor);
        self.handshakes.abort_all();
        while self.connections.join_next().await.is_some() {}
    }

    /// Starts a handshake. At a limit, that evicts another.
    fn welcome<F>(&mut self, headroom: Headroom, handshake: impl FnOnce(Arriving) -> F)
    where
        F: Future<Output = Option<Arrived>> + Send + 'static,
    {
        let arriving = Arriving::new(self.shared.clone(), self.places.clone(), headroom);
        let progress = Progress::new();
        let task = self.handshakes.spawn(progress.clone().track(handshake(arriving)));
        if headroom < Headroom::Whole {
            self.evicted = self.in_reserve.insert(task.clone(), progress.clone(), &mut self.rng);
        }
        self.arrivals.insert(task, progress, &mut self.rng);
    }

    /// Serves an established connection. It replaces the previous one and those of earlier incarnations, and
    /// starts only when they have ended, because an aborted task can still deliver until its next `.await`. A
    /// renewal lets its predecessor finish.
    fn admit(&mut self, arrived: Arrived) {
        let Arrived { stream, reader, theirs, access, place, visit, arrival, order } = arrived;
        let node = theirs.identity.node;
        let boot = theirs.identity.boot;
        // Handshake tasks finish in any order, and an abandoned attempt's hello can arrive after the next
        // one's.
        if self.newest.get(&(node, theirs.class)).is_some_and(|it| it.is_newer_than(&theirs, order)) {
            tracing::debug!(peer = %theirs.identity, "closed incoming connection: peer has opened a newer one");
            return;
        }
        let Some(standing) = self.shared.boots.meet(&theirs.met(arrival)) else {
            // Its successor connected during the handshake. Its next attempt is rejected with that reason.
            tracing::debug!(peer = %theirs.identity, "closed incoming connection: peer process was superseded");
            return;
        };
        let mut before = Vec::new();
        let mut tasks = Vec::new();
        for class in [Class::Main, Class::Bulk] {
            if let Some(served) = self.newest.get(&(node, class)) {
                if served.boot != boot || class == theirs.class {
                    let continues = theirs.continues && served.boot == boot;
                    let mut living = served.tasks.iter().filter(|task| !task.is_finished());
                    if continues {
                        // The first task is being served. A later one was never used: the peer dialled again,
                        // so it did not learn that the handshake had succeeded.
                        tasks.extend(living.next().cloned());
                    }
                    living.for_each(AbortHandle::abort);
                    before.extend(served.ends.iter().filter(|end| end.has_changed().is_ok()).cloned());
                    self.newest.remove(&(node, class));
                }
            }
        }
        // Each live connection holds a slot, which bounds the live entries.
        if self.newest.len() >= self.shared.config.connections_max {
            self.newest.retain(|_, served| served.is_running());
        }
        let age_max = stream.is_proven().then(|| {
            let config = &self.shared.config;
            config.connection_age_max + 4 * config.connection_age_grace
        });
        let inbound =
            Inbound::new(stream, reader, &theirs, access, self.shared.services.clone(), &self.shared.config)
                .with_visit(visit);
        // The peer is alive, so end any reconnect backoff, before a handler can answer it.
        if let Some(peer) = self.shared.peer(node) {
            peer.links().for_each(|link| link.heard(boot));
        }
        let (alive, end) = watch::channel(());
        let mut ends = before.clone();
        ends.push(end);
        let closing = self.closing.clone();
        let task = self.connections.spawn(async move {
            let _alive = (alive, place, standing);
            for mut end in before {
                // Nothing is ever sent: an error, when the sender is dropped, is the only change.
                let _ = in_order(end.changed()).await;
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
        self.newest.insert((node, theirs.class), Served { boot, serial: theirs.serial, order, tasks, ends });
    }
}

/// Backoff after accept errors, which usually mean that file descriptors are exhausted.
struct Failing {
    resume: Option<Instant>,
    warnings: Throttle,
    reporter: Arc<Reporter>,
}

impl Failing {
    async fn accept(&self, acceptor: &dyn Acceptor) -> io::Result<Accepted> {
        if let Some(resume) = self.resume {
            sleep_until(resume).await;
        }
        acceptor.accept().await
    }

    /// Waits until the errors have ceased. An unready node may get no connection that would prove it.
    async fn quiet(&self) {
        sleep_until_some(self.resume.map(|resume| resume + ACCEPT_QUIET)).await;
    }

    fn recover(&mut self) {
        if self.resume.take().is_some() {
            self.reporter.set_listener_error(None);
        }
    }

    fn note(&mut self, error: &io::Error) {
        // One error may concern only one connection.
        if self.resume.replace(Instant::now() + ACCEPT_PAUSE).is_some() {
            self.reporter.set_listener_error(Some(error.to_string()));
        }
        if self.warnings.is_due() {
            tracing::warn!(%error, "cannot accept connections, retrying; check the open file limit");
        }
    }
}

/// Without a deadline, it never returns.
async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Waits until the endpoint is closing, or gone.
async fn closed(closing: &mut watch::Receiver<bool>) {
    let _ = in_order(closing.wait_for(|closing| *closing)).await;
}

/// How many handshakes may hold reserved descriptors.
const IN_RESERVE_MAX: usize = 8;
/// How long to wait after a failure to accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long accepting must go without an error before the listener counts as recovered.
const ACCEPT_QUIET: Duration = Duration::from_secs(1);
