//! Finds the records of a listing on which the replicas agree.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{NodeId, StoreId};
use quorate_storage::Key;

use crate::replication::context::Ctx;
use crate::types::message::{Epoch, Listed};

/// A record that some replicas have all listed. It stands for their answers to a read of the key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Agreed {
    pub(crate) epoch: Epoch,
    pub(crate) record: Bytes,
    pub(crate) replicas: Vec<(NodeId, StoreId)>,
}

impl Agreed {
    /// Returns the key's record, if each of the key's replicas that has answered has sent the same.
    pub(super) fn among(
        cx: &Ctx,
        answers: &BTreeMap<NodeId, (StoreId, Listed)>,
        key: &Key,
    ) -> Option<Box<Self>> {
        let mut record = None;
        let mut replicas = Vec::new();
        for member in &cx.owners(key).current {
            let Some((store, listed)) = answers.get(&member.node) else { continue };
            let at = listed.keys.binary_search(&key.bytes).ok()?;
            let sent = listed.records.get(at).filter(|sent| !sent.is_empty())?;
            if *record.get_or_insert(sent) != sent {
                return None;
            }
            replicas.push((member.node, *store));
        }
        // A copy, so that a value which the caller keeps does not keep a whole page allocated.
        let record = Bytes::copy_from_slice(record?);
        Some(Box::new(Self { epoch: cx.epoch, record, replicas }))
    }
}
