//! An operator who makes mistakes when restarting a node, and what all hosts of a run share.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, Core, NodeId, Rng, Time};
use quorate_quorum::error::InvalidConfig;
use quorate_quorum::procedure::{Completed, Procedure, ProcedureError};
use quorate_quorum::protocol::{Input, Node, OperationId, Output};
use quorate_quorum::status::Event;
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Keyspace, View};
use quorate_sim::Violation;
use quorate_storage::{Key, Recovered};

use super::disk::Disk;
use super::host::Outcome;
use super::options::{CONSENSUS, Options};
use crate::cluster::{SansIoCluster, plain};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Mistake {
    /// Starts on an empty disk.
    Wipe,
    /// Starts on a volume that an empty disk has replaced.
    OldVolume,
    /// Starts on an earlier copy of the volume.
    Restore,
    /// Starts on the volume or a backup of the node with the same ID in another cluster.
    Stranger,
    /// Tries another node's volume and edited configurations.
    Misconfigure,
    FlipRecord,
    FlipMetadata,
}

pub(crate) const MISTAKES: [Mistake; 7] = {
    use Mistake::*;
    [Wipe, OldVolume, Restore, Stranger, Misconfigure, FlipRecord, FlipMetadata]
};

/// What a node starts on. The operator soon stops a node that is not on its own, usable volume.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mounted {
    Own,
    Foreign,
    /// An empty disk in place of a missing volume.
    Temporary,
}

#[derive(Clone, Debug)]
pub(crate) struct Board(Rc<RefCell<Notes>>);

#[derive(Debug)]
pub(crate) struct Notes {
    /// The latest view of the operator or, with procedures, of any node.
    pub(crate) view: View,
    /// All views that a node has adopted.
    pub(crate) views: Vec<View>,
    pub(crate) finished: Vec<(Procedure, Result<Completed, ProcedureError>)>,
    /// The disks that nodes get at their next start.
    pub(crate) swaps: BTreeMap<NodeId, Disk>,
    pub(crate) answers: Vec<(OperationId, Outcome)>,
    /// How many mistakes may yet be made.
    pub(crate) losses: u32,
    pub(crate) made: Vec<Mistake>,
    /// The wall clocks that may be wrong.
    pub(crate) clock_offsets: BTreeMap<NodeId, Duration>,
    /// The node whose disk completes no work.
    pub(crate) stalled: Option<NodeId>,
    /// Whether a node has reported that a key may have lost its latest write.
    pub(crate) has_named_loss: bool,
    /// Each node's durable metadata.
    pub(crate) metadata: BTreeMap<NodeId, Recovered>,
    full: BTreeMap<NodeId, bool>,
    backups: BTreeMap<NodeId, Vec<Disk>>,
    replaced: BTreeMap<NodeId, Disk>,
    /// A node on outdated storage that has not noticed yet.
    outdated: Option<NodeId>,
    /// The disk that a node gets at its next start.
    correction: Option<(NodeId, Disk)>,
}

impl Board {
    pub(crate) fn new(view: View, losses: u32) -> Self {
        Self(Rc::new(RefCell::new(Notes {
            view,
            views: Vec::new(),
            finished: Vec::new(),
            swaps: BTreeMap::new(),
            answers: Vec::new(),
            losses,
            made: Vec::new(),
            clock_offsets: BTreeMap::new(),
            stalled: None,
            has_named_loss: false,
            metadata: BTreeMap::new(),
            full: BTreeMap::new(),
            backups: BTreeMap::new(),
            replaced: BTreeMap::new(),
            outdated: None,
            correction: None,
        })))
    }

    pub(crate) fn notes(&self) -> RefMut<'_, Notes> {
        self.0.borrow_mut()
    }
}

impl Notes {
    /// Whether a mistake is still in effect. The operator then makes no other, and starts no membership
    /// change.
    pub(crate) fn is_busy(&self) -> bool {
        self.outdated.is_some() || self.correction.is_some()
    }

    /// Whether the operator has nothing left to do or undo.
    pub(crate) fn is_finished(&self) -> bool {
        self.losses == 0 && !self.is_busy()
    }

    pub(crate) fn adopted(&mut self, view: &View, follows: bool) {
        if follows && view.epoch > self.view.epoch {
            self.view = view.clone();
        }
        if !self.views.contains(view) {
            self.views.push(view.clone());
        }
    }

