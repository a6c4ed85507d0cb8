//! Connects the core to the transport, and publishes its view.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_driver::{Builder, Context, Driver, Host, Inbox, StopReason};
use quorate_transport::{AddressError, PeerEvent, PeerEvents, Refusal, SendError, Transport};
use tokio::sync::{broadcast, watch};
use tokio::task::JoinHandle;

use crate::network::{self, Packets};
use crate::swim::{Input, Output, Packet, Swim};
use crate::{Config, Error, Event, Members, SeedError};

/// What the handle reads while the host runs, and after it has stopped.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) members: watch::Receiver<Members>,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) events: broadcast::WeakSender<Event>,
}

#[derive(Debug, Default)]
pub(crate) struct Status {
    /// The latest failure of each seed. It is empty once the node has joined.
    pub(crate) pending_seeds: BTreeMap<Arc<str>, SeedError>,
    /// The members that are suspected, and the nodes that have a tombstone.
    pub(crate) suspected: BTreeSet<NodeId>,
    pub(crate) leave_acknowledged: bool,
}

pub(crate) struct SwimHost {
    packets: Packets,
    inbox: Inbox<Self>,
    /// The nodes whose addresses this host gave to the transport.
    addressed: BTreeSet<NodeId>,
    /// At most one request is in flight to each node or seed.
    requests: BTreeMap<(Option<NodeId>, Arc<str>), JoinHandle<()>>,
    refusals: JoinHandle<()>,
    config: Config,
    members: watch::Sender<Members>,
    members_changed: bool,
    status: watch::Sender<Status>,
    events: broadcast::Sender<Event>,
    /// Held until the turn's snapshot is published, so that a subscriber's `members` is never older than its event.
    pending_events: Vec<Event>,
}

impl SwimHost {
    pub(crate) fn start(
        transport: Arc<dyn Transport>,
        core: Swim,
        config: Config,
    ) -> Result<(Driver<Self>, Published), Error> {
        let builder = Builder::new()
            .name(transport.local().node)
            .message_bytes_max(4 * Packet::LEN_MAX)
            .tick_interval(config.sync_interval);
        let packets = Packets::register(transport, builder.inbox()).map_err(Error::Register)?;
        let pending_seeds = core.seeds().map(|seed| (seed.clone(), SeedError::NoAnswer)).collect();
        let events = broadcast::Sender::new(EVENTS_MAX);
        let host = Self {
            refusals: tokio::spawn(report_refusals(packets.transport().events(), events.clone())),
            packets,
            inbox: builder.inbox().clone(),
            addressed: BTreeSet::new(),
            requests: BTreeMap::new(),
            config,
            members: watch::Sender::new(core.members()),
            members_changed: false,
            status: watch::Sender::new(Status { pending_seeds, ..Status::default() }),
            events,
            pending_events: Vec::new(),
        };
        let published = Published {
            members: host.members.subscribe(),
            status: host.status.subscribe(),
            events: host.events.downgrade(),
        };
        Ok((builder.start(core, host, ()), published))
    }

    /// Runs before each send, because dialling a seed may have replaced the address.
    fn set_address(&mut self, node: NodeId, address: &str) {
        let is_first = self.addressed.insert(node);
        match self.packets.transport().set_peer_address(node, address) {
            Err(error @ AddressError::Invalid { .. }) if is_first => {
                tracing::warn!(%node, %error, "a member advertises an address that the transport cannot use");
            }
            _ => {}
        }
    }

    fn start_request(&mut self, to: Option<NodeId>, address: Arc<str>, packet: Packet) {
        self.requests.retain(|_, task| !task.is_finished());
        let key = (to, address.clone());
        if self.requests.len() >= REQUESTS_MAX || self.requests.contains_key(&key) {
            return;
        }
        if let Some(to) = to {
            self.set_address(to, &address);
        }
        let (transport, inbox, status) =
            (self.packets.transport().clone(), self.inbox.clone(), self.status.clone());
        let timeout = self.config.sync_timeout;
        let task = tokio::spawn(async move {
            let request = tokio::time::timeout(timeout, network::request(&*transport, to, &address, packet));
            match request.await.unwrap_or(Err(SeedError::NoAnswer)) {
                Ok((from, packet)) => inbox.complete(Input::Response { from, address, packet }),
                Err(error) => status.send_modify(|status| status.request_failed(&address, error)),
            }
        });
        self.requests.insert(key, task);
    }

    fn on_event(&mut self, event: Event) {
        match &event {
            Event::Joined(member) | Event::Updated(member) => {
                tracing::debug!(node = %member.id, address = member.address(), "member joined or changed");
                self.set_address(member.id, &member.address);
            }
            Event::Suspected(member) => tracing::debug!(node = %member.id, "member suspected"),
            Event::Failed(member) => tracing::info!(node = %member.id, "member failed"),
            Event::Left(member) => tracing::info!(node = %member.id, "member left"),
            Event::Conflict { address } => log_conflict(address.as_deref()),
            Event::Recovered(_) | Event::Lagged { .. } => {}
        }
        self.members_changed |= !matches!(event, Event::Suspected(_) | Event::Recovered(_));
        self.pending_events.push(event);
    }
}

