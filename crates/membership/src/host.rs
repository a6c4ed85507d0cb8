//! Connects the core to the transport, and publishes its view.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use quorate_core::NodeId;
use quorate_driver::handle::{Observer, Publisher};
use quorate_driver::{Builder, Context, Driver, Host, Inbox, StopReason};
use quorate_transport::error::{AddressError, Reason, Refusal};
use quorate_transport::{CallError, PeerEvent, PeerEvents, SendError, Transport};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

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

pub(crate) enum Request {
    SetMetadata(Bytes),
    /// The answer is the node at the address. Its members are queued, but may not be published yet.
    Join(Arc<str>, JoinReply),
    /// The answer is whether the node is known.
    Remove(NodeId, oneshot::Sender<bool>),
    /// The answer is whether a member has acknowledged the record of this node.
    Confirm(NodeId, oneshot::Sender<bool>),
    /// Answered once the effects of all earlier input are published.
    Barrier(oneshot::Sender<()>),
}

type JoinReply = oneshot::Sender<Result<NodeId, SeedError>>;

pub(crate) struct SwimHost {
    id: NodeId,
    packets: Packets,
    inbox: Inbox<Self>,
    /// The nodes whose addresses this host gave to the transport.
    addressed: BTreeSet<NodeId>,
    /// At most one request is in flight to each node or seed.
    requests: BTreeMap<(Option<NodeId>, Arc<str>), JoinHandle<()>>,
    /// The syncs of `join` calls, which are bounded like `requests`.
    joins: JoinSet<()>,
    confirmations: BTreeMap<u64, oneshot::Sender<bool>>,
    barriers: Vec<oneshot::Sender<()>>,
    /// Where the next sync starts among the addresses of a seed's name.
    seed_turn: usize,
    refusals: JoinHandle<()>,
    config: Config,
    members: watch::Sender<Members>,
    members_changed: bool,
    is_passive: bool,
    publisher: Publisher<MembershipStatus, Event>,
    /// Held until the turn's snapshot is published, so that a subscriber's `members` is never older than its
    /// event.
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
        let members = watch::Sender::new(status.members.clone());
        let publisher = Publisher::new(status);
        let published = Published { members: members.subscribe(), observer: publisher.observer() };
        let host = Self {
            id,
            refusals: tokio::spawn(report_refusals(id, packets.transport().events(), publisher.clone())),
            packets,
            inbox: builder.inbox().clone(),
            addressed: BTreeSet::new(),
            requests: BTreeMap::new(),
            joins: JoinSet::new(),
            confirmations: BTreeMap::new(),
            barriers: Vec::new(),
            seed_turn: usize::from(id.get() as u16),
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
    fn set_address(&mut self, core: &Swim, node: NodeId, address: &str) {
        let is_first = self.addressed.insert(node);
        let transport = self.packets.transport();
        match transport.set_peer_address(node, address) {
            Err(error @ AddressError::Invalid { .. }) if is_first => {
                tracing::warn!(%node, %error, "a member advertises an address that the transport cannot use");
            }
            _ => {}
        }
        if !core.is_peer(node) {
            transport.suspend_peer(node);
        }
    }

    fn start_request(&mut self, core: &Swim, to: Option<NodeId>, address: Arc<str>, packet: Packet) {
        self.requests.retain(|_, task| !task.is_finished());
        let key = (to, address.clone());
        if self.requests.len() >= REQUESTS_MAX || self.requests.contains_key(&key) {
            return;
        }
        if let Some(to) = to {
            self.set_address(core, to, &address);
        }
        let sync = self.sync(to, address.clone(), packet);
        let id = self.id;
        let publisher = self.publisher.clone();
        let task = tokio::spawn(async move {
            if let Err(error) = sync.await {
                telemetry::sync_failed(id);
                publisher.update_status(|status| status.request_failed(&address, error));
            }
        });
        self.requests.insert(key, task);
    }

    /// Makes one request, and gives the core its response. A seed's name may lead to another node that is
    /// still joining, so a few more of its addresses are asked as well.
    fn sync(
        &mut self,
        to: Option<NodeId>,
        address: Arc<str>,
        packet: Packet,
    ) -> impl Future<Output = Result<NodeId, SeedError>> + use<> {
        let transport = self.packets.transport().clone();
        let inbox = self.inbox.clone();
        let timeout = self.config.sync_timeout;
        self.seed_turn += usize::from(to.is_none()) * SEED_ADDRESSES;
        let turn = self.seed_turn;
        async move {
            let request = async |address: Arc<str>| {
                let request = tokio::time::timeout(
                    timeout,
                    network::request(&*transport, to, &address, packet.clone()),
                );
                let (from, packet) = request.await.unwrap_or(Err(SeedError::NoAnswer))?;
                inbox.complete(Input::Response { from, address, packet });
                Ok(from)
            };
            if to.is_some() {
                return request(address).await;
            }
            let others = async {
                let mut all = transport.resolve_seed(&address).await.ok().filter(|all| all.len() > 2)?;
                all.sort();
                let some = all.iter().cycle().skip(turn % all.len()).take(SEED_ADDRESSES);
                join_all(some.map(|address| request(address.as_str().into())))
                    .await
                    .into_iter()
                    .flatten()
                    .next()
            };
            let (first, other) = join(request(address.clone()), tokio::time::timeout(timeout, others)).await;
            first.or_else(|error| other.ok().flatten().ok_or(error))
        }
    }

    fn on_event(&mut self, core: &Swim, event: Event) {
        if let Event::Failed(member) | Event::Left(member) = &event {
            self.packets.transport().suspend_peer(member.id);
        }
        match &event {
            Event::Joined(member) | Event::Updated(member) => {
                tracing::debug!(node = %member.id, address = member.address(), "member joined or changed");
                self.set_address(core, member.id, &member.address);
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

    fn publish(&mut self, core: &Swim) {
        let was_passive = mem::replace(&mut self.is_passive, core.is_passive());
        if !self.members_changed && self.pending_events.is_empty() && was_passive == self.is_passive {
            return;
        }
        if mem::take(&mut self.members_changed) {
            let members = core.members();
            if *self.members.borrow() != members {
                self.members.send_replace(members);
            }
        }
        self.publisher.update_status(|status| {
            status.members = self.members.borrow().clone();
            status.is_passive = self.is_passive;
            self.pending_events.iter().for_each(|event| status.apply(event));
            telemetry::status(self.id, status);
            true
        });
        for event in self.pending_events.drain(..) {
            telemetry::event(self.id, &event);
            self.publisher.emit(event);
        }
    }
}

impl Host for SwimHost {
    type Core = Swim;
    type Request = Request;
    type Job = Infallible;
    type Error = Infallible;

    fn timer() -> Input {
        Input::Timer
    }

    fn request(&mut self, request: Request, cx: &mut Context<'_, Self>) {
        match request {
            Request::SetMetadata(metadata) => {
                cx.handle(Input::SetMetadata(metadata));
                self.members_changed = true;
            }
            Request::Join(address, reply) => {
                while self.joins.try_join_next().is_some() {}
                if self.joins.len() >= REQUESTS_MAX {
                    return drop(reply.send(Err(SeedError::Call(CallError::NotSent(Reason::Full)))));
                }
                let sync = self.sync(None, address, cx.core().sync_request());
                self.joins.spawn(async { drop(reply.send(sync.await)) });
            }
            Request::Remove(node, reply) => {
                let _ = reply.send(cx.core().knows(node));
                cx.handle(Input::Remove(node));
            }
            Request::Confirm(about, reply) => {
                let id = self.confirmations.last_key_value().map_or(0, |(id, _)| id + 1);
                self.confirmations.insert(id, reply);
                cx.handle(Input::Confirm { id, about });
            }
            Request::Barrier(reply) => self.barriers.push(reply),
        }
    }

    fn output(&mut self, output: Output, cx: &mut Context<'_, Self>) {
        match output {
            Output::Send { to, address, packet } => {
                self.set_address(cx.core(), to, &address);
                let sent = self.packets.send(to, &packet, self.config.probe_interval);
                if let Err(SendError::Closed(_)) = sent {
                    cx.stop(StopReason::Shutdown);
                }
            }
            Output::Request { to, address, packet } => self.start_request(cx.core(), to, address, packet),
            Output::Response { packet } => self.packets.respond(packet),
            Output::Event(event) => self.on_event(cx.core(), event),
            Output::Confirmed { id, acknowledged } => {
                self.confirmations.remove(&id).map(|reply| reply.send(acknowledged));
            }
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
        let core = cx.core();
        let members_max = self.config.members_max;
        if self.members.borrow().len() > members_max as usize {
            tracing::warn!(members_max, "the member table is full, so new members are ignored");
        }
        // Another protocol may need the address, so it is removed only if the transport would keep dialling
        // it.
        let transport = self.packets.transport();
        for node in
            self.addressed.iter().filter(|node| !core.knows(**node) && !transport.suspend_peer(**node))
        {
            transport.remove_peer_address(*node);
        }
        self.addressed.retain(|node| core.knows(*node));
        // Tombstones are not part of the public status, so its readers are not woken.
        self.publisher.update_status(|status| {
            status.suspected.retain(|node| core.knows(*node));
            false
        });
    }

    fn end_turn(&mut self, cx: &mut Context<'_, Self>) {
        self.publish(cx.core());
        self.barriers.drain(..).for_each(|reply| _ = reply.send(()));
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

/// Reports a duplicate ID that the core cannot see, because peers refuse this process in favour of a newer
/// one.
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
/// How many of a name's addresses are asked besides the one that the transport picks.
const SEED_ADDRESSES: usize = 3;
