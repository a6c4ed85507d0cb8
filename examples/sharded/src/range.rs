//! The state machine of one range. Its log alone decides which keys the range serves.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A key and its value.
pub type Entry = (Bytes, Bytes);

/// The keys from `start` up to, but not including, `end`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Span {
    /// The first key. The empty key sorts before all others.
    pub start: Bytes,
    /// `None` means no upper bound.
    pub end: Option<Bytes>,
}

impl Span {
    /// Whether the key is in the span.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start <= key && self.end.as_ref().is_none_or(|end| key < end)
    }
}

/// An entry of a range's log. `transfer` is the ID of the split or merge that sent it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Command {
    /// Sets keys, or deletes those without a value. It stops at the first key that the range does not serve.
    Write(Vec<(Bytes, Option<Bytes>)>),
    /// Stops serving the keys from `start` on, and keeps them for export.
    Freeze { transfer: u64, start: Bytes },
    /// Stores exported entries without serving them.
    Import { transfer: u64, entries: Vec<Entry> },
    /// Starts serving `span`, which follows the range's own keys, with the imported entries.
    Adopt { transfer: u64, span: Span },
    /// Deletes the frozen entries.
    Release { transfer: u64 },
}

/// Entries in key order, and the key at which to continue.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// The entries.
    pub entries: Vec<Entry>,
    /// `None` after the last page.
    pub next: Option<Bytes>,
}

/// A range's data. A new range serves no keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Range {
    /// The keys that it serves.
    pub span: Option<Span>,
    /// The last transfer that changed `span`. It fences repeated and delayed commands.
    pub epoch: u64,
    /// The entries in `span`.
    pub data: BTreeMap<Bytes, Bytes>,
    /// The total length of the keys and values in `data`.
    pub bytes: u64,
    /// The entries that transfer `epoch` froze, until it releases them.
    pub frozen: Option<BTreeMap<Bytes, Bytes>>,
    /// The entries of a transfer that the range has yet to adopt.
    pub imported: BTreeMap<Bytes, Bytes>,
}

impl Range {
    /// Applies a command, and returns how many keys it wrote.
    pub fn apply(&mut self, command: Command) -> usize {
        match command {
            Command::Write(writes) => return self.write(writes),
            Command::Freeze { transfer, start } if transfer > self.epoch => {
                let frozen = self.data.split_off(&start);
                self.bytes -= frozen.iter().map(size).sum::<u64>();
                let kept = self.span.take().filter(|span| span.start < start);
                self.span = kept.map(|span| Span { end: Some(start), ..span });
                (self.epoch, self.frozen) = (transfer, Some(frozen));
            }
            Command::Import { transfer, entries } if transfer > self.epoch => self.imported.extend(entries),
            Command::Adopt { transfer, span } if transfer > self.epoch => {
                self.bytes += self.imported.iter().map(size).sum::<u64>();
                self.data.append(&mut self.imported);
                let start = self.span.take().map_or(span.start, |own| own.start);
                (self.epoch, self.span) = (transfer, Some(Span { start, end: span.end }));
            }
            Command::Release { transfer } if transfer == self.epoch => self.frozen = None,
            _ => {}
        }
        0
    }

    /// Whether the range serves the key.
    pub fn serves(&self, key: &[u8]) -> bool {
        self.span.as_ref().is_some_and(|span| span.contains(key))
    }

    /// The first page of `keys`, or `None` if the range does not serve its start.
    pub(crate) fn scan(&self, keys: &Span, bytes_max: usize) -> Option<Page> {
        let own = self.span.as_ref().filter(|own| own.contains(&keys.start))?;
        let mut page = page(&self.data, keys, bytes_max);
        page.next = page.next.or_else(|| own.end.clone().filter(|end| keys.contains(end)));
        Some(page)
    }

    /// A page of the entries that `transfer` froze, or `None` if it has released them.
    pub(crate) fn export(&self, transfer: u64, start: Bytes, bytes_max: usize) -> Option<Page> {
        let frozen = self.frozen.as_ref().filter(|_| transfer == self.epoch)?;
        Some(page(frozen, &Span { start, end: None }, bytes_max))
    }

    fn write(&mut self, writes: Vec<(Bytes, Option<Bytes>)>) -> usize {
        let served = writes.iter().take_while(|(key, _)| self.serves(key)).count();
        for (key, value) in writes.into_iter().take(served) {
            let old = match value {
                Some(value) => {
                    self.bytes += size((&key, &value));
                    self.data.insert(key.clone(), value)
                }
                None => self.data.remove(&key),
            };
            self.bytes -= old.map_or(0, |old| size((&key, &old)));
        }
        served
    }
}

pub(crate) fn size((key, value): (&Bytes, &Bytes)) -> u64 {
    (key.len() + value.len()) as u64
}

/// Takes entries until their encoding reaches `bytes_max`, but at least one.
fn page(data: &BTreeMap<Bytes, Bytes>, keys: &Span, bytes_max: usize) -> Page {
    let end = keys.end.as_ref().map_or(Unbounded, |end| Excluded(end.max(&keys.start)));
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for (key, value) in data.range::<Bytes, _>((Included(&keys.start), end)) {
        if bytes >= bytes_max.max(1) {
            return Page { entries, next: Some(key.clone()) };
        }
        bytes += key.len() + value.len() + ENTRY_OVERHEAD_BYTES;
        entries.push((key.clone(), value.clone()));
    }
    Page { entries, next: None }
}

/// What an entry's encoding adds to its key and value.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 17;
