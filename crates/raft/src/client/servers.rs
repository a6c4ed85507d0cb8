//! Which server a client calls.

mod pinned;
mod search;
mod successor;
mod takeover;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, Shared, WeakShared};
use quorate_core::{InvalidConfig, NodeId};
use quorate_transport::Transport;
use quorate_transport::error::AddressError;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::search::{Found, Search};
use self::successor::Successor;
use self::takeover::Takeover;
use super::exchange::ClusterPin;
use crate::types::seed::Seed;

/// Chooses one server of a cluster, and another when that fails.
///
/// A [`Client`](super::Client) has one. Use it directly for a protocol of your own beside Raft.
pub struct Servers {
    transport: Arc<dyn Transport>,
    seeds: Vec<String>,
    /// The servers that were given by ID, if there are no seeds.
    listed: Vec<(NodeId, String)>,
    state: Mutex<State>,
    pin: ClusterPin,
    has_failed: Notify,
}

type Searching = Shared<BoxFuture<'static, Found>>;

#[derive(Default)]
struct State {
    current: Option<Choice>,
    /// Counts the choices, so that a late failure of an earlier choice does not move the client again.
    turn: u64,
    /// The address of the latest choice. The next search starts after it.
    address: Option<String>,
    /// The members, as a server last reported them.
    members: BTreeMap<NodeId, String>,
    failed: Option<(NodeId, Instant)>,
    /// Kept only by a client that [follows a replacement](Servers::follow_replacement).
    foreign: Option<pinned::ForeignServers>,
    /// An answer from a working own cluster clears it.
    successor: Option<Successor>,
    /// The last addresses of the seeds, which serve while the names do not resolve.
    resolved: Vec<String>,
    /// The search in progress, and its number.
    search: Option<WeakShared<BoxFuture<'static, Found>>>,
    searches: u64,
    /// Why most servers did not accept the credential or the cluster name in the last search, if none did.
    refusal: Option<String>,
    takeover: Takeover,
}

impl State {
    fn choose(&mut self, node: NodeId, address: Option<String>) -> Choice {
        self.turn += 1;
        self.refusal = None;
        self.address = address.or_else(|| self.members.get(&node).cloned());
        *self.current.insert(Choice { node, turn: self.turn })
    }
}

/// The server to call, from [`Servers::current`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Choice {
    node: NodeId,
    turn: u64,
}

impl Choice {
    /// The server's node ID.
    pub fn node(&self) -> NodeId {
        self.node
    }
}

impl Servers {
    /// Uses the servers behind a name, or several names or addresses as for [`Seed::new`]. It resolves them
    /// again whenever a server fails. Nothing connects before the first call.
    ///
    /// # Errors
    ///
    /// If there is no seed, or one that the transport cannot dial.
    pub fn from_seed(transport: Arc<dyn Transport>, seed: impl AsRef<str>) -> Result<Self, InvalidConfig> {
        let seeds = Seed::new(&seed, 1).addresses;
        InvalidConfig::require(!seeds.is_empty(), "seed", seed.as_ref(), "at least one name or address")?;
        if let Err(error) = quorate_driver::seed::require_dial(&*transport) {
            let allowed = format_args!("replaced by a list of the servers, because {error}");
            return Err(InvalidConfig::new("seed", seed.as_ref(), allowed));
        }
        for seed in &seeds {
            transport.check_peer_address(seed).map_err(|error| undialable("seed", seed, &error))?;
        }
        Ok(Self {
            transport,
            seeds,
            listed: Vec::new(),
            pin: ClusterPin::default(),
            has_failed: Notify::new(),
            state: Mutex::default(),
        })
    }

    /// Uses the servers with these IDs and addresses, for a transport that cannot dial a seed. An address may
    /// be empty if the transport needs none.
    ///
    /// # Errors
    ///
    /// If the list is empty, has a bad address or names the transport's own node.
    pub fn from_list<N: Into<NodeId>, A: ToString>(
        transport: Arc<dyn Transport>,
        servers: impl IntoIterator<Item = (N, A)>,
    ) -> Result<Self, InvalidConfig> {
        let listed =
            Vec::from_iter(servers.into_iter().map(|(id, address)| (id.into(), address.to_string())));
        InvalidConfig::require(!listed.is_empty(), "servers", &listed, "at least one server")?;
        for (id, address) in &listed {
            let allowed = "an ID other than the client's own";
            InvalidConfig::require(*id != transport.local().node, "servers", id.get(), allowed)?;
            if address.is_empty() {
                continue;
            }
            if let Err(error @ AddressError::Invalid { .. }) = transport.set_peer_address(*id, address) {
                return Err(undialable("servers", address, &error));
            }
        }
        Ok(Self {
            transport,
            seeds: Vec::new(),
            listed,
            pin: ClusterPin::default(),
            has_failed: Notify::new(),
            state: Mutex::default(),
        })
    }

