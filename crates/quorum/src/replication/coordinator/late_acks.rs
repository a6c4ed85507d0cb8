//! Tracks acknowledgements that arrive after an operation returns, so that session tokens can drop fully
//! replicated versions.

use std::collections::BTreeMap;

use quorate_core::NodeId;
use quorate_storage::Key;

use super::Coordinator;
use super::pending::{Pending, Phase};
use super::read::durability;
use crate::replication::context::Ctx;
use crate::types::message::{Answer, Epoch, Reply};
use crate::types::record::digest;
use crate::types::session::{Token, hash};
use crate::types::version::Seen;
use crate::types::view::Owners;

/// Versions that not all replicas are known to hold, by operation number.
#[derive(Clone, Debug, Default)]
pub(super) struct LateAcks {
    versions: BTreeMap<u64, Version>,
    /// The number of the latest operation on each key, by the key's hash.
    latest: BTreeMap<u64, u64>,
}

#[derive(Clone, Debug)]
struct Version {
    key: Key,
    seen: Seen,
    /// The digest of the record that was read; `None` for a write.
    digest: Option<u128>,
    owners: Owners,
    epoch: Epoch,
    attempt: u32,
    /// The replicas that are known to hold the version.
    holders: Vec<NodeId>,
}

impl LateAcks {
    fn insert(&mut self, number: u64, version: Version) {
        if let Some(earlier) = self.latest.insert(hash(&version.key), number) {
            self.versions.remove(&earlier);
        }
        self.versions.insert(number, version);
        if self.versions.len() > VERSIONS_MAX {
            if let Some((_, oldest)) = self.versions.pop_first() {
                self.latest.remove(&hash(&oldest.key));
            }
        }
    }

    /// Handles a reply to a finished operation.
    pub(super) fn answered(&mut self, Reply { from, epoch, call, .. }: Reply, answer: &Answer) {
        let Some(version) = self.versions.get_mut(&call.operation) else { return };
        let has_version = match (answer, version.digest) {
            (Answer::Done, None) => true,
            (Answer::Digest(found), Some(wanted)) => *found == wanted,
            (Answer::Record(found), Some(wanted)) => digest(found.as_ref()) == wanted,
            _ => false,
        };
        let is_same_round = epoch == version.epoch && call.attempt == version.attempt;
        if has_version && is_same_round && !version.holders.contains(&from) {
            version.holders.push(from);
        }
    }
}

impl Coordinator {
    /// Tracks a version that a session has read or written. `digest` is that of the record read.
    pub(super) fn track_late_acks(&mut self, pending: &Pending, seen: &Seen, digest: Option<u128>) {
        let holders = match (&pending.phase, digest) {
            (Phase::Read { replies, .. }, Some(digest)) => {
                replies.iter().filter(|(_, reply)| reply.digest == digest).map(|(node, _)| *node).collect()
            }
            _ => {
                let owners = pending.owners.all().into_iter().map(|member| member.node);
                owners.filter(|node| pending.round.tally.has(*node)).collect()
            }
        };
        let version = Version {
            key: pending.key.clone(),
            seen: seen.clone(),
            digest,
            owners: pending.owners.clone(),
            epoch: pending.epoch,
            attempt: pending.attempt,
            holders,
        };
        self.late_acks.insert(pending.number, version);
    }

    /// Updates a token with the acknowledgements that arrived since its last operation.
    pub(super) fn settle_session(&self, cx: &Ctx, token: &mut Token) {
        let late_acks = &self.late_acks;
        for key in token.dependencies.keys() {
            let version = late_acks.latest.get(&key).and_then(|number| late_acks.versions.get(number));
            if let Some(version) = version.filter(|version| version.epoch == cx.epoch) {
                let settled = durability(cx, &version.owners, |node| version.holders.contains(&node));
                token.dependencies.settle(&version.key, &version.seen, settled);
            }
        }
        if let Some(before) = cx.purge_cutoff() {
            token.dependencies.forget_before(before);
        }
    }
}

/// An older version stays in the tokens that name it.
const VERSIONS_MAX: usize = 4096;
