//! The little-endian fields that messages and stored entries share. A list or a byte string has a length of 4
//! bytes.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::NodeId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};
use quorate_storage::{Key, KeyspaceId};

pub(crate) fn put_optional<T>(out: &mut BytesMut, value: Option<T>, put: impl FnOnce(T, &mut BytesMut)) {
    out.put_u8(value.is_some().into());
    if let Some(value) = value {
        put(value, out);
    }
}

pub(crate) fn put_list<T>(
    out: &mut BytesMut,
    items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    put: impl Fn(T, &mut BytesMut),
) {
    let items = items.into_iter();
    out.put_u32_le(items.len() as u32);
    items.for_each(|item| put(item, out));
}

pub(crate) fn put_bytes(bytes: &Bytes, out: &mut BytesMut) {
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(crate) fn read_bytes(reader: &mut Reader) -> Result<Bytes, WireError> {
    reader.length().and_then(|length| reader.bytes(length))
}

pub(crate) fn put_key(key: &Key, out: &mut BytesMut) {
    out.put_u32_le(key.keyspace.get());
    put_bytes(&key.bytes, out);
}

pub(crate) fn read_key(reader: &mut Reader) -> Result<Key, WireError> {
    Ok(Key::new(KeyspaceId::new(reader.u32()?), read_bytes(reader)?))
}

pub(crate) fn put_nodes(out: &mut BytesMut, nodes: &[NodeId]) {
    put_list(out, nodes, |node, out| out.put_u64_le(node.get()));
}

pub(crate) fn read_nodes(reader: &mut Reader) -> Result<Vec<NodeId>, WireError> {
    reader.list(|reader| reader.u64().map(NodeId::new))
}
