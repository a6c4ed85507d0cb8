//! The task that drives one link: connects, runs the handshake, exchanges frames and reconnects.

mod connection;
mod dial;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Backoff, BootId, Jitter, NodeId};
use quorate_transport::error::{Reason, Refusal};
use quorate_transport::{NodeIdentity, PeerEvent};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tracing::Instrument;

use self::connection::{Connection, Ended};
use crate::frame::Class;
use crate::handshake::{Dialled, HandshakeError};
use crate::link::{Link, WakeReason};
use crate::peer::{Attempt, Peer};
use crate::shared::Shared;
use crate::stream::Stream;
use crate::telemetry;

/// The state of a link's task.
pub(crate) struct Route {
    pub(crate) node: NodeId,
    pub(crate) class: Class,
    pub(crate) peer: Arc<Peer>,
    pub(crate) shared: Arc<Shared>,
}

impl Route {
    fn link(&self) -> &Arc<Link> {
        self.peer.link(self.class)
    }

    /// Runs until the link is closed.
    pub(crate) async fn serve(self, mut backoff: Backoff) {
        let link = self.link();
        let mut refused = None;
        let mut heeded = None;
        let mut fleeting = 0;
        loop {
            if !link.dialling() {
                break;
            }
            self.until_wanted().await;
            // An address change during that wait must not end the attempt.
            if !link.dialling() {
                break;
            }
            self.peer.note_use();
            let attempt = tokio::select! {
                biased;
                attempt = self.dial(false) => attempt,
                // The address has changed, or the link is closing.
                () = link.wait(None, WakeReason::Address) => continue,
            };
            let (pause, unless) = match attempt {
                Ok(dialled) => {
                    refused = None;
                    let why = self.use_connection(dialled, &mut backoff, &mut fleeting).await;
                    if fleeting >= SHORT_LIVED_MAX {
                        // A flapping connection must not keep queued calls waiting forever.
                        link.failed(why);
                    }
                    // Incoming connections do not end this backoff. Otherwise two flapping nodes would wake
                    // each other in a tight loop.
                    (backoff.next_pause(), WakeReason::Address)
                }
                Err(error) => (self.note_failure(error, &mut refused, &mut backoff), WakeReason::Redial),
            };
            self.pause(pause, unless, &mut backoff, &mut heeded).await;
        }
    }

    /// Waits for a reason to connect, or parks a suspended peer that has none.
    async fn until_wanted(&self) {
        if self.class == Class::Bulk {
            return self.link().wait(None, WakeReason::Demand).await;
        }
        while timeout(PARK_AFTER, self.link().wait(None, WakeReason::Wanted)).await.is_err() {
            self.shared.park(self.node);
        }
    }

