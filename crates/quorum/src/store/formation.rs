//! Finds the cluster behind a [`Seed`] for a node with empty storage, or forms one.
//!
//! A process forms a cluster once all others show the view that it has shown since before it asked. It shows
//! no other afterwards, so two processes that list each other cannot form different views.

mod introduction;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::ready;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::BytesMut;
use futures_util::future::{Either, select};
use quorate_core::{Backoff, NodeId, StoreId};
use quorate_driver::init::{AWAITS_INIT, Enrolment};
use quorate_driver::network::Network;
use quorate_driver::seed::{ADDRESSES_MAX, Findings, Listed, Obstacle, meet};
use quorate_storage::error::{StartError, WireError};
use quorate_storage::internal::LOG_TARGET;
use quorate_transport::{Incoming, NodeIdentity, ProtocolId, Status, StatusCode, Transport};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use self::introduction::{Introduction, QUESTION};
use crate::types::config::{Seed, Start};
use crate::types::message::addresses::Addresses;
use crate::types::message::control::Control;
use crate::types::message::{Body, Epoch, Message};
use crate::types::view::{Member, View, put_view};

/// The cluster with which a node starts.
pub(super) struct Found {
    pub(super) view: View,
    pub(super) addresses: Addresses,
    pub(super) start: Start,
}

/// What the search shares with the transport's callbacks.
#[derive(Clone, Default)]
struct SharedState(Arc<Mutex<SearchState>>);

#[derive(Default)]
struct SearchState {
    own: Introduction,
    /// Nodes that have contacted this one, and may have a running store. The seed may not list them.
    running: BTreeSet<NodeId>,
    /// The addresses that senders have given for themselves, for a transport that cannot answer without one.
    addresses: BTreeMap<NodeId, String>,
    obstacle: Option<Obstacle>,
}

struct Search<'a> {
    transport: &'a dyn Transport,
    protocol: ProtocolId,
    seed: &'a Seed,
    enrolment: &'a Enrolment,
    replicas: u8,
    state: SharedState,
}

/// Returns the view with which the node starts, and whether it is among those that bootstrap it. After the
/// seed's timeout, `overdue` gets what the search waits for.
pub(super) async fn find_cluster(
    transport: &Arc<dyn Transport>,
    protocol: ProtocolId,
    seed: &Seed,
    enrolment: &Enrolment,
    Member { node, host, zone }: Member,
    replicas: u8,
    overdue: &watch::Sender<Option<String>>,
) -> Result<Found, StartError> {
    let state = SharedState::default();
    let (found, mut answers) = mpsc::channel(1);
    let address = own_address(&**transport).0.remove(&node).unwrap_or_default().1;
    state.lock().own = Introduction { size: seed.size as u8, host, zone, address, ..Introduction::default() };
    let listening = state.clone();
    let answering = state.clone();
    let on_message = move |from: NodeIdentity, message: Incoming| {
        match Message::decode(message.body)?.body {
            Body::Control(control) => match *control {
                // Both members and empty processes ask this, and only an answer tells them apart.
                Control::Seek(addresses) => {
                    listening.note_address(from.node, addresses);
                    listening.ask_later(from.node);
                }
                // A node that is no member may be all that is left of its cluster.
                Control::Found(planned, addresses, is_forming) if planned.view.is_member(from.node) => {
                    let start =
                        if is_forming && planned.view.is_member(node) { Start::Found } else { Start::Join };
                    let _ = found.try_send(Found { view: planned.view, addresses, start });
                }
                _ => listening.saw_store(from.node),
            },
            Body::Hello(hello) => {
                listening.note_address(from.node, hello.addresses);
                listening.saw_store(from.node);
            }
            _ => listening.saw_store(from.node),
        }
        Ok::<_, WireError>(())
    };
    let on_call = move |from: NodeIdentity, call: Incoming| {
        Ok::<_, WireError>(ready(if call.body.starts_with(QUESTION) {
            Ok(answering.lock().own.encode().into())
        } else {
            answering.saw_store(from.node);
            Err(Status::new(StatusCode::Unsupported, "the store has not started"))
        }))
    };
    let registered = Network::serve(Arc::clone(transport), protocol, on_message, on_call);
    let _network = registered.map_err(|error| StartError::Transport(error.to_string()))?;
    let search = Search { transport: &**transport, protocol, seed, enrolment, replicas, state };
    let (answer, formed) = (pin!(answers.recv()), pin!(search.form(node)));
    let mut end = select(answer, formed);
    let mut wait = seed.timeout;
    loop {
        match timeout(wait, &mut end).await {
            Ok(Either::Left((Some(found), _)) | Either::Right((found, _))) => return Ok(found),
            Ok(Either::Left((None, _))) => {
                return Err(StartError::Transport("the transport has shut down".to_owned()));
            }
            Err(_) => {
                overdue.send_replace(Some(match &search.state.lock().obstacle {
                    Some(obstacle) => describe(obstacle.clone(), seed),
                    None => "no search has ended; check the name and the addresses".to_owned(),
                }));
                wait = seed.interval;
            }
        }
    }
}