    /// The transport on which to call them.
    pub fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    /// The server to call. Without one, it dials the seeds and the known members in turn. It is cancel safe.
    ///
    /// # Errors
    ///
    /// Why none could be reached now.
    pub async fn current(&self) -> Result<Choice, AddressError> {
        loop {
            let (number, search) = {
                let mut state = self.lock();
                match state.current {
                    Some(current) => return Ok(current),
                    None if self.seeds.is_empty() => break,
                    None => self.search(&mut state),
                }
            };
            let Found { resolved, server, refusal } = search.await;
            let mut state = self.lock();
            if state.searches == number && state.search.take().is_some() {
                state.resolved = resolved;
                state.refusal = refusal;
                if let (Ok((node, address)), None) = (&server, state.current) {
                    return Ok(state.choose(*node, Some(address.clone())));
                }
            }
            server.map_err(search::unshare)?;
        }
        let node = self.next_listed();
        let mut state = self.lock();
        Ok(state.current.unwrap_or_else(|| state.choose(node, None)))
    }

    /// Why a further call would fail too: most servers refuse this client's credential, or belong to another
    /// cluster.
    ///
    /// Fewer may be addresses that another deployment has taken over during an outage.
    #[doc(hidden)]
    pub fn refusal(&self) -> Option<String> {
        let state = self.lock();
        if state.refusal.is_some() {
            return state.refusal.clone();
        }
        let follows_replacement = state.foreign.is_some();
        let named = self.named(&state);
        let taken_over = state.takeover.in_last_round();
        let is_replaced = !follows_replacement && 2 * taken_over > named.len();
        is_replaced.then(|| {
            format!(
                "{taken_over} of {} servers belong to another cluster than this client uses, as after a redeployment on \
                 empty disks; to use that one, create a new client",
                named.len()
            )
        })
    }

    /// Records an answer from a member of another cluster. Only the chosen server's address is known, so only
    /// that one counts.
    pub(super) fn met_other_cluster(&self, node: NodeId) {
        let mut state = self.lock();
        let Some(Choice { turn, .. }) = state.current.filter(|choice| choice.node == node) else { return };
        let name = if self.seeds.is_empty() { Some(node.to_string()) } else { state.address.clone() };
        let Some(name) = name else { return };
        let named = self.named(&state);
        state.takeover.record(name, turn, &named);
    }

    /// Records an answer from a server through which this client's cluster may return: a member without a
    /// leader, a restored copy, or a node that waits on an empty disk.
    pub(super) fn met_possible_member(&self) {
        self.lock().takeover = Takeover::default();
    }

    /// The names of the servers that the user has given: the seeds' addresses, or the listed IDs.
    fn named(&self, state: &State) -> Vec<String> {
        let listed = self.listed.iter().map(|(id, _)| id.to_string());
        state.resolved.iter().cloned().chain(listed).collect()
    }

    /// What [`current`](Self::current) returns if it need not search.
    pub(super) fn chosen(&self) -> Option<Choice> {
        self.lock().current
    }

    /// Moves on from a server. Concurrent calls that fail on one server move only once.
    pub fn failed(&self, choice: Choice) {
        let mut state = self.lock();
        if state.current.take_if(|current| *current == choice).is_some() {
            state.failed = Some((choice.node, Instant::now()));
            drop(state);
            self.has_failed.notify_waiters();
            if !self.seeds.is_empty() {
                self.transport.suspend_peer(choice.node);
            }
        }
    }

    /// Returns when the client next moves on from this server.
    pub(super) async fn left(&self, node: NodeId) {
        loop {
            self.has_failed.notified().await;
            if self.has_just_failed(node) {
                return;
            }
        }
    }

    pub(super) fn learn(&self, members: impl IntoIterator<Item = (NodeId, String)>) {
        let local = self.transport.local().node;
        let members = BTreeMap::from_iter(members.into_iter().filter(|(id, _)| *id != local));
        if !members.is_empty() {
            self.lock().members = members;
        }
    }

    /// Whether the client has looked for its own cluster for long enough to let a successor at the chosen
    /// server replace it.
    pub(super) fn may_follow(&self, node: NodeId) -> bool {
        let state = self.lock();
        state.successor.as_ref().is_some_and(Successor::may_replace)
            && state.current.is_some_and(|choice| choice.node == node)
    }

