//! The state machine of one range.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use quorate_sharded::{Context, Released, Shard};
use serde::{Deserialize, Serialize};

/// A key and its value.
pub(crate) type Entry = (Bytes, Bytes);
/// A key with its new value, or with none for a deletion.
pub(crate) type Write = (Bytes, Option<Bytes>);

/// The entries of one range.
#[derive(Default, Serialize, Deserialize)]
pub struct Store {
    /// This name reads the data of a `Store(BTreeMap<..>)`. A new program does not need it.
    #[serde(rename = "(newtype)")]
    entries: BTreeMap<Bytes, Bytes>,
}

impl Shard for Store {
    /// It stops at the first key that the range does not serve.
    type Command = Vec<Write>;
    /// How many keys were written.
    type Response = usize;
    /// The key before which a scan ends.
    type Query = Option<Bytes>;
    /// The first page of the scan, and the key at which to continue.
    type Answer = (Vec<Entry>, Option<Bytes>);

    fn apply(&mut self, _: &[u8], writes: Vec<Write>, context: &Context<'_>) -> usize {
        let served = writes.iter().take_while(|(key, _)| context.contains(key)).count();
        for (key, value) in writes.into_iter().take(served) {
            match value {
                Some(value) => self.entries.insert(key, value),
                None => self.entries.remove(&key),
            };
        }
        served
    }

    fn query(&self, start: &[u8], end: Option<Bytes>, context: &Context<'_>) -> Self::Answer {
        let is_wanted = |key: &[u8]| end.as_deref().is_none_or(|end| key < end);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (key, value) in
            self.entries.range::<[u8], _>((Included(start), Unbounded)).take_while(|(key, _)| is_wanted(key))
        {
            if bytes >= PAGE_BYTES {
                return (entries, Some(key.clone()));
            }
            bytes += key.len() + value.len() + ENTRY_OVERHEAD_BYTES;
            entries.push((key.clone(), value.clone()));
        }
        (entries, context.end().filter(|next| is_wanted(next)).map(Bytes::copy_from_slice))
    }

    fn split(&mut self, at: &[u8]) -> Self {
        Self { entries: self.entries.split_off(at) }
    }

    fn merge(&mut self, mut right: Self) {
        self.entries.append(&mut right.entries);
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        self.entries.iter().map(|(key, value)| (key, (key.len() + value.len()) as u64))
    }

    // Only this example needs it, to open its older directories, whose data is in bincode.
    const RELEASED: Option<Released<Self>> = Some(Released {
        state: |entries| Self { entries: entries.into_iter().collect() },
        write: |writes| writes,
    });
}

/// At least what an entry's encoding adds to its key and value.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 17;
const PAGE_BYTES: usize = 128 << 10;
