//! Keyed metadata: several owners share a node's 1,024 bytes. The [design](crate::manual::design) has the
//! layout.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::{BufMut, Bytes};
use quorate_core::wire::Reader;

use crate::Error;
use crate::config::check_metadata;
use crate::membership::Inner;

/// The right to set one key of a node's metadata, from
/// [`Membership::claim_key`](crate::Membership::claim_key).
///
/// Dropping it removes the key. It does not keep the node running.
#[derive(Debug)]
#[must_use = "dropping it removes the key"]
pub struct MetadataKey {
    pub(crate) node: Weak<Inner>,
    pub(crate) key: Arc<str>,
}

impl MetadataKey {
    /// Replaces the key's value without waiting. Others read it with [`Member::value`](crate::Member::value).
    ///
    /// # Errors
    ///
    /// [`Error::MetadataTooLarge`] if the node's metadata would not fit, or [`Error::NotQueued`]. The old
    /// value stays.
    pub fn set(&self, value: impl Into<Bytes>) -> Result<(), Error> {
        let value = value.into();
        let node = self.node.upgrade().ok_or(Error::NotQueued(quorate_driver::Error::NotRunning))?;
        node.change_metadata(|metadata| drop(metadata.keys.insert(self.key.clone(), Some(value))))
    }
}

impl Drop for MetadataKey {
    fn drop(&mut self) {
        if let Some(node) = self.node.upgrade() {
            node.release_key(&self.key);
        }
    }
}

/// The local node's metadata.
#[derive(Clone, Debug)]
pub(crate) struct Metadata {
    pub(crate) plain: Bytes,
    /// The claimed keys. One without a value is not sent.
    pub(crate) keys: BTreeMap<Arc<str>, Option<Bytes>>,
}

impl Metadata {
    pub(crate) fn new(plain: Bytes) -> Self {
        Self { plain, keys: BTreeMap::new() }
    }

    pub(crate) fn encode(&self) -> Result<Bytes, Error> {
        let values = Vec::from_iter(self.keys.iter().filter_map(|(key, value)| Some((key, value.as_ref()?))));
        // Plain bytes that look like keyed ones are wrapped too.
        let encoded = if values.is_empty() && decode(&self.plain).is_none() {
            self.plain.clone()
        } else {
            let mut out = MAGIC.to_vec();
            put(&mut out, &self.plain);
            for (key, value) in values {
                put(&mut out, key.as_bytes());
                put(&mut out, value);
            }
            out.into()
        };
        check_metadata(&encoded).map(|()| encoded)
    }
}

/// A length above 16 bits is cut, but then the whole is too large to be sent.
fn put(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u16_le(bytes.len() as u16);
    out.put_slice(bytes);
}

/// A key and its value.
type Entry<'a> = [&'a [u8]; 2];

/// The plain bytes and the entries of keyed metadata, or `None` if all of it is plain.
pub(crate) fn decode(encoded: &[u8]) -> Option<(&[u8], Vec<Entry<'_>>)> {
    fn sized<'a>(reader: &mut Reader<&'a [u8]>) -> Option<&'a [u8]> {
        let len = reader.u16().ok()?;
        reader.bytes(len.into()).ok()
    }
    let mut reader = Reader::new(encoded.strip_prefix(MAGIC)?);
    let plain = sized(&mut reader)?;
    let mut entries = Vec::new();
    while !reader.is_empty() {
        entries.push([sized(&mut reader)?, sized(&mut reader)?]);
    }
    Some((plain, entries))
}

/// Not UTF-8. The last byte is the version.
const MAGIC: &[u8] = b"\xffqk\x01";
#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn keyed(plain: &[u8], key: &str, value: &[u8]) -> Bytes {
        let value = Bytes::copy_from_slice(value);
        Metadata { plain: Bytes::copy_from_slice(plain), keys: [(key.into(), Some(value))].into() }
            .encode()
            .unwrap()
    }

    #[test]
    fn version_1_is_frozen() {
        assert_eq!(keyed(b"p", "k", b"vv"), &b"\xffqk\x01\x01\0p\x01\0k\x02\0vv"[..]);
    }

    proptest! {
        #[test]
        fn any_bytes_round_trip_even_if_they_look_keyed(plain: Vec<u8>, key in ".{1,20}", value: Vec<u8>) {
            let encoded = keyed(&plain, &key, &value);
            prop_assert_eq!(decode(&encoded), Some((&plain[..], vec![[key.as_bytes(), &value[..]]])));
            for plain in [encoded, [MAGIC, &value].concat().into()] {
                let sent = Metadata::new(plain.clone()).encode().unwrap();
                prop_assert_eq!(decode(&sent).map_or(&sent[..], |decoded| decoded.0), &plain[..]);
            }
        }
    }
}
