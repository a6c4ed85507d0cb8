//! A position in a peer's changes, which has one encoding on the wire and in storage.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::StoreId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::record::{put_bytes, read_bytes};
use super::scope::Scope;

/// A replication checkpoint: one site's position in a peer's changes. It survives restarts of both.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Place {
    /// An opaque ID, derived from the peer's store ID, of the history in which the position is valid.
    pub(crate) store: StoreId,
    /// The link's filter. Replication starts over if it changes.
    pub(crate) scope: Scope,
    /// The sequence number of the last change received.
    pub(crate) position: u64,
    /// During a full resynchronization, the next key to fetch. Changes then resume after `position`.
    pub(crate) cursor: Option<Bytes>,
}

pub(crate) fn put_place(out: &mut BytesMut, place: &Place) {
    out.put_u128_le(place.store.get());
    place.scope.put(out);
    out.put_u64_le(place.position);
    out.put_u8(u8::from(place.cursor.is_some()));
    place.cursor.iter().for_each(|cursor| put_bytes(out, cursor));
}

pub(crate) fn read_place(reader: &mut Reader) -> Result<Place, WireError> {
    let store = StoreId::new(reader.u128()?);
    let scope = Scope::read(reader)?;
    let position = reader.u64()?;
    let has_cursor = reader.flag("cursor")?;
    let cursor = has_cursor.then(|| read_bytes(reader)).transpose()?;
    Ok(Place { store, scope, position, cursor })
}
