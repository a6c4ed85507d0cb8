//! Converts a stopped group from format 1.
//!
//! The conversion acts as a leader of one new term would:
//!
//! 1. It takes the latest log among a majority of the voters. That log has each committed entry (Raft,
//!    section 5.4.1).
//! 2. It appends a configuration to that log, which names a cluster instance and binds the voters to their
//!    stores.
//! 3. It records the instance on the other storages. Their nodes then vote, but cannot campaign before they
//!    have that configuration.
//!
//! So the node with the latest log wins the first election, and replicates its log as usual. A storage takes
//! only one instance, so at most one conversion of a group can reach a majority.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use quorate_core::{Fingerprint, NodeId, Outcome, StoreId};

use super::is_format_1;
use crate::engine::compat::owner::check_owner;
use crate::storage::{HardState, Recovered, Standing, Storage, StorageError, Write};
use crate::types::entry::{Entry, EntryId, EntryPayload};
use crate::types::error::Misconfiguration;
use crate::types::identity::{Identity, Instance};
use crate::types::membership::Configuration;

/// Converts a stopped group whose storage is in format 1, which a node refuses with
/// [`Misconfiguration::Format1`]. `quorate-admin convert` does the same from a shell.
///
/// Stop all members, and pass the storage of each with its node's ID. A majority of the voters is enough. A
/// member that is left out must start again on an empty storage, and then gets its vote back. The group keeps
/// its members, each acknowledged command, its read tokens and the databases of its state machines. Nothing is
/// deleted.
///
/// Format 1 records no cluster identity. The call refuses storages whose stores, leaders or commands contradict
/// each other, but with five or more voters those of two groups may not. Check that all are from one group.
///
/// The call blocks. If it is interrupted, repeat it with the same storages. On a converted group it changes
/// nothing.
///
/// ```no_run
/// # #[cfg(feature = "wal")] {
/// use quorate_raft::Log;
/// use quorate_raft::recovery::convert_format_1;
///
/// convert_format_1([(1, Log::open("node-1")?), (2, Log::open("node-2")?), (3, Log::open("node-3")?)])?;
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
///
/// [`ConvertError`]. Only after [`ConvertError::Storage`] may anything have been written.
#[doc(alias("upgrade", "migrate"))]
pub fn convert_format_1<N: Into<NodeId>, S: Storage>(
    members: impl IntoIterator<Item = (N, S)>,
) -> Result<Conversion, ConvertError> {
    let boxed = |(node, storage): (N, S)| (node.into(), Box::new(storage) as Box<dyn Storage>);
    convert(members.into_iter().map(boxed).collect())
}

/// The result of [`convert_format_1`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Conversion {
    /// The nodes whose storage this call has converted.
    pub converted: Vec<NodeId>,
    /// The members whose storage was not given, or is empty.
    pub absent: Vec<NodeId>,
}

/// Why [`convert_format_1`] has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConvertError {
    /// Too few of the storages have a vote. A replaced disk has none in format 1.
    #[error(
        "not converted: {given} of the storages can vote, and {needed} are needed to find each committed entry; add \
         the other members' directories, or accept a loss of writes with `quorate-admin recover`"
    )]
    #[non_exhaustive]
    NoMajority {
        /// The storages that have a vote.
        given: usize,
        /// A majority of the voters.
        needed: usize,
    },
    /// None of the storages has a log.
    #[error("not converted: no storage holds a log; check the directories and the group")]
    Empty,
    /// A storage does not fit the others.
    #[error("not converted: the storage of node {node} {reason}")]
    #[non_exhaustive]
    Mismatch {
        /// The node that the storage was given for.
        node: NodeId,
        /// What is wrong, and what to do.
        reason: String,
    },
    /// A storage belongs to another node than it was given for.
    #[error(transparent)]
    Misconfigured(#[from] Misconfiguration),
    /// A storage is in use, or has failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl ConvertError {
    /// Whether a storage was changed: not done, or unknown.
    pub fn outcome(&self) -> Outcome {
        match self {
            // An earlier storage may have been written.
            Self::Storage(_) => Outcome::Unknown,
            _ => Outcome::NotDone,
        }
    }
}