    /// Fails if two nodes have had different members in one epoch.
    pub(crate) fn check_views(&self) -> Result<(), Violation> {
        let mut seen = BTreeMap::new();
        for view in &self.views {
            let other = *seen.entry(view.epoch).or_insert(view);
            if (&other.members, other.replicas) != (&view.members, view.replicas) {
                return Err(Violation::new("a change has one outcome", format!("{view:?}\n{other:?}")));
            }
        }
        Ok(())
    }

    pub(crate) fn observe(&mut self, node: NodeId, is_full: bool) {
        self.full.insert(node, is_full);
        self.outdated.take_if(|outdated| *outdated == node && !is_full);
    }

    pub(crate) fn back_up(&mut self, node: NodeId, disk: &Disk) {
        self.backups.entry(node).or_default().push(disk.copy());
    }

    /// Chooses the disk that a node restarts on. A quorum survives the loss of one, if all members have
    /// caught up.
    pub(crate) fn mount(
        &mut self,
        node: NodeId,
        disk: &mut Disk,
        options: &Options,
        rng: &mut Rng,
    ) -> Result<Mounted, Violation> {
        if let Some(swapped) = self.swaps.remove(&node) {
            *disk = swapped;
            return Ok(Mounted::Own);
        }
        if let Some((_, correct)) = self.correction.take_if(|(other, _)| *other == node) {
            *disk = correct;
            return Ok(Mounted::Own);
        }
        let is_full = |node: NodeId| self.full.get(&node) == Some(&true);
        let is_whole = is_full(node) && self.view.members.iter().all(|member| is_full(member.node));
        let may_err = self.losses > 0 && is_whole && self.view.next.is_none() && !self.is_busy();
        if !may_err || !self.view.is_member(node) || !rng.chance(options.loss_chance) {
            return Ok(Mounted::Own);
        }
        let mut mistakes =
            [&MISTAKES[..], &[Mistake::Wipe; 3], &[Mistake::OldVolume; 10], &[Mistake::Restore; 2]].concat();
        while !mistakes.is_empty() {
            let mistake = mistakes.swap_remove(rng.index(mistakes.len()));
            if let Some(mounted) = self.make(mistake, node, disk, options, rng)? {
                self.losses = self.losses.saturating_sub(1);
                self.made.push(mistake);
                return Ok(mounted);
            }
        }
        Ok(Mounted::Own)
    }

    /// Returns `None` if the mistake cannot be made now.
    fn make(
        &mut self,
        mistake: Mistake,
        node: NodeId,
        disk: &mut Disk,
        options: &Options,
        rng: &mut Rng,
    ) -> Result<Option<Mounted>, Violation> {
        let config = |node| options.config(node, self.view.clone());
        match mistake {
            // After all disks are replaced, an old one counts as another cluster's, so only the last is kept.
            Mistake::Wipe => {
                self.replaced = BTreeMap::from([(node, std::mem::replace(disk, Disk::new(rng)))]);
                return Ok(Some(if rng.chance(500_000) { Mounted::Temporary } else { Mounted::Own }));
            }
            // Until it reaches a peer, an outdated node serves its old records at level ONE, which sessions
            // use.
            Mistake::OldVolume | Mistake::Restore if options.sessions => return Ok(None),
            Mistake::OldVolume | Mistake::Restore => {
                let old = if mistake == Mistake::OldVolume {
                    self.replaced.remove(&node)
                } else {
                    self.backups.get(&node).map(|backups| backups[rng.index(backups.len())].copy())
                };
                // A quorum of nodes that have heard nothing since the copy cannot tell it from a restart.
                let mut peers = (1..=options.nodes).map(NodeId::new).filter(|peer| *peer != node);
                let knows = |old: &Disk, peer| {
                    let metadata = self.metadata.get(&peer).cloned().unwrap_or_default();
                    has_seen_later((config(peer), metadata), (config(node), old.recovered()))
                };
                let is_known = |old: &Disk| {
                    old.store != disk.store && mistake == Mistake::OldVolume
                        || peers.all(|peer| knows(old, peer))
                };
                let Some(old) = old.filter(is_known).filter(|old| !old.durable.states.is_empty()) else {
                    return Ok(None);
                };
                (*disk, self.outdated) = (old, Some(node));
            }
            // A node that has met no cluster yet would join the stranger's.
            Mistake::Stranger if self.view.members.len() < options.nodes as usize => return Ok(None),
            Mistake::Stranger => {
                let mut staging =
                    SansIoCluster::new(options.first.members.len() as u64, rng.next_u64(), plain);
                staging.sync_all();
                let Some(host) = staging.hosts.get(&node) else { return Ok(None) };
                let mut foreign = Disk { store: host.store, ..Disk::new(rng) };
                foreign.durable.states = host.durable.states.clone();
                if rng.chance(500_000) {
                    foreign = foreign.restored(rng);
                    foreign.seen = foreign.durable.clone();
                }
                self.correction = Some((node, std::mem::replace(disk, foreign)));
                return Ok(Some(Mounted::Foreign));
            }
            Mistake::Misconfigure => misconfigure(config(node), disk, options)?,
            Mistake::FlipRecord => {
                let count = disk.durable.records.len().max(1);
                let Some(record) = disk.durable.records.values_mut().nth(rng.index(count)) else {
                    return Ok(None);
                };
                flip(record, rng);
                disk.seen = disk.durable.clone();
                // Its repair needs all other replicas.
                self.losses = 0;
            }
            Mistake::FlipMetadata => {
                let mut recovered = disk.recovered();
                let at = rng.index(recovered.states.len());
                flip(&mut recovered.states[at].1, rng);
                demand_refusal("recovered", config(node), recovered)?;
                return self.make(Mistake::Wipe, node, disk, options, rng);
            }
        }
        Ok(Some(Mounted::Own))
    }
}

