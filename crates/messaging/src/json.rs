//! Reads users' values from JSON, and notices the fields that their types drop.
//!
//! Serde hides those fields inside `tag`, `untagged` and `flatten`. So a field is suspect if a new encoding of the value lacks
//! it, and is dropped if the type accepts values of any shape there.

use std::collections::BTreeSet;
use std::io;

use quorate_core::schema::Dropped;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Adds the fields that `T` drops to `dropped`.
pub fn decode_json<T: Serialize + DeserializeOwned>(
    json: &[u8],
    dropped: &mut Dropped,
) -> serde_json::Result<T> {
    let (value, mut expected) = (serde_json::from_slice(json)?, Expected(json));
    if serde_json::to_writer(&mut expected, &value).is_err() || !expected.0.is_empty() {
        let kept = serde_json::to_vec(&value).and_then(|kept| serde_json::from_slice(&kept));
        if let (Ok(stored), Ok(kept)) = (serde_json::from_slice(json), kept) {
            compare(&stored, &kept, |value| T::deserialize(value).is_ok(), dropped);
        }
    }
    Ok(value)
}

struct Suspect<'a> {
    /// A JSON pointer.
    path: String,
    name: &'a str,
    value: &'a Value,
}

fn compare(stored: &Value, kept: &Value, decodes: fn(&Value) -> bool, dropped: &mut Dropped) {
    let are_ignored = |suspects: &[Suspect<'_>]| {
        let mut spoiled = stored.clone();
        [json!(true), json!({ "": [[]] })].iter().all(|shape| {
            for suspect in suspects {
                spoiled.pointer_mut(&suspect.path).into_iter().for_each(|value| *value = shape.clone());
            }
            decodes(&spoiled)
        })
    };
    let (mut suspects, mut read) = (Vec::new(), BTreeSet::new());
    find(stored, kept, &mut String::new(), &mut suspects);
    if suspects.iter().all(|it| dropped.is_declared(it.name)) || are_ignored(&suspects) || !decodes(stored) {
        return suspects.iter().for_each(|suspect| _ = dropped.note(suspect.name));
    }
    while let Some(mut suspect) = suspects.pop().filter(|_| read.len() + dropped.fields.len() < NAMES_MAX) {
        let is_known = dropped.is_declared(suspect.name) || dropped.fields.contains(suspect.name);
        if !read.contains(suspect.name) && (is_known || are_ignored(std::slice::from_ref(&suspect))) {
            dropped.note(suspect.name);
        } else {
            read.insert(suspect.name);
            find(suspect.value, &Value::Null, &mut suspect.path, &mut suspects);
        }
    }
}

/// Finds the outermost fields of `stored` that `kept` lacks.
fn find<'a>(stored: &'a Value, kept: &Value, path: &mut String, suspects: &mut Vec<Suspect<'a>>) {
    let len = path.len();
    for (index, item) in stored.as_array().into_iter().flatten().enumerate() {
        path.extend(["/", &index.to_string()]);
        find(item, &kept[index], path, suspects);
        path.truncate(len);
    }
    // An empty field matters if it may have become one whose default is not empty.
    let is_changed = count_lacking(kept, stored) > count_lacking(stored, kept);
    for (name, value) in stored.as_object().into_iter().flatten() {
        let kept = kept.get(name);
        if kept.map_or(is_changed || has_data(value), |kept| kept != value) {
            path.extend(["/", &name.replace('~', "~0").replace('/', "~1")]);
            match kept {
                Some(kept) => find(value, kept, path, suspects),
                None => suspects.push(Suspect { path: path.clone(), name, value }),
            }
            path.truncate(len);
        }
    }
}

/// How many fields that hold data in `one` are missing from `other`.
fn count_lacking(one: &Value, other: &Value) -> usize {
    one.as_object()
        .into_iter()
        .flatten()
        .filter(|(name, value)| other.get(name).is_none() && has_data(value))
        .count()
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

/// Each name costs two more decodings.
const NAMES_MAX: usize = 64;