quorate_core::impl_has_outcome!(ConvertError);

/// A member's storage, which has a log.
struct Replica {
    storage: Box<dyn Storage>,
    recovered: Recovered,
    identity: Identity,
    /// The latest one in its log.
    configuration: Configuration,
}

fn convert(members: Vec<(NodeId, Box<dyn Storage>)>) -> Result<Conversion, ConvertError> {
    let mut claims = Vec::new();
    let mut replicas = Vec::new();
    for (node, mut storage) in members {
        claims.push(storage.claim()?);
        replicas.extend(Replica::read(node, storage)?);
    }
    check_distinct(&replicas)?;

    // An interrupted call may have appended the configuration.
    let appended = replicas.iter().filter(|replica| replica.configuration.has_instance());
    let mut converted = Vec::new();
    let configuration = match appended.max_by_key(|replica| replica.last()) {
        Some(latest) => {
            check_resumption(latest, &replicas)?;
            latest.configuration.clone()
        }
        None => {
            check_same_group(&replicas)?;
            check_same_commands(&mut replicas)?;
            let latest = choose_latest(&replicas)?;
            let term = replicas.iter().map(|replica| replica.recovered.hard_state.term).max().unwrap_or(0);
            let id = EntryId::new(term + 1, replicas[latest].last().index + 1);
            let configuration = first_configuration(&replicas, latest, id);
            let mut latest = replicas.remove(latest);
            latest.append(id, &configuration)?;
            converted.push(latest.node());
            configuration
        }
    };
    for replica in replicas.iter_mut().filter(|replica| is_format_1(&replica.recovered)) {
        replica.join(&configuration)?;
        converted.push(replica.node());
    }
    converted.sort_unstable();
    let is_given = |node: &NodeId| converted.contains(node) || replicas.iter().any(|it| it.node() == *node);
    let absent = configuration.members.keys().copied().filter(|node| !is_given(node)).collect();
    Ok(Conversion { converted, absent })
}

impl Replica {
    /// `None` if the storage is empty.
    fn read(node: NodeId, mut storage: Box<dyn Storage>) -> Result<Option<Self>, ConvertError> {
        let recovered = storage.recover()?;
        check_owner(&recovered, node)?;
        let Some(membership) = recovered.latest_membership() else { return Ok(None) };
        let configuration = Configuration::from_membership(membership)
            .map_err(|error| StorageError::Damaged(format!("the cluster configuration: {error}")))?;
        let identity =
            Identity::read(&recovered.hard_state).unwrap_or(Identity { node, ..Identity::default() });
        Ok(Some(Self { storage, recovered, identity, configuration }))
    }

    fn node(&self) -> NodeId {
        self.identity.node
    }

    fn store(&self) -> StoreId {
        self.identity.store(self.recovered.store)
    }

    fn last(&self) -> EntryId {
        self.recovered.snapshot_beyond_log().unwrap_or(self.recovered.last_logged())
    }

    /// The entry before its latest configuration. If that entry was discarded, the term may be a later one.
    fn last_before_configuration(&self) -> EntryId {
        let index = self.configuration.version.saturating_sub(1);
        let run = self.recovered.terms.iter().rfind(|run| run.first <= index);
        EntryId::new(run.map_or(self.recovered.before_first.term, |run| run.term), index)
    }

    /// Whether it has voted and acknowledged entries. A disk that has replaced another has not.
    fn has_vote(&self) -> bool {
        self.recovered.hard_state.standing == Standing::Voter
    }

    /// Whether its log ends in its current term. It has then led that term, or has heard from the leader and
    /// recorded the leader's store.
    fn knows_leader(&self) -> bool {
        let term = self.recovered.hard_state.term;
        self.has_vote() && term > 0 && self.last().term == term
    }

