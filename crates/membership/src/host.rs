//! Connects the core to the transport, and publishes its view.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_driver::handle::{Observer, Publisher};
use quorate_driver::{Builder, Context, Driver, Host, Inbox, StopReason};
use quorate_transport::{AddressError, PeerEvent, PeerEvents, Refusal, SendError, Transport};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::network::{self, Packets};
use crate::swim::{Input, Output, Packet, Swim};
use crate::{Config, Error, Event, Members, MembershipStatus, SeedError, telemetry};

/// What the handle reads while the host runs, and after it has stopped.
#[derive(Debug)]
pub(crate) struct Published {
    /// Apart from the status, so that a suspicion does not wake those who route by the members.
    pub(crate) members: watch::Receiver<Members>,
    pub(crate) observer: Observer<MembershipStatus, Event>,
}

pub(crate) struct SwimHost {
    id: NodeId,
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
    is_passive: bool,
    publisher: Publisher<MembershipStatus, Event>,
    /// Held until the turn's snapshot is published, so that a subscriber's `members` is never older than its event.
    pending_events: Vec<Event>,
}

impl SwimHost {
    pub(crate) fn start(
        transport: Arc<dyn Transport>,
        core: Swim,
        config: Config,
    ) -> Result<(Driver<Self>, Published), Error> {
        let id = transport.local().node;
        let builder = Builder::new()
            .name(id)
            .message_bytes_max(4 * Packet::LEN_MAX)
            .tick_interval(config.sync_interval);
        let packets = Packets::register(transport, builder.inbox()).map_err(Error::Register)?;
        let status = MembershipStatus::new(core.members(), core.seeds().cloned());
        telemetry::status(id, &status);
        let (members, publisher) = (watch::Sender::new(status.members.clone()), Publisher::new(status));
        let published = Published { members: members.subscribe(), observer: publisher.observer() };
        let host = Self {
            id,
            refusals: tokio::spawn(report_refusals(id, packets.transport().events(), publisher.clone())),
            packets,
            inbox: builder.inbox().clone(),
            addressed: BTreeSet::new(),
            requests: BTreeMap::new(),
            config,
            members,
            members_changed: false,
            is_passive: false,
            publisher,
            pending_events: Vec::new(),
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
        let (transport, inbox) = (self.packets.transport().clone(), self.inbox.clone());
        let (id, publisher, timeout) = (self.id, self.publisher.clone(), self.config.sync_timeout);
        let task = tokio::spawn(async move {
            let request = tokio::time::timeout(timeout, network::request(&*transport, to, &address, packet));
            match request.await.unwrap_or(Err(SeedError::NoAnswer)) {
                Ok((from, packet)) => inbox.complete(Input::Response { from, address, packet }),
                Err(error) => {
                    telemetry::sync_failed(id);
                    publisher.update_status(|status| status.request_failed(&address, error));
                }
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
                self.publisher.update_status(|status| {
                    status.leave_acknowledged = acknowledged;
                    false
                });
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
        // Tombstones are not part of the public status, so its readers are not woken.
        self.publisher.update_status(|status| {
            status.suspected.retain(|node| core.knows(*node));
            false
        });
    }

    fn end_turn(&mut self, cx: &mut Context<'_, Self>) {
        let was_passive = mem::replace(&mut self.is_passive, cx.core().is_passive());
        if !self.members_changed && self.pending_events.is_empty() && was_passive == self.is_passive {
            return;
        }
        if mem::take(&mut self.members_changed) {
            let members = cx.core().members();
            if *self.members.borrow() != members {
                self.members.send_replace(members);
            }
        }
        self.publisher.update_status(|status| {
            (status.members, status.is_passive) = (self.members.borrow().clone(), self.is_passive);
            self.pending_events.iter().for_each(|event| status.apply(event));
            telemetry::status(self.id, status);
            true
        });
        for event in self.pending_events.drain(..) {
            telemetry::event(self.id, &event);
            self.publisher.emit(event);
        }
    }

    fn shutdown(&mut self, cx: &mut Context<'_, Self>) {
        cx.handle(Input::Leave);
    }
}

impl Drop for SwimHost {
    fn drop(&mut self) {
        self.requests.values().chain([&self.refusals]).for_each(JoinHandle::abort);
        telemetry::stopped(self.id);
    }
}

/// Reports a duplicate ID that the core cannot see, because peers refuse this process in favour of a newer one.
async fn report_refusals(id: NodeId, mut peers: PeerEvents, publisher: Publisher<MembershipStatus, Event>) {
    let mut was_refused = false;
    while let Some(event) = peers.next().await {
        let is_refused = match event {
            PeerEvent::Refused { why: Refusal::OldBoot, .. } => true,
            PeerEvent::Up { .. } => false,
            _ => continue,
        };
        publisher.update_status(|status| mem::replace(&mut status.is_refused, is_refused) != is_refused);
        if !mem::replace(&mut was_refused, is_refused) && is_refused {
            let event = Event::Conflict { address: None };
            log_conflict(None);
            telemetry::event(id, &event);
            publisher.emit(event);
        }
    }
}

fn log_conflict(other: Option<&str>) {
    tracing::error!(
        other,
        "another process uses this node's ID; this one is not a member until the other stops"
    );
}

/// How many full syncs may be in flight. More are skipped.
const REQUESTS_MAX: usize = 64;
