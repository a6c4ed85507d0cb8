//! Cursor-based key iteration (SCAN).

use bytes::Bytes;

use super::Store;

impl Store {
    /// The keys from `cursor` on, about `count` of them, and the cursor of the next page.
    ///
    /// A scan starts at cursor 0 and ends when 0 is returned. It returns each key that exists throughout
    /// exactly once. Keys added or removed during the scan may be omitted. Cursors are valid on every node.
    pub fn scan(&self, cursor: u64, count: usize) -> Page {
        let mut page = Page { cursor: 0, keys: Vec::new() };
        let (mut bytes, mut last) = (0, None);
        for (seen, entry) in self.keyspace.range_from(cursor).enumerate() {
            // A page never ends between two keys of the same hash, since the cursor can't tell them apart.
            let full = seen >= count.clamp(1, SCAN_COUNT_MAX) || bytes >= SCAN_PAGE_BYTES;
            if full && last != Some(entry.hash) {
                page.cursor = entry.hash;
                break;
            }
            last = Some(entry.hash);
            if entry.deadline >= self.now {
                bytes += entry.key().len();
                page.keys.push(Bytes::copy_from_slice(entry.key()));
            }
        }
        page
    }
}

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Where the next page begins; zero after the last.
    pub cursor: u64,
    /// The keys of this page.
    pub keys: Vec<Bytes>,
}

/// The maximum number of keys in a page.
pub const SCAN_COUNT_MAX: usize = 4096;
/// A page ends once its keys total this many bytes, which bounds the time spent on pattern matching.
pub const SCAN_PAGE_BYTES: usize = 64 << 10;
