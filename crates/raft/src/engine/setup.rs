//! What an engine knows about its state machine and its storage.

use std::sync::Arc;

use super::applier::AnyApplier;
use super::consensus::state::Driver;
use super::transcoder::Transcoder;
use super::vocabularies::Described;
use crate::storage::Storage;

/// It never changes, so an engine whose corrupt log is replaced starts again from the same value.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(super) driver: Driver,
    pub(super) application_version: u32,
    pub(super) vocabulary: Option<Arc<Described>>,
    pub(super) transcoder: Option<Transcoder>,
    /// Recognizes a command in bincode, if the command type is `Typed`.
    pub(super) is_bincode: Option<fn(&[u8]) -> bool>,
    pub(super) has_digest: bool,
    pub(super) has_type_layout: bool,
    pub(super) uses_time: bool,
    /// Whether the storage can set a corrupt log aside. Only a driver that checks its storage reports one.
    pub(crate) can_replace_log: bool,
}

impl Setup {
    pub(crate) fn new(applier: &mut AnyApplier, storage: &dyn Storage) -> Self {
        let database_bytes = applier.size_bytes();
        let facts = &applier.state.facts;
        let has_snapshot_files = storage.snapshot_files().is_some();
        Self {
            driver: Driver { has_snapshot_files, is_on_disk: facts.is_on_disk, database_bytes },
            application_version: facts.application_version,
            vocabulary: facts.vocabulary.clone(),
            transcoder: facts.transcoder,
            is_bincode: facts.is_bincode,
            has_digest: applier.state.has_digest,
            has_type_layout: facts.type_layout.is_some(),
            uses_time: facts.uses_time,
            can_replace_log: false,
        }
    }
}