impl Host for SwimHost {
    type Core = Swim;
    /// New metadata.
    type Request = Bytes;
    type Job = Infallible;
    type Error = Infallible;

    fn timer() -> Input {
        Input::Timer
    }

    fn request(&mut self, metadata: Bytes, cx: &mut Context<'_, Self>) {
        cx.handle(Input::SetMetadata(metadata));
        self.members_changed = true;
    }

    fn output(&mut self, output: Output, cx: &mut Context<'_, Self>) {
        match output {
            Output::Send { to, address, packet } => {
                self.set_address(to, &address);
                let sent = self.packets.send(to, &packet, self.config.probe_interval);
                if let Err(SendError::Closed(_)) = sent {
                    cx.stop(StopReason::Shutdown);
                }
            }
            Output::Request { to, address, packet } => self.start_request(to, address, packet),
            Output::Response { packet } => self.packets.respond(packet),
            Output::Event(event) => self.on_event(event),
            Output::Left { acknowledged } => {
                self.status.send_modify(|status| status.leave_acknowledged = acknowledged);
                cx.stop(StopReason::Shutdown);
            }
        }
    }

    /// Forgets the nodes whose tombstones have expired.
    fn tick(&mut self, cx: &mut Context<'_, Self>) {
        let (core, members_max) = (cx.core(), self.config.members_max);
        if self.members.borrow().len() > members_max as usize {
            tracing::warn!(members_max, "the member table is full, so new members are ignored");
        }
        self.addressed.iter().filter(|node| !core.knows(**node)).for_each(|node| {
            self.packets.transport().remove_peer_address(*node);
        });
        self.addressed.retain(|node| core.knows(*node));
        self.status.send_modify(|status| status.suspected.retain(|node| core.knows(*node)));
    }

    fn end_turn(&mut self, cx: &mut Context<'_, Self>) {
        if !self.members_changed && self.pending_events.is_empty() {
            return;
        }
        if mem::take(&mut self.members_changed) {
            let members = cx.core().members();
            if *self.members.borrow() != members {
                self.members.send_replace(members);
            }
        }
        self.status.send_modify(|status| self.pending_events.iter().for_each(|event| status.apply(event)));
        for event in self.pending_events.drain(..) {
            // Fails only if there are no subscribers.
            let _ = self.events.send(event);
        }
    }

    fn shutdown(&mut self, cx: &mut Context<'_, Self>) {
        cx.handle(Input::Leave);
    }
}

impl Drop for SwimHost {
    fn drop(&mut self) {
        self.requests.values().chain([&self.refusals]).for_each(JoinHandle::abort);
    }
}

impl Status {
    fn apply(&mut self, event: &Event) {
        match event {
            Event::Joined(member) | Event::Recovered(member) => {
                self.pending_seeds.clear();
                self.suspected.remove(&member.id);
            }
            Event::Suspected(member) | Event::Failed(member) | Event::Left(member) => {
                self.suspected.insert(member.id);
            }
            Event::Updated(_) | Event::Conflict { .. } | Event::Lagged { .. } => {}
        }
    }

    fn request_failed(&mut self, address: &str, error: SeedError) {
        let Some(last) = self.pending_seeds.get_mut(address) else {
            return tracing::debug!(address, %error, "membership sync failed");
        };
        let is_own =
            |error: &AddressError| matches!(error, AddressError::Refused { refusal: Refusal::Itself, .. });
        if matches!(&error, SeedError::Dial(error) if is_own(error)) {
            tracing::warn!(seed = address, "skipping a seed that is this node, or a duplicate of its ID");
            self.pending_seeds.remove(address);
        } else if last.to_string() != error.to_string() {
            tracing::warn!(seed = address, %error, "cannot join through a seed; retrying");
            *last = error;
        }
    }
}

/// Reports a duplicate ID that the core cannot see, because peers refuse this process in favour of a newer one.
async fn report_refusals(mut peers: PeerEvents, events: broadcast::Sender<Event>) {
    let mut is_reported = false;
    while let Some(event) = peers.next().await {
        match event {
            PeerEvent::Refused { why: Refusal::OldBoot, .. } if !is_reported => {
                is_reported = true;
                log_conflict(None);
                let _ = events.send(Event::Conflict { address: None });
            }
            PeerEvent::Up { .. } => is_reported = false,
            _ => {}
        }
    }
}

fn log_conflict(other: Option<&str>) {
    tracing::error!(
        other,
        "another process uses this node's ID; this one is not a member until the other stops"
    );
}

/// How many events a subscriber may lag by.
const EVENTS_MAX: usize = 4096;
/// How many full syncs may be in flight. More are skipped.
const REQUESTS_MAX: usize = 64;
