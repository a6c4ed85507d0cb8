//! A row of the journal: changes to records, oldest first, each with these fields. Integers are
//! little-endian.
//!
//! | Field | Bytes |
//! |---|---|
//! | keyspace | 4 |
//! | length of the key | 4 |
//! | length of the record, or `0xffff_ffff` if the record is removed | 4 |
//! | key, then record | as their lengths say |
//!
//! redb's page checksums protect the row.

use bytes::{BufMut, Bytes};

use crate::error::WireError;
use crate::internal::wire::{NONE, Reader, ReaderExt};
use crate::{Key, KeyspaceId, Write};

/// A key's new record, or `None` for its removal.
pub(super) struct Change {
    pub(super) key: Key,
    pub(super) record: Option<Bytes>,
}

/// The bytes that a change takes in a row.
pub(super) fn size(key: &Key, record: Option<&Bytes>) -> usize {
    3 * size_of::<u32>() + key.bytes.len() + record.map_or(0, Bytes::len)
}

/// Encodes the records of a batch. `None` if a length does not fit in its field.
pub(super) fn encode(batch: &[Write]) -> Option<Bytes> {
    let changes = batch.iter().filter_map(|write| match write {
        Write::Record { key, record } => Some((key, record.as_ref())),
        Write::State { .. } => None,
    });
    let length = |bytes: &Bytes| u32::try_from(bytes.len()).ok().filter(|length| *length != NONE);
    let mut row = Vec::with_capacity(changes.clone().map(|(key, record)| size(key, record)).sum());
    for (key, record) in changes {
        row.put_u32_le(key.keyspace.get());
        row.put_u32_le(length(&key.bytes)?);
        row.put_u32_le(record.map_or(Some(NONE), length)?);
        row.put_slice(&key.bytes);
        row.put_slice(record.map_or(&[], |record| record));
    }
    Some(row.into())
}

/// Decodes a row. The keys and records share its memory.
pub(super) fn decode(row: Bytes) -> Result<Vec<Change>, WireError> {
    let mut reader = Reader::new(row);
    let mut changes = Vec::new();
    while !reader.is_empty() {
        let keyspace = KeyspaceId::new(reader.u32()?);
        let key_length = reader.length()?;
        let record_length = reader.optional_length()?;
        let key = Key::new(keyspace, reader.bytes(key_length)?);
        let record = reader.optional_bytes(record_length)?;
        changes.push(Change { key, record });
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn change(keyspace: u32, key: impl Into<Bytes>, record: Option<impl Into<Bytes>>) -> Write {
        Write::Record { key: Key::new(KeyspaceId::new(keyspace), key), record: record.map(Into::into) }
    }

    fn decode_batch(row: Bytes) -> Result<Vec<Write>, WireError> {
        Ok(decode(row)?.into_iter().map(|Change { key, record }| Write::Record { key, record }).collect())
    }

    #[test]
    fn the_layout_is_frozen() {
        let row = encode(&[change(1, "a", Some("bc")), change(2, "", None::<Bytes>)]).unwrap();
        assert_eq!(row, b"\x01\0\0\0\x01\0\0\0\x02\0\0\0abc\x02\0\0\0\0\0\0\0\xff\xff\xff\xff"[..]);
    }

    proptest! {
        #[test]
        fn a_row_decodes_to_its_changes(changes: Vec<(u32, Vec<u8>, Option<Vec<u8>>)>) {
            let batch = Vec::from_iter(changes.into_iter().map(|(keyspace, key, record)| change(keyspace, key, record)));
            prop_assert_eq!(decode_batch(encode(&batch).unwrap()), Ok(batch));
        }

        #[test]
        fn other_bytes_are_refused_or_decoded_exactly(bytes in prop::collection::vec(prop::sample::select(&[0_u8, 0, 0, 1, 255]), 0..40)) {
            if let Ok(batch) = decode_batch(bytes.clone().into()) {
                prop_assert_eq!(encode(&batch).unwrap(), bytes);
            }
        }
    }
}
