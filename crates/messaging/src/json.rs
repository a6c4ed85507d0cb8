//! Reads users' values from JSON, and notices the fields that their types drop.
//!
//! Serde hides those fields inside `tag`, `untagged` and `flatten`. So a field is suspect if a new encoding
//! of the value lacks it, and is dropped if other values in its place change nothing.

mod encode;
mod owners;

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::mem::discriminant;
use std::panic::catch_unwind;

use quorate_core::Schema;
use quorate_core::schema::{Dropped, is_permutation};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub use self::encode::encode_json;
use self::encode::owners_of;
use self::owners::Owners;

/// Adds the fields that `T` drops to `dropped`.
pub fn decode_json<T: Serialize + DeserializeOwned>(
    json: &[u8],
    dropped: &mut Dropped,
) -> serde_json::Result<T> {
    note_dropped(&serde_json::from_slice::<T>(json)?, json, dropped);
    // Serializing may have changed that value.
    serde_json::from_slice(json)
}

fn note_dropped<T: Serialize + DeserializeOwned>(value: &T, json: &[u8], dropped: &mut Dropped) {
    let mut expected = Expected(json);
    if serde_json::to_writer(&mut expected, value).is_ok() && expected.0.is_empty() {
        return;
    }
    let encoded = serde_json::to_vec(value).unwrap_or_default();
    // Two names can have the same letters, so an exact schema takes no shortcut.
    if !dropped.schema.is_exact() && is_permutation(&encoded, json) {
        return;
    }
    // Sets may change their order, and generated defaults their value, so it compares only the amount of
    // structure.
    let structure = |json: &[u8]| json.iter().filter(|byte| b"{[,:".contains(byte)).count();
    let is_equivalent = |other: &Value| {
        let again = catch_unwind(|| serde_json::to_vec(&T::deserialize(other)?));
        matches!(again, Ok(Ok(again)) if structure(&again) == structure(&encoded))
    };
    if let (Ok(stored), Ok(kept)) = (serde_json::from_slice(json), serde_json::from_slice(&encoded)) {
        let owners = if dropped.schema.names_structs() { owners_of(value) } else { None };
        compare(&stored, &kept, owners.unwrap_or_default(), &is_equivalent, dropped);
    }
}

struct Suspect<'a> {
    /// A JSON pointer.
    path: String,
    name: &'a str,
    /// The name of its struct, if a removal may need that.
    owner: Option<&'static str>,
    value: &'a Value,
    /// A hash of the names in its object, before and after. One test serves for all objects that change
    /// alike.
    shapes: u64,
    /// What the value may have become, if it is read.
    heir: &'a Value,
    /// Whether the type writes the field, so that ignoring it drops nothing.
    is_written: bool,
}

fn compare(
    stored: &Value,
    kept: &Value,
    owners: Owners,
    is_equivalent: &dyn Fn(&Value) -> bool,
    dropped: &mut Dropped,
) {
    let are_ignored = |suspects: &[Suspect<'_>]| {
        let mut spoiled = stored.clone();
        [json!(true), json!({ "": [[]] })].iter().all(|shape| {
            for suspect in suspects {
                spoiled.pointer_mut(&suspect.path).into_iter().for_each(|value| *value = shape.clone());
            }
            is_equivalent(&spoiled)
        })
    };
    let mut search = Search { suspects: VecDeque::new(), schema: dropped.schema, owners };
    search.find(stored, kept, &mut String::new());
    let all = search.suspects.make_contiguous();
    if all.iter().all(|it| dropped.schema.declares(it.owner, it.name))
        || are_ignored(all)
        || !is_equivalent(stored)
    {
        for field in all.iter().filter(|field| !field.is_written) {
            dropped.note_in(field.owner, field.name);
        }
        return;
    }
    let mut read = BTreeSet::new();
    let mut ignored = BTreeSet::new();
    while let Some(mut suspect) =
        search.suspects.pop_front().filter(|_| read.len() + ignored.len() < PLACES_MAX)
    {
        let place = (suspect.shapes, suspect.name);
        if ignored.contains(&place) || (!read.contains(&place) && are_ignored(std::slice::from_ref(&suspect)))
        {
            ignored.insert(place);
            if !suspect.is_written {
                dropped.note_in(suspect.owner, suspect.name);
            }
        } else {
            read.insert(place);
            search.find(suspect.value, suspect.heir, &mut suspect.path);
        }
    }
}

struct Search<'a> {
    suspects: VecDeque<Suspect<'a>>,
    schema: Schema,
    owners: Owners,
}

impl<'a> Search<'a> {
    /// Finds the outermost fields of `stored` that `kept` lacks.
    fn find(&mut self, stored: &'a Value, kept: &'a Value, path: &mut String) {
        let len = path.len();
        if let Value::Array(items) = stored {
            // A set has another order, so only the items that have changed are paired.
            let others = kept.as_array().map_or(&[][..], Vec::as_slice);
            let before = HashSet::<&Value>::from_iter(items);
            let after = HashSet::<&Value>::from_iter(others);
            let is_in_order =
                items.iter().zip(others).all(|(item, other)| item == other || !after.contains(item));
            let mut changed = others.iter().filter(|other| !before.contains(other));
            for (index, item) in items.iter().enumerate().filter(|(_, item)| !after.contains(item)) {
                path.extend(["/", &index.to_string()]);
                let other = if is_in_order { others.get(index) } else { changed.next() };
                self.find(item, other.unwrap_or(&Value::Null), path);
                path.truncate(len);
            }
        }
        // An empty field matters if it may have become one whose default is not empty.
        let gains = Vec::from_iter(lacking(kept, stored).map(|(_, value)| value));
        let owner = self.owners.name_of(kept);
        let losses = lacking(stored, kept).filter(|(name, _)| !self.schema.declares(owner, name));
        let has_new_default = gains.len() > losses.count();
        let mut shapes = DefaultHasher::new();
        for object in [stored, kept].into_iter().filter_map(Value::as_object) {
            object.keys().for_each(|name| name.hash(&mut shapes));
        }
        let shapes = shapes.finish();
        for (name, value) in stored.as_object().into_iter().flatten() {
            let kept = kept.get(name);
            let is_changed = match kept {
                Some(kept) => kept != value,
                None => self.schema.is_exact() || has_new_default || has_data(value),
            };
            if !is_changed {
                continue;
            }
            path.extend(["/", &name.replace('~', "~0").replace('/', "~1")]);
            if let Some(kept) = kept.filter(|kept| has_data(kept)) {
                self.find(value, kept, path);
            } else {
                let heir = gains.iter().find(|gain| discriminant(**gain) == discriminant(value));
                let heir = kept.or(heir.copied()).unwrap_or(&Value::Null);
                let is_written = kept.is_some();
                self.suspects.push_back(Suspect {
                    path: path.clone(),
                    name,
                    owner,
                    value,
                    shapes,
                    heir,
                    is_written,
                });
            }
            path.truncate(len);
        }
    }
}

/// The fields that hold data in `one`, and are missing from `other`.
fn lacking<'a>(one: &'a Value, other: &Value) -> impl Iterator<Item = (&'a String, &'a Value)> {
    one.as_object().into_iter().flatten().filter(|(name, value)| other.get(name).is_none() && has_data(value))
}

fn has_data(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}

/// A writer that accepts only these bytes.
struct Expected<'a>(&'a [u8]);

impl io::Write for Expected<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.strip_prefix(bytes).ok_or(io::ErrorKind::InvalidData)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Each place costs two more decodings. The outer ones come first.
const PLACES_MAX: usize = 64;
