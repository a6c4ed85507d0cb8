//! The stored records, in postcard encoding. [Design](crate::manual::design) describes the layout.
//! Times are Unix milliseconds.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::store::Store;
use crate::Message;
use crate::error::{Error, Result};
use crate::stored::{StoredGroup, StoredTopic};
use crate::subject::matches;

/// The state of stream 0 is the marker of its format, then the next free stream number.
pub(super) const MARKERS: [&[u8]; 2] = [b"quorate-messaging 1\n", b"quorate-messaging 2\n"];
/// Format 2: added to a topic's stream number, the stream of its relocated messages. Each record is a
/// sequence number and the message's original record.
pub(super) const RELOCATED: u64 = 1 << 63;
/// Format 2: the name of a queue's deleted group, whose progress the next group takes over.
pub(super) const VACANT: &str = "";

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
    pub(super) origin: Origin,
    pub(super) subject: &'a str,
    pub(super) id: Option<&'a str>,
    pub(super) key: Option<&'a str>,
    pub(super) headers: Vec<(&'a str, &'a str)>,
}

/// How a message entered its topic.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Origin {
    Published,
    Replayed(Replay),
    /// Format 2: with the time at which it is due.
    Delayed(u64),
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
    /// A letter whose ID is the index of this record.
    Letter(#[serde(borrow)] Letter<'a>),
    /// The letter with this ID is gone.
    Resolved(u64),
    /// Format 2: a letter with its ID. It replaces an earlier record with that ID.
    Moved(u64, #[serde(borrow)] Letter<'a>),
}

/// A dead letter. A copy of the message's record follows.
#[derive(Serialize, Deserialize)]
pub(super) struct Letter<'a> {
    pub(super) sequence: u64,
    pub(super) attempts: u32,
    pub(super) reason: &'a str,
}

impl<'a> Entry<'a> {
    pub(super) fn new(message: &'a Message, time: u64, origin: Origin) -> Self {
        Self {
            time,
            size: message.size(),
            origin,
            subject: &message.subject,
            id: message.id.as_deref(),
            key: message.key.as_deref(),
            headers: message.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect(),
        }
    }

    pub(super) fn due(&self) -> Option<u64> {
        if let Origin::Delayed(due) = self.origin { Some(due) } else { None }
    }

    /// Whether the group with this stream and filter receives it.
    pub(super) fn is_for(&self, group: u64, filter: &str) -> bool {
        match self.origin {
            Origin::Replayed(replay) => replay.group == group,
            _ => matches(filter, self.subject),
        }
    }
}

/// Splits the state of stream 0 into its marker and the rest.
pub(super) fn split_marker(state: &[u8]) -> Option<(&'static [u8], &[u8])> {
    MARKERS.into_iter().find_map(|marker| Some((marker, state.strip_prefix(marker)?)))
}

/// Call it before staging anything that format 1 lacks. Until then, a release that knows only format 1 can
/// open the log.
pub(super) fn require_format_2(store: &mut dyn Store) -> Result<()> {
    match store.state(0).as_ref().and_then(|state| state.strip_prefix(MARKERS[0])) {
        Some(rest) => store.set_state(0, &[MARKERS[1], rest].concat()),
        None => Ok(()),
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
    let time = |millis| UNIX_EPOCH.checked_add(Duration::from_millis(millis));
    Ok(Message {
        body: record.slice_ref(body),
        subject: entry.subject.to_owned(),
        id: entry.id.map(str::to_owned),
        key: entry.key.map(str::to_owned),
        headers: entry.headers.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect(),
        sequence,
        attempt,
        published_at: time(entry.time),
        due_at: entry.due().and_then(time),
    })
}
