//! Starts a group from a state that all its voters already have. `quorate-sharded` splits a range in this
//! way.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{NodeId, StoreId};

use super::stream::PART_BYTES;
use crate::storage::{Snapshot, SnapshotMeta, Storage, StorageError, Write, import};
use crate::types::entry::EntryId;
use crate::types::identity::{Identity, Instance};
use crate::types::membership::{Configuration, MemberRecord, Revision};

/// For `quorate-sharded` only. The first snapshot of a group, which must be the same on all its nodes.
#[derive(Debug)]
pub struct Founding {
    /// A random number for the cluster instance.
    pub instance: u64,
    /// Each voter's [reserved](Self::reserve) store. One without it joins as a replaced disk.
    pub voters: BTreeMap<NodeId, Option<StoreId>>,
    /// The version that the group has committed.
    pub application_version: u32,
    /// The state machine's snapshot. It must not start with the prefix of a session table.
    pub state: Bytes,
}

impl Founding {
    /// Gives a storage its ID before its first start, so that it keeps its vote even if it starts empty.
    /// Returns that ID, and whether the storage has a log. The call blocks, and can be repeated.
    pub fn reserve(
        mut storage: impl Storage,
        node: NodeId,
        salt: u64,
    ) -> Result<(StoreId, bool), StorageError> {
        let _claim = storage.claim()?;
        let recovered = storage.recover()?;
        let has_log = recovered.latest_membership().is_some();
        let mut hard = recovered.hard_state;
        if let Some(identity) = Identity::read(&hard) {
            return Ok((identity.store(recovered.store), has_log));
        }
        let identity = Identity { node, salt, joining: true, ..Identity::default() };
        identity.write(&mut hard);
        storage.write(&Write { hard_state: Some(hard), ..Write::default() })?;
        storage.sync().map(|()| (identity.store(recovered.store), has_log))
    }

    /// Installs the snapshot in a reserved storage without a log, as if a leader had sent it. The call
    /// blocks, and can be repeated.
    pub fn install(self, mut storage: impl Storage) -> Result<(), StorageError> {
        let _claim = storage.claim()?;
        let recovered = storage.recover()?;
        let (None, Some(owner)) = (recovered.latest_membership(), Identity::read(&recovered.hard_state))
        else {
            return Ok(());
        };
        let mut hard = recovered.hard_state;
        let instance = Some(Instance::fresh(self.instance));
        Identity { instance, ..owner }.write(&mut hard);
        hard.term = hard.term.max(FIRST.term);
        let configuration = Configuration {
            instance,
            version: FIRST.index,
            members: self.voters.keys().map(|node| (*node, MemberRecord::default())).collect(),
            voters: self.voters.into_iter().collect(),
            revision: Some(Revision { since: 0, application: self.application_version }),
            ..Configuration::default()
        };
        let data = match storage.snapshot_files() {
            Some(files) if self.state.len() > PART_BYTES => {
                import::clear(&*files)?;
                let parts = self.state.chunks(PART_BYTES).map(|part| self.state.slice_ref(part));
                import::store(&*files, FIRST, parts.map(Ok::<_, StorageError>))?
            }
            _ => self.state,
        };
        let meta = SnapshotMeta { last: FIRST, membership: configuration.to_membership() };
        storage.write(&Write {
            hard_state: Some(hard),
            snapshot: Some(Snapshot { meta, data }),
            restart_after: Some(FIRST),
            ..Write::default()
        })?;
        storage.sync()
    }
}

const FIRST: EntryId = EntryId::new(1, 1);