fn misconfigure(config: Config, disk: &Disk, options: &Options) -> Result<(), Violation> {
    let other = NodeId::new(config.node.get() % options.nodes + 1);
    demand_refusal("node", Config { node: other, ..config.clone() }, disk.recovered())?;
    let stored = start(Config { view: options.first.clone(), ..config.clone() }, disk.recovered());
    let stored = stored.map_err(|error| Violation::new("a node starts", error.to_string()))?.view().clone();
    let view = View { replicas: 2, ..stored.clone() };
    demand_refusal("view", Config { view, ..config.clone() }, disk.recovered())?;
    if disk.durable.records.is_empty() {
        return Ok(());
    }
    let mode = if options.keyspace == CONSENSUS { Keyspace::REGISTER } else { Keyspace::CONSENSUS };
    let mut edited = config.clone();
    edited.keyspaces.insert(options.keyspace, mode);
    demand_refusal("keyspaces", edited, disk.recovered())?;
    if stored.members.len() > 3 {
        let strategy = Box::new(|_: &Key, all: &[Member], count: usize, owners: &mut Vec<NodeId>| {
            owners.extend(all.iter().take(count).map(|member| member.node));
        });
        demand_refusal("strategy", Config { strategy, ..config }, disk.recovered())?;
    }
    Ok(())
}

fn start(config: Config, recovered: Recovered) -> Result<Node, InvalidConfig> {
    Node::new(config, recovered, BootId::new(1), 1, Time::ZERO)
}

fn demand_refusal(field: &str, config: Config, recovered: Recovered) -> Result<(), Violation> {
    match start(config, recovered).map(drop) {
        Err(error) if error.field() == field => Ok(()),
        other => {
            Err(Violation::new("a mistaken start is refused", format!("expected {field}, got {other:?}")))
        }
    }
}

/// Whether a peer's metadata records a later state of a node than this copy.
fn has_seen_later(peer: (Config, Recovered), copy: (Config, Recovered)) -> bool {
    let ids = [copy.0.node, peer.0.node];
    let (Ok(copy), Ok(peer)) = (start(copy.0, copy.1), start(peer.0, peer.1)) else { return false };
    let mut nodes = [copy, peer];
    nodes[0].handle(Time::ZERO, Input::Deadline);
    for at in [0, 1, 0] {
        while let Some(output) = nodes[at].poll() {
            match output {
                Output::Send { to, message, .. } if to == ids[1 - at] => {
                    nodes[1 - at].handle(Time::ZERO, Input::Message { from: ids[at], message });
                }
                Output::Event(Event::RolledBack { .. }) if at == 0 => return true,
                _ => {}
            }
        }
    }
    false
}

pub(crate) fn flip(bytes: &mut Bytes, rng: &mut Rng) {
    let (mut flipped, bit) = (bytes.to_vec(), rng.index(bytes.len() * 8));
    flipped[bit / 8] ^= 1 << (bit % 8);
    *bytes = flipped.into();
}
