//! The stored records, in postcard encoding. `docs/design.md` describes the layout. Times are Unix milliseconds.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Message;
use crate::error::{Error, Result};
use crate::stored::{StoredGroup, StoredTopic};

/// The state of stream 0: this marker, then the next free stream number.
pub(super) const MARKER: &[u8] = b"quorate-messaging 1\n";

/// The state of an even stream.
#[derive(Serialize, Deserialize)]
pub(super) enum Definition {
    /// Its stream holds [`Entry`] records, and the next stream [`Id`] records.
    Topic { name: String, config: StoredTopic },
    /// Its stream holds [`Progress`] records, and the next stream [`Dead`] records.
    Group { topic: String, name: String, config: StoredGroup, first: u64 },
}

/// A message's metadata. The body follows it.
#[derive(Serialize, Deserialize)]
pub(super) struct Entry<'a> {
    pub(super) time: u64,
    pub(super) size: u64,
    pub(super) replay: Option<Replay>,
    pub(super) subject: &'a str,
    pub(super) id: Option<&'a str>,
    pub(super) key: Option<&'a str>,
    pub(super) headers: Vec<(&'a str, &'a str)>,
}

/// The dead letter that an entry replays.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Replay {
    /// The stream of the only group that receives the entry.
    pub(super) group: u64,
    pub(super) letter: u64,
}

/// A deduplication ID. It is stored apart because it can outlive its message.
#[derive(Serialize, Deserialize)]
pub(super) struct Id<'a> {
    pub(super) id: &'a str,
    pub(super) sequence: u64,
    pub(super) time: u64,
}

/// A change of a group's state. Messages before `cursor` are done unless they are pending.
#[derive(Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) time: u64,
    pub(super) cursor: u64,
    pub(super) dropped: u64,
    /// Sequence numbers with their attempts and earliest next delivery, or `None` once they are done.
    pub(super) pending: Vec<(u64, Option<(u32, u64)>)>,
}

/// A change of a dead-letter queue.
#[derive(Serialize, Deserialize)]
pub(super) enum Dead<'a> {
    /// A copy of the message's record follows.
    Letter { sequence: u64, attempts: u32, reason: &'a str },
    /// The letter at this index is gone.
    Resolved(u64),
}

impl<'a> Entry<'a> {
    pub(super) fn new(message: &'a Message, time: u64, replay: Option<Replay>) -> Self {
        Self {
            time,
            size: message.size(),
            replay,
            subject: &message.subject,
            id: message.id.as_deref(),
            key: message.key.as_deref(),
            headers: message.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect(),
        }
    }
}

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>> {
    postcard::to_extend(value, Vec::with_capacity(64)).map_err(|error| Error::storage(error.to_string()))
}

/// Decodes the start of a record and returns the rest.
pub(super) fn decode<'a, T: Deserialize<'a>>(record: &'a [u8]) -> Result<(T, &'a [u8])> {
    postcard::take_from_bytes(record)
        .map_err(|error| Error::storage(format!("a record is malformed: {error}")))
}

pub(super) fn decode_message(record: &Bytes, sequence: u64, attempt: u32) -> Result<Message> {
    let (entry, body) = decode::<Entry>(record)?;
    Ok(Message {
        body: record.slice_ref(body),
        subject: entry.subject.to_owned(),
        id: entry.id.map(str::to_owned),
        key: entry.key.map(str::to_owned),
        headers: entry.headers.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect(),
        sequence,
        attempt,
        published_at: std::time::UNIX_EPOCH.checked_add(std::time::Duration::from_millis(entry.time)),
        due_at: None,
    })
}