    pub(super) fn met_successor(&self, node: NodeId) {
        let mut state = self.lock();
        let is_chosen = state.current.is_some_and(|choice| choice.node == node);
        let address = if is_chosen { state.address.clone() } else { None };
        state.successor = Some(Successor::met(state.successor.take(), address));
        drop(state);
        self.disconnect(node);
    }

    pub(super) fn met_own_cluster(&self) {
        let state = &mut *self.lock();
        state.successor = None;
        state.takeover = Takeover::default();
        if let Some(foreign) = &mut state.foreign {
            foreign.clear();
        }
    }

    /// Drops a server of another cluster.
    pub(super) fn forget(&self, node: NodeId) {
        self.lock().members.remove(&node);
        self.disconnect(node);
    }

    /// Lets the transport replace another cluster's node by this cluster's with the same ID. The application
    /// may use it too.
    fn disconnect(&self, node: NodeId) {
        match self.listed.iter().find(|(id, address)| *id == node && !address.is_empty()) {
            // A new connection resolves the name again.
            Some((_, address)) => {
                self.transport.remove_peer_address(node);
                let _ = self.transport.set_peer_address(node, address);
            }
            None => drop(self.transport.suspend_peer(node)),
        }
    }

    pub(super) fn members(&self) -> Vec<NodeId> {
        self.lock().members.keys().copied().collect()
    }

    pub(super) fn has_just_failed(&self, node: NodeId) -> bool {
        self.lock().failed.is_some_and(|(failed, at)| failed == node && at.elapsed() < FAILURE_MEMORY)
    }

    /// Gives the transport a member's address. Only a call shows whether that works.
    pub(super) async fn reach(&self, node: NodeId) -> Result<(), AddressError> {
        let address = self.listed.iter().find(|(id, _)| *id == node).map(|(_, address)| address.clone());
        let address = address.or_else(|| self.lock().members.get(&node).cloned());
        match address.filter(|address| !address.is_empty()) {
            Some(address) if self.seeds.is_empty() => self.transport.set_peer_address(node, &address),
            Some(address) => self.transport.dial(&address).await.map(drop),
            None => Ok(()),
        }
    }

    pub(super) fn choose(&self, node: NodeId) {
        self.lock().choose(node, None);
    }

    /// Takes the listed servers in turn, and then the other members.
    fn next_listed(&self) -> NodeId {
        let mut servers = self.listed.clone();
        let state = self.lock();
        let others =
            state.members.iter().filter(|(id, _)| self.listed.iter().all(|(listed, _)| listed != *id));
        servers.extend(others.map(|(id, address)| (*id, address.clone())));
        let failed = state.failed.and_then(|(failed, _)| servers.iter().rposition(|(id, _)| *id == failed));
        drop(state);
        let (node, address) =
            &servers[search::start(&*self.transport, servers.len(), failed.map(|at| at + 1))];
        // Gossip removes a failed member's address from a transport that cannot suspend it.
        if !self.transport.has_peer_address(*node) && !address.is_empty() {
            let _ = self.transport.set_peer_address(*node, address);
        }
        *node
    }

    /// Joins the search in progress, or starts one. Each caller drives it, so one that is no longer polled
    /// blocks nobody.
    fn search(&self, state: &mut State) -> (u64, Searching) {
        if let Some(search) = state.search.as_ref().and_then(WeakShared::upgrade) {
            return (state.searches, search);
        }
        let search = Search {
            transport: Arc::clone(&self.transport),
            seeds: self.seeds.clone(),
            resolved: state.resolved.clone(),
            members: state.members.values().filter(|it| !it.is_empty()).cloned().collect(),
            previous: state.address.clone(),
            avoided: state
                .successor
                .iter()
                .filter(|it| it.is_new())
                .flat_map(|it| it.addresses.clone())
                .collect(),
        };
        let search = search.run().boxed().shared();
        state.search = search.downgrade();
        state.searches += 1;
        (state.searches, search)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Servers")
            .field("seeds", &self.seeds)
            .field("listed", &self.listed)
            .finish_non_exhaustive()
    }
}

fn undialable(field: &'static str, address: &str, error: &AddressError) -> InvalidConfig {
    InvalidConfig::new(field, address, format_args!("an address that the transport can dial ({error})"))
}

/// How long a client does not return to a leader that has failed it.
const FAILURE_MEMORY: Duration = Duration::from_secs(3);