    fn is_or_has_heard(&self, node: NodeId) -> bool {
        self.node() == node || self.recovered.hard_state.stores.contains_key(&node)
    }

    /// Whether the two must have had different leaders in one term, which one group cannot have.
    fn had_other_leader(&self, peer: &Self) -> bool {
        let is_common = |node: &NodeId| self.is_or_has_heard(*node) && peer.is_or_has_heard(*node);
        let is_same_term = self.knows_leader() && peer.knows_leader() && self.last().term == peer.last().term;
        is_same_term && !self.configuration.voters.keys().any(is_common)
    }

    fn other_group(&self, peer: NodeId) -> ConvertError {
        self.mismatch(format!(
            "is not from the same group as that of node {peer}; check the IDs, or leave the wrong one out"
        ))
    }

    fn mismatch(&self, reason: impl Into<String>) -> ConvertError {
        ConvertError::Mismatch { node: self.node(), reason: reason.into() }
    }

    /// Appends the first configuration of format 2. The storage keeps its standing, so it counts as format 1
    /// until the entry is durable.
    fn append(&mut self, id: EntryId, configuration: &Configuration) -> Result<(), StorageError> {
        let mut hard = HardState { term: id.term, vote: None, ..self.recovered.hard_state.clone() };
        Identity { instance: configuration.instance, ..self.identity }.write(&mut hard);
        self.write(&Write { hard_state: Some(hard), ..Write::default() })?;
        self.write(&Write {
            restart_after: self.recovered.snapshot_beyond_log(),
            entries: vec![Entry { id, payload: EntryPayload::Membership(configuration.to_membership()) }],
            ..Write::default()
        })
    }

    /// Makes the storage that of a follower which has yet to receive the configuration.
    fn join(&mut self, configuration: &Configuration) -> Result<(), StorageError> {
        let mut hard = HardState { standing: Standing::Standby, ..self.recovered.hard_state.clone() };
        Identity { instance: configuration.instance, ..self.identity }.write(&mut hard);
        self.write(&Write { hard_state: Some(hard), ..Write::default() })
    }

    fn write(&mut self, write: &Write) -> Result<(), StorageError> {
        self.storage.write(write)?;
        self.storage.sync()
    }
}

/// A copy of a directory must not count as a second voter.
fn check_distinct(replicas: &[Replica]) -> Result<(), ConvertError> {
    let mut nodes = BTreeSet::new();
    let mut stores = BTreeSet::new();
    for replica in replicas {
        if !nodes.insert(replica.node()) || !stores.insert(replica.store()) {
            return Err(replica.mismatch("is given twice, or is a copy of another; give each member once"));
        }
    }
    Ok(())
}

/// Format 1 has no cluster identity, so the storages must agree on the voters, their stores and each term's
/// leader.
fn check_same_group(replicas: &[Replica]) -> Result<(), ConvertError> {
    for replica in replicas {
        if !is_format_1(&replica.recovered) {
            return Err(
                replica.mismatch("is converted already; also give the storages that were converted with it")
            );
        }
        if !replica.configuration.voters.contains(replica.node()) {
            return Err(replica.mismatch("does not have that node as a member; check the ID"));
        }
        for peer in replicas {
            let known = peer.recovered.hard_state.stores.get(&replica.node());
            let is_unknown = replica.has_vote() && known.is_some_and(|known| *known != replica.store());
            let stores = |it: &Replica, node: &NodeId| it.recovered.hard_state.stores.get(node).copied();
            let differs = |node| stores(replica, node).zip(stores(peer, node)).is_some_and(|(a, b)| a != b);
            let knows_others = replica.configuration.voters.keys().any(differs);
            let has_other_voters = peer.configuration.voters != replica.configuration.voters;
            if is_unknown || knows_others || has_other_voters || replica.had_other_leader(peer) {
                return Err(replica.other_group(peer.node()));
            }
        }
    }
    Ok(())
}

