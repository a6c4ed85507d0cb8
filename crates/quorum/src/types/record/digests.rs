//! The digests by which replicas compare their records.

use bytes::{Bytes, BytesMut};
use quorate_storage::error::WireError;
use xxhash_rust::xxh3::xxh3_128;

use super::{Acceptor, Reclaimable, Record, SUFFIX_BYTES, put_proposal};
use crate::types::keyspace::Manner;
use crate::types::version::Ordinal;

/// The properties of a record that do not depend on its consistency mode.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Traits {
    /// The version that anti-entropy compares. `None` if the record has nothing that another replica could
    /// lack.
    pub(crate) version: Option<u128>,
    /// For a tombstone, the deletion time in seconds since the Unix epoch, or zero.
    pub(crate) tombstone: Option<u32>,
    pub(crate) reclaimable: Option<Reclaimable>,
}

impl Traits {
    /// The traits of a record with this encoding.
    pub(crate) fn of(record: Option<&Record>, bytes: Option<&Bytes>) -> Self {
        let Some(record) = record else { return Self::default() };
        let version = match record {
            // Acceptors' promises may differ, so they are not part of the version.
            Record::Consensus(acceptor) if acceptor.accepted.ballot == Ordinal::ZERO => None,
            Record::Consensus(acceptor) => {
                let mut proposal = BytesMut::new();
                put_proposal(&mut proposal, &acceptor.accepted);
                Some(xxh3_128(&proposal))
            }
            _ => Some(digest(bytes)),
        };
        Self { version, tombstone: version.and(record.tombstone()), reclaimable: record.reclaimable() }
    }
}

/// The digest of a record as it is stored: 128 bits, so that equal digests mean equal records. Zero without
/// one.
pub(crate) fn digest(record: Option<&Bytes>) -> u128 {
    record.map_or(0, |bytes| xxh3_128(bytes).max(1))
}

/// The digest by which state transfer and handover compare an intact record. A copy of an acceptor's state
/// has that of its original.
pub(crate) fn copy_digest(bytes: &Bytes, manner: Manner) -> u128 {
    match (manner == Manner::Consensus).then(|| Record::decode_checked(bytes, manner)) {
        Some(Ok(Record::Consensus(acceptor))) if acceptor.is_copy => {
            digest(Some(&Record::Consensus(Acceptor { is_copy: false, ..acceptor }).encode()))
        }
        _ => digest(Some(bytes)),
    }
}

/// Returns a digest of a stored record's version, for checking convergence from outside the cluster.
///
/// Converged replicas have equal digests, although their bytes can differ in local write times and Paxos
/// promises. `None` is equivalent to no record.
///
/// # Errors
///
/// Fails if the record is corrupt.
pub fn record_version(record: &Bytes) -> Result<Option<u128>, WireError> {
    // Without the key, only the record's own checksum can be verified.
    let suffix = if Record::check(record).is_ok() { 0 } else { SUFFIX_BYTES };
    let record = record.slice(..record.len().saturating_sub(suffix));
    Ok(Traits::of(Some(&Record::decode(&record)?), Some(&record)).version)
}