    /// Waits out the backoff. The connector can shorten it, at a limited rate.
    async fn pause(
        &self,
        pause: Duration,
        unless: WakeReason,
        backoff: &mut Backoff,
        heeded: &mut Option<Instant>,
    ) {
        let link = self.link();
        let address = self.peer.address();
        let changed = async {
            if let Some(heeded) = *heeded {
                sleep_until(heeded + BACKOFF_RESET_INTERVAL).await;
            }
            match &address {
                Some(address) => self.shared.connector.changed(self.node, address).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = link.wait(Some(Instant::now() + pause), unless) => return,
            () = changed => {}
        }
        *heeded = Some(Instant::now());
        backoff.reset();
        link.wait(Some(Instant::now() + backoff.next_pause()), unless).await;
    }

    /// Uses a connection until it ends, and returns the reason. Counts consecutive short-lived connections.
    async fn use_connection(&self, dialled: Dialled, backoff: &mut Backoff, fleeting: &mut u32) -> Reason {
        let peer = dialled.theirs.identity;
        let main = self.class == Class::Main;
        let body_max = dialled.theirs.body_max as usize;
        if self.link().takes(body_max) && main && body_max < self.shared.config.body_max {
            let ours = self.shared.config.body_max;
            tracing::warn!(
                local = %self.shared.local.node, peer = %peer, body_max, ours,
                "peer has a lower body_max, so larger messages will fail; use one value on all nodes"
            );
        }
        self.link().connected(peer.boot);
        self.shared.boots.set_superseded(self.shared.local.node, false);
        // Tell the other link, which may never have connected, which incarnation its queue is for.
        let other = if main { Class::Bulk } else { Class::Main };
        self.peer.link(other).heard(peer.boot);
        let mut up = Up::tell(self, peer);
        let since = Instant::now();
        let span = tracing::info_span!("dialled", local = %self.shared.local.node, peer = %peer, class = ?self.class);
        let why = self.renewing(dialled).instrument(span).await;
        self.link().lost(why);
        up.why = why;
        drop(up);
        // A peer that accepts and hangs up at once must not be dialled in a tight loop: only a connection
        // that lasted counts as a success.
        if since.elapsed() >= STABLE_AFTER {
            backoff.reset();
            *fleeting = 0;
        } else {
            *fleeting = fleeting.saturating_add(1);
        }
        why
    }

    /// Uses a connection and its renewals, until one ends for another reason.
    async fn renewing(&self, mut dialled: Dialled) -> Reason {
        let config = &self.shared.config;
        let boot = dialled.theirs.identity.boot;
        let mut old: Option<Stream> = None;
        loop {
            let Dialled { stream, reader, standing: _standing, .. } = dialled;
            let successor = pin!(self.successor(stream.is_proven(), boot));
            let mut connection =
                Connection::new(stream, reader, self.link(), &self.shared, self.node, self.class);
            // The peer serves the new connection only after reading the old one to its end, which can take
            // long on a slow link.
            if old.is_some() {
                connection = connection.extend_first_timeout(config.connection_age_grace);
            }
            let ending = async {
                if let Some(old) = old.take() {
                    old.finish(config.connection_age_grace).await;
                }
                std::future::pending::<Infallible>().await
            };
            let ended = tokio::select! {
                biased;
                ended = connection.run(successor) => ended,
                never = ending => match never {},
            };
            match ended {
                Ended::For(why) => return why,
                Ended::Succeeded { old: before, by } => {
                    tracing::debug!(local = %self.shared.local.node, peer = %self.node, "connection renewed");
                    old = Some(before);
                    dialled = *by;
                }
            }
        }
    }

    /// Waits until a connection reaches its age limit, and opens its successor. An error gives the reason to
    /// close it without one.
    async fn successor(&self, is_proven: bool, boot: BootId) -> Result<Dialled, Reason> {
        if !is_proven {
            return std::future::pending().await;
        }
        let config = &self.shared.config;
        let rng = self.shared.fork_rng();
        let mut backoff = Backoff::new(config.backoff_min, config.backoff_max, Jitter::Equal, rng);
        sleep(backoff.jittered(config.connection_age_max)).await;
        let tries = async {
            loop {
                match self.dial(true).await {
                    Ok(dialled) if dialled.theirs.identity.boot == boot => return Ok(dialled),
                    Ok(_) => return Err(Reason::PeerRestarted),
                    Err(error) => {
                        let local = self.shared.local.node;
                        let peer = self.node;
                        tracing::debug!(%local, %peer, %error, "connection renewal failed; retrying");
                    }
                }
                sleep(backoff.next_pause()).await;
            }
        };
        // Disconnect a peer that can no longer authenticate.
        timeout_at(Instant::now() + config.connection_age_grace, tries)
            .await
            .unwrap_or(Err(Reason::Disconnected))
    }

    fn note_failure(
        &self,
        error: HandshakeError,
        refused: &mut Option<Refusal>,
        backoff: &mut Backoff,
    ) -> Duration {
        let why = error.refusal();
        telemetry::handshake_failed(why);
        if why == Some(Refusal::OldBoot) {
            self.shared.boots.set_superseded(self.shared.local.node, true);
        }
        let main = self.class == Class::Main;
        let attempt = why.map_or_else(|| Attempt::Failed(error.to_string()), Attempt::Refused);
        let is_news = main && !matches!(self.peer.attempt.send_replace(attempt), Attempt::Failed(_));
        let Some(why) = why else {
            let local = self.shared.local.node;
            let peer = self.node;
            let address = self.peer.address();
            if is_news {
                tracing::warn!(%local, %peer, address, %error, "cannot connect; retrying");
            } else {
                tracing::debug!(%local, %peer, address, %error, "cannot connect; retrying");
            }
            self.link().failed(Reason::Disconnected);
            if refused.take().is_some() && main {
                self.peer.reach.forget_refusal();
            }
            return backoff.next_pause();
        };
        // Report once, for the main class. Only the connection limit can reject bulk alone.
        if *refused != Some(why) && (main || why == Refusal::Full) {
            let local = self.shared.local.node;
            let peer = self.node;
            tracing::warn!(
                %local, %peer, class = ?self.class, address = self.peer.address(), %error,
                "handshake rejected: {why}; retrying after `refused_retry`"
            );
        }
        if *refused != Some(why) && main {
            self.peer.reach.tell(PeerEvent::Refused { node: self.node, why });
        }
        *refused = Some(why);
        self.link().failed(Reason::Refused(why));
        backoff.jittered(self.shared.config.refused_retry)
    }
}

/// Fails pending calls even if the task panics or is dropped before it starts.
impl Drop for Route {
    fn drop(&mut self) {
        self.link().end();
        if self.class == Class::Main {
            self.peer.reach.forget_refusal();
            self.peer.attempt.send_replace(Attempt::Failed("the peer was removed".to_owned()));
        }
    }
}

/// Emits `Down` on drop, including when the task is aborted.
struct Up<'a> {
    route: &'a Route,
    peer: NodeIdentity,
    why: Reason,
}

impl<'a> Up<'a> {
    fn tell(route: &'a Route, peer: NodeIdentity) -> Self {
        telemetry::connected(route.class);
        if route.class == Class::Main {
            tracing::info!(local = %route.shared.local.node, peer = %peer, "connected");
            route.peer.reach.tell(PeerEvent::Up { peer });
            route.peer.attempt.send_replace(Attempt::Up(peer.boot));
        }
        Self { route, peer, why: Reason::Closed }
    }
}

impl Drop for Up<'_> {
    fn drop(&mut self) {
        let Self { route, peer, why } = self;
        telemetry::disconnected(route.class, *why);
        if route.class == Class::Main {
            tracing::info!(local = %route.shared.local.node, peer = %peer, %why, "disconnected");
            route.peer.attempt.send_replace(Attempt::Pending);
            route.peer.reach.tell(PeerEvent::Down { peer: *peer, why: *why });
        }
    }
}

/// Minimum interval between backoff resets by the connector.
const BACKOFF_RESET_INTERVAL: Duration = Duration::from_secs(1);
/// A connection that lasts this long counts as a success.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// Consecutive short-lived connections after which each counts as a failed attempt.
const SHORT_LIVED_MAX: u32 = 3;
const PARK_AFTER: Duration = Duration::from_secs(1);