/// Within one group, an index and a term identify a command (Raft, section 5.3). Other entries are not compared,
/// because each node writes its own first entry, and an operator can have replaced a command by a blank one.
fn check_same_commands(replicas: &mut [Replica]) -> Result<(), ConvertError> {
    let mut checksums = BTreeMap::new();
    for replica in replicas {
        let mut next = replica.recovered.before_first.index + 1;
        let end = replica.recovered.last + 1;
        while next < end {
            let entries = replica.storage.entries(next, end, READ_BYTES)?;
            let Some(last) = entries.last() else { break };
            next = last.id.index + 1;
            for Entry { id, payload } in entries {
                let EntryPayload::Command(command) = payload else { continue };
                let checksum = crc32c::crc32c(&command);
                let (peer, expected) = *checksums.entry(id).or_insert((replica.node(), checksum));
                if checksum != expected {
                    return Err(replica.other_group(peer));
                }
            }
        }
    }
    Ok(())
}

/// Checks that each storage is part of the conversion whose configuration `latest` has.
fn check_resumption(latest: &Replica, replicas: &[Replica]) -> Result<(), ConvertError> {
    let configuration = &latest.configuration;
    let Configuration { instance, format_1_stores, .. } = configuration;
    for replica in replicas {
        let is_part = format_1_stores.get(replica.node()) == Some(&Some(replica.store()));
        let fits = if is_format_1(&replica.recovered) {
            // The members that were still in format 1 may have committed entries since.
            if is_part && replica.has_vote() && replica.last() > latest.last_before_configuration() {
                return Err(latest.mismatch(format!(
                    "has an interrupted conversion, and node {} has run since; convert the other members without it",
                    replica.node()
                )));
            }
            is_part && replica.last() < latest.last()
        } else {
            replica.identity.instance == *instance
        };
        if !fits {
            return Err(replica.mismatch(format!(
                "was no part of the conversion that node {} has; leave it out, and start its node on an empty storage",
                latest.node()
            )));
        }
    }
    // The group's first leader sets the revision. Until then, the conversion may be incomplete.
    let given = replicas.iter().filter(|it| configuration.has_vote(it.node(), it.store())).count();
    let needed = configuration.voters.len() / 2 + 1;
    if configuration.revision.is_none() && !format_1_stores.is_empty() && given < needed {
        return Err(ConvertError::NoMajority { given, needed });
    }
    Ok(())
}

/// The position of the voter with the latest log, if a majority of the voters is present.
fn choose_latest(replicas: &[Replica]) -> Result<usize, ConvertError> {
    let needed = replicas.first().ok_or(ConvertError::Empty)?.configuration.voters.len() / 2 + 1;
    let voters = replicas.iter().enumerate().filter(|(_, replica)| replica.has_vote());
    let given = voters.clone().count();
    match voters.max_by_key(|(_, replica)| (replica.last(), replica.node())) {
        Some((position, _)) if given >= needed => Ok(position),
        _ => Err(ConvertError::NoMajority { given, needed }),
    }
}

/// The configuration for the entry `id`. A voter that is left without a store gets its vote as a replaced disk
/// does, once it has caught up.
fn first_configuration(replicas: &[Replica], latest: usize, id: EntryId) -> Configuration {
    let mut first = Configuration { version: id.index, ..replicas[latest].configuration.clone() };
    let mut hash = Fingerprint::default();
    id.hash(&mut hash);
    for replica in replicas {
        (replica.node(), replica.store()).hash(&mut hash);
        *first.format_1_stores.get_or_insert_with(replica.node(), || None) = Some(replica.store());
        if let Some(bound) = first.voters.get_mut(replica.node()) {
            *bound = replica.has_vote().then(|| replica.store());
        }
    }
    first.instance = Some(Instance::upgraded(hash.finish()));
    first
}

const READ_BYTES: usize = 1 << 20;