/// Contacts all listed processes, ever more rarely, so that members find each other after their addresses
/// have changed.
///
/// A node that the seed does not list keeps contacting them in each interval. If all listed processes start
/// empty, nothing else tells them that the cluster exists.
pub(super) async fn keep_in_touch(transport: Arc<dyn Transport>, protocol: ProtocolId, seed: Seed) {
    let transport = &*transport;
    let mut listed = Listed::default();
    let mut backoff = Backoff::doubling(seed.interval, seed.interval * SLOWDOWN_MAX);
    let contact = |node| {
        ask_for_view(transport, protocol, node);
        ready(Ok::<_, Infallible>(Introduction::default()))
    };
    loop {
        let meet = |address: String| async move { meet(transport, &address, contact).await };
        let findings = listed.search(transport, &seed.addresses, seed.stale_max, meet).await;
        if findings.own_address().is_none() {
            backoff.reset();
        }
        sleep(backoff.next_pause()).await;
    }
}

fn ask_for_view(transport: &dyn Transport, protocol: ProtocolId, node: NodeId) {
    let body = Control::Seek(own_address(transport)).into();
    let request = Message { store: StoreId::new(0), epoch: Epoch::default(), body }.encode();
    let _ = transport.try_send(node, quorate_transport::Message::new(protocol, request));
}

pub(super) fn own_address(transport: &dyn Transport) -> Addresses {
    let address = transport.advertised_address().filter(|address| address.len() <= Addresses::BYTES_MAX);
    Addresses(address.map(|address| (transport.local().node, (0, address))).into_iter().collect())
}

