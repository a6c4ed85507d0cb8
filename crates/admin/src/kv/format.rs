//! Keys and values, which may be any bytes, as text and as JSON.

use quorate_kv::lock::LeaseInfo;
use quorate_kv::{Bytes, Change, Entry};
use serde_json::{Value, json};

use crate::output::json_line;

/// Escapes backslashes, invalid UTF-8, and the characters that move the cursor, end a line or reorder text.
pub(super) fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                    text.extend(character.escape_default())
                }
                _ if character.is_control() => text.extend(character.escape_default()),
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// Fields that are separated by tabs.
pub(super) fn line<'a>(fields: impl Iterator<Item = &'a Bytes>) -> String {
    Vec::from_iter(fields.map(|field| escaped(field))).join("\t") + "\n"
}

pub(super) fn lease(lease: &LeaseInfo) -> Value {
    let key = |key: &Bytes| {
        let mut json = json!({});
        set_bytes(&mut json, "key", key);
        json
    };
    json!({
        "id": lease.id.to_string(), "ttl_millis": lease.ttl.as_millis() as u64,
        "remaining_millis": lease.remaining.as_millis() as u64, "keys": Vec::from_iter(lease.keys.iter().map(key)),
    })
}

pub(super) fn entry(entry: &Entry, has_value: bool) -> Value {
    let mut json = json!({
        "create_revision": entry.create_revision, "mod_revision": entry.mod_revision, "version": entry.version,
        "lease": entry.lease.map(|lease| lease.to_string()),
    });
    set_bytes(&mut json, "key", &entry.key);
    if has_value {
        set_bytes(&mut json, "value", &entry.value);
    }
    json
}

pub(super) fn change(change: &Change, as_json: bool) -> String {
    let kind = if change.entry.is_some() { "put" } else { "delete" };
    let entries = [&change.entry, &change.previous];
    if !as_json {
        let values = entries.into_iter().flatten().map(|entry| &entry.value);
        return format!("{}\t{kind}\t{}", change.revision, line([&change.key].into_iter().chain(values)));
    }
    let [new, previous] = entries.map(|it| it.as_ref().map(|it| entry(it, true)));
    let mut json = json!({ "revision": change.revision, "kind": kind, "entry": new, "previous": previous });
    set_bytes(&mut json, "key", &change.key);
    json_line(&json)
}

/// Bytes that are not UTF-8 go under `NAME_hex`.
fn set_bytes(json: &mut Value, name: &str, bytes: &Bytes) {
    match std::str::from_utf8(bytes) {
        Ok(text) => json[name] = text.into(),
        Err(_) => json[format!("{name}_hex")] = format!("{bytes:x}").into(),
    }
}
