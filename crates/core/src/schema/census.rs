//! Finds dropped fields by comparing a stored value with a new encoding of what was decoded from it.
//!
//! A decoder cannot see the fields that serde ignores inside `flatten`, `tag` and `untagged`. The comparison counts the
//! fields of each name, so the order of maps and sets does not matter.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::hash::Hasher;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::Dropped;
use crate::Fingerprint;

/// Counts the fields of a value in any self-describing format.
#[derive(Debug)]
pub struct Counter<'a> {
    census: &'a mut Census,
    /// Its fields are left out, with all that they contain.
    dropped: &'a Dropped,
    depth: usize,
    /// Receives the value if it is a string.
    key: Option<&'a mut String>,
}

type Census = BTreeMap<String, Tally>;

#[derive(Clone, Copy, Debug)]
struct Tally {
    /// The number of fields that hold data, and the sum of their hashes.
    data: (u64, u64),
    depth: usize,
}

impl Dropped {
    /// Each function passes its deserializer to the counter, and returns whether that has succeeded.
    #[cold]
    pub fn compare(&mut self, stored: impl Fn(Counter<'_>) -> bool, kept: impl FnOnce(Counter<'_>) -> bool) {
        let Some(kept) = Self::default().count(kept) else { return };
        while self.fields.len() < Self::FIELDS_MAX {
            let Some(stored) = self.count(&stored) else { return };
            let (mut gained, mut lost) = (excess(&kept, &stored), excess(&stored, &kept));
            // An alias moves the same data to another name.
            lost.retain(|(_, lost)| {
                let moved = gained.iter().position(|(_, gained)| gained.data == lost.data);
                moved.map(|at| gained.swap_remove(at)).is_none()
            });
            // The fields inside a dropped one need no report of their own. The depth of a name that is also kept
            // somewhere may be that of the kept field, so such names come last.
            let rank = |(name, tally): &(&str, Tally)| (kept.contains_key(*name), tally.depth);
            let Some(outermost) = lost.iter().map(rank).min() else { return };
            self.may_be_renamed |=
                kept.keys().any(|name| !stored.contains_key(name) && !self.fields.contains(name));
            lost.iter().filter(|lost| rank(lost) == outermost).for_each(|(name, _)| _ = self.note(name));
        }
    }

    fn count(&self, read: impl FnOnce(Counter<'_>) -> bool) -> Option<Census> {
        let mut census = Census::new();
        read(Counter { census: &mut census, dropped: self, depth: 0, key: None }).then_some(census)
    }
}

/// The names that have data more often in `one` than in `other`, with the difference.
fn excess<'a>(one: &'a Census, other: &Census) -> Vec<(&'a str, Tally)> {
    let differences = one.iter().filter_map(|(name, &Tally { data: (count, sum), depth })| {
        let theirs = other.get(name).map_or((0, 0), |tally| tally.data);
        (count > theirs.0)
            .then(|| (name.as_str(), Tally { data: (count - theirs.0, sum.wrapping_sub(theirs.1)), depth }))
    });
    differences.take(DIFFERENCES_MAX).collect()
}

impl Counter<'_> {
    fn inner<'b>(&'b mut self, key: Option<&'b mut String>) -> Counter<'b> {
        Counter { census: self.census, dropped: self.dropped, depth: self.depth + 1, key }
    }
}

/// Yields a hash of the value's data, which is zero if it has none.
impl<'de> DeserializeSeed<'de> for Counter<'_> {
    type Value = u64;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<u64, D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! numbers {
    ($($method:ident $type:ty),*) => {$(
        fn $method<E: Error>(self, number: $type) -> Result<u64, E> {
            self.visit_f64(number as f64)
        }
    )*};
}

impl<'de> Visitor<'de> for Counter<'_> {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    numbers!(visit_i64 i64, visit_u64 u64, visit_i128 i128, visit_u128 u128);

    fn visit_f64<E: Error>(self, number: f64) -> Result<u64, E> {
        self.visit_bytes(&number.to_le_bytes()[..if number == 0.0 { 0 } else { 8 }])
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<u64, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(mut self, text: &str) -> Result<u64, E> {
        if let Some(key) = self.key.take() {
            key.push_str(text);
        }
        self.visit_bytes(text.as_bytes())
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<u64, E> {
        let mut hash = Fingerprint::default();
        hash.write(bytes);
        Ok(if bytes.is_empty() { 0 } else { hash.finish() })
    }

    fn visit_unit<E: Error>(self) -> Result<u64, E> {
        Ok(0)
    }

    fn visit_none<E: Error>(self) -> Result<u64, E> {
        Ok(0)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<u64, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<u64, A::Error> {
        let mut sum = 0u64;
        while let Some(hash) = items.next_element_seed(self.inner(None))? {
            sum = sum.wrapping_add(hash | 1);
        }
        Ok(sum)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<u64, A::Error> {
        let (mut sum, mut key) = (0u64, String::new());
        while entries.next_key_seed(self.inner(Some(&mut key)))?.is_some() {
            let name = core::mem::take(&mut key);
            if self.dropped.fields.contains(&name) || self.dropped.schema.removed.contains(&name.as_str()) {
                entries.next_value::<IgnoredAny>()?;
                continue;
            }
            let hash = entries.next_value_seed(self.inner(None))?;
            sum = sum.wrapping_add(hash);
            if !name.is_empty() {
                let tally = self.census.entry(name).or_insert(Tally { data: (0, 0), depth: self.depth });
                tally.data = (tally.data.0 + u64::from(hash != 0), tally.data.1.wrapping_add(hash));
                tally.depth = tally.depth.min(self.depth);
            }
        }
        Ok(sum)
    }
}

/// Matching aliases takes quadratic time.
const DIFFERENCES_MAX: usize = 1024;