impl Search<'_> {
    async fn form(&self, node: NodeId) -> Found {
        // The members of an existing cluster get the time to contact this node, even if the seed lacks them.
        let mut listed = Listed::default();
        let listens_until = Instant::now() + self.seed.interval * 5 / 2;
        loop {
            self.ask_running_stores();
            let meet = |address: String| async move {
                meet(self.transport, &address, |peer| self.introduce(peer)).await
            };
            let findings =
                listed.search(self.transport, &self.seed.addresses, self.seed.stale_max, meet).await;
            // `init` has asked each process and member, which is more than listening would show.
            let is_listening = Instant::now() < listens_until && !self.enrolment.is_permitted();
            match self.conclude(node, &findings) {
                Ok(found) if !is_listening => return found,
                Ok(_) => {}
                Err(obstacle) => self.report(node, obstacle, is_listening),
            }
            self.enrolment.sleep_until(Instant::now() + self.seed.interval / 2).await;
        }
    }

    fn report(&self, node: NodeId, obstacle: Obstacle, is_listening: bool) {
        let mut state = self.state.lock();
        let reason = describe(obstacle.clone(), self.seed);
        if state.own.has_seen_cluster {
            self.enrolment.note_cluster();
        }
        if !is_listening && state.obstacle.replace(obstacle.clone()) != Some(obstacle) {
            tracing::warn!(target: LOG_TARGET, %node, "waiting to join or form a cluster: {reason}");
        }
        self.enrolment.note_search(reason);
    }

    fn ask_running_stores(&self) {
        let running = std::mem::take(&mut self.state.lock().running);
        for peer in running {
            let address = self.state.lock().addresses.remove(&peer);
            match address {
                Some(address) if !self.transport.has_peer_address(peer) => {
                    let _ = self.transport.set_peer_address(peer, &address);
                }
                _ => {}
            }
            ask_for_view(self.transport, self.protocol, peer);
        }
    }

    /// A running store answers the first question, which ends the search before it would have to reject the
    /// second.
    async fn introduce(&self, peer: NodeId) -> Result<Introduction, String> {
        ask_for_view(self.transport, self.protocol, peer);
        sleep(self.seed.interval / 2).await;
        let call = quorate_transport::Message::new(self.protocol, QUESTION)
            .within(self.seed.interval.max(CALL_TIMEOUT_MIN));
        let answer = self.transport.call(peer, call).await.map_err(|error| error.to_string())?;
        Introduction::decode(answer).map_err(|error| error.to_string())
    }

    /// Sets the view that this process shows, and returns it once all have shown it.
    fn conclude(&self, node: NodeId, findings: &Findings<Introduction>) -> Result<Found, Obstacle> {
        let own = &mut self.state.lock().own;
        // A transport that listens on all interfaces advertises no address.
        if let Some(address) =
            findings.own_address().filter(|it| own.address.is_empty() && it.len() <= Addresses::BYTES_MAX)
        {
            own.address.clone_from(address);
        }
        let shown = std::mem::take(&mut own.view);
        let addresses = findings.initial_members(node, own, self.enrolment.may_bootstrap())?;
        let located =
            |(node, it): (NodeId, &Introduction)| (node, Member { node, host: it.host, zone: it.zone });
        let members = BTreeMap::from_iter(findings.nodes().chain([(node, &*own)]).map(located));
        let view = View::new(self.replicas, members.into_values());
        let mut bytes = BytesMut::new();
        put_view(&view, &mut bytes);
        own.view = xxh3_64(&bytes) | 1;
        let mut views = findings.nodes().map(|(peer, theirs)| (peer, theirs.view)).chain([(node, shown)]);
        if let Some((other, _)) = views.find(|(_, view)| *view != own.view) {
            return Err(Obstacle::OtherView(other));
        }
        let addresses =
            Addresses(addresses.into_iter().map(|(node, address)| (node, (0, address))).collect());
        Ok(Found { view, addresses, start: Start::Found })
    }
}

impl SharedState {
    fn lock(&self) -> MutexGuard<'_, SearchState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_address(&self, node: NodeId, Addresses(mut theirs): Addresses) {
        let addresses = &mut self.lock().addresses;
        if addresses.len() < View::MEMBERS_MAX {
            addresses.extend(theirs.remove(&node).map(|(_, address)| (node, address)));
        }
    }

    fn saw_store(&self, node: NodeId) {
        self.lock().own.has_seen_cluster = true;
        self.ask_later(node);
    }

    fn ask_later(&self, node: NodeId) {
        let mut state = self.lock();
        if state.running.len() < View::MEMBERS_MAX {
            state.running.insert(node);
        }
    }
}

fn describe(obstacle: Obstacle, Seed { size, .. }: &Seed) -> String {
    match obstacle {
        Obstacle::Unresolved(cause) => format!("a seed does not resolve: {cause}"),
        Obstacle::Unreachable(address, cause) => {
            format!(
                "{address} has not answered and may hold data ({cause}); correct that, and remove it from the seed only if its process is gone"
            )
        }
        Obstacle::ClusterMissing(node) => format!(
            "node {node} has seen a cluster whose members do not answer; start them or restore their backups, or to \
             start over, stop all processes and empty all storage"
        ),
        Obstacle::BootstrapOff => AWAITS_INIT.to_owned(),
        Obstacle::NotListed => {
            "the seed does not list this process yet; publish processes before they are ready".to_owned()
        }
        Obstacle::TooMany => format!(
            "the seed has more than {ADDRESSES_MAX} addresses; form the cluster with fewer, and then add the rest"
        ),
        Obstacle::OtherSize(node, size) => {
            format!("node {node} expects a cluster of {size}; give all processes the same size")
        }
        Obstacle::TooFew(found) => {
            format!(
                "found {found} of the {size} processes that a new cluster needs; each needs an ID of its own"
            )
        }
        Obstacle::OtherView(node) => format!(
            "node {node} is not ready to form the cluster with the same processes and replication factor; see its log if \
             this lasts"
        ),
    }
}

const CALL_TIMEOUT_MIN: std::time::Duration = std::time::Duration::from_secs(1);
/// The longest pause between the searches of a running node, in intervals.
const SLOWDOWN_MAX: u32 = 30;
