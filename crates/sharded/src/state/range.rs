//! The state machine of one range. Its log alone decides which keys the range serves.

mod authored;
mod founding;
mod offspring;
mod page;
mod records;
mod recovery;
mod sessions;

use std::hash::Hasher;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quorate_core::Fingerprint;
use quorate_core::schema::Dropped;
use quorate_raft::state_machine::QueryContext;
use quorate_raft::{ApplyContext, SerdeStateMachine};
use serde::{Deserialize, Serialize};

pub(crate) use self::founding::FIRST_SNAPSHOT;
pub(crate) use self::offspring::Offspring;
pub(crate) use self::page::Page;
pub(crate) use self::records::RestoreStep;
use self::records::{RestoreState, Salvage};
pub(crate) use self::recovery::Part;
pub(crate) use self::sessions::Ticket;
use self::sessions::{Seen, Sessions};
use crate::state::metadata::recovery::Assumption;
use crate::types::codec::{decode, encode};
use crate::types::span::Span;
use crate::{Context, Schema, Shard};

#[derive(Serialize, Deserialize)]
pub(crate) enum Command<C> {
    /// Only `compat` creates a command without a ticket.
    Apply {
        key: Bytes,
        ticket: Option<Ticket>,
        command: C,
    },
    /// A part of the split or merge with this epoch.
    Handover(u64, Handover),
    Assume(Assumption),
    Restore(RestoreStep),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Handover {
    /// Stops serving the keys from this one on, and keeps their state for export.
    Freeze(Bytes),
    /// Stores a page without serving its keys.
    Import(Page),
    /// Starts serving the keys, which follow the range's own, with the imported state that has this digest.
    Adopt { keys: Span, digest: u64 },
    /// Deletes the frozen state.
    Release,
    /// Only `compat` creates and applies it.
    ImportEntries(Vec<(Bytes, Bytes)>),
    /// Only `compat` creates and applies it.
    AdoptEntries(Span),
    /// Freezes the keys of a new range, which each node then starts from its own replica.
    Split(Offspring),
    /// Deletes the salvage.
    Discard,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Applied {
    /// The encoded response, or why it has no encoding.
    Done {
        clock: u64,
        response: Result<Bytes, String>,
    },
    /// The range does not serve the key.
    Elsewhere,
    /// The range has forgotten whether it applied this command, and did not apply it now.
    Expired {
        clock: u64,
    },
    HandedOver(Result<(), String>),
}

/// What follows the keys from one range to another.
#[derive(Default, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct Contents<S: Shard> {
    pub(crate) state: S,
    sessions: Sessions,
    /// Since the Unix epoch.
    time: Duration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restore: Option<RestoreState>,
}

impl<S: Shard> Contents<S> {
    /// A state that no command has changed.
    pub(super) fn of(state: S) -> Self {
        Self { state, ..Self::default() }
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct Range<S: Shard> {
    /// A new range serves no keys.
    pub(crate) keys: Option<Span>,
    /// The last handover that changed `keys`. It fences repeated and delayed ones.
    pub(crate) epoch: u64,
    pub(crate) contents: Contents<S>,
    application_version: u32,
    /// The encoded contents that handover `epoch` froze, with their digest, until it releases them.
    pub(super) frozen: Option<(u64, Bytes)>,
    /// Their application version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) frozen_version: Option<u32>,
    /// The range that starts from them, after a split in place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    offspring: Option<Offspring>,
    /// The stamp of the latest [`Assumption`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    assumed: Option<(u64, u64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    salvage: Option<Salvage>,
    /// The pages of a handover that the range has yet to adopt.
    pub(super) imported: Vec<Page>,
    /// Only `compat` fills it.
    pub(super) imported_entries: Vec<(Bytes, Bytes)>,
}

impl<S: Shard> SerdeStateMachine for Range<S> {
    type Command = Command<S::Command>;
    type Response = Applied;

    const APPLICATION_VERSION: u32 = S::APPLICATION_VERSION;
    const SCHEMA: Schema = S::SCHEMA;

    fn apply(&mut self, command: Self::Command, context: &ApplyContext) -> Applied {
        let time = context.time().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        self.contents.time = self.contents.time.max(time);
        self.application_version = context.application_version();
        match command {
            Command::Apply { key, ticket, command } => self.execute(&key, ticket, command),
            Command::Handover(epoch, handover) => Applied::HandedOver(self.hand_over(epoch, handover)),
            Command::Restore(step) => Applied::HandedOver(self.restore_step(step)),
            Command::Assume(assumption) => {
                self.assume(assumption);
                Applied::HandedOver(Ok(()))
            }
        }
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, _: &ApplyContext) {
        self.fill_missing_versions(versions.start() - 1);
        self.application_version = *versions.end();
        if let Some(keys) = &self.keys {
            let context =
                Context::of(keys, SystemTime::UNIX_EPOCH + self.contents.time, self.application_version);
            self.contents.state.migrate(versions, &context);
        }
    }

    fn required_version(command: &Self::Command) -> u32 {
        if let Command::Apply { command, .. } = command { S::required_version(command) } else { 0 }
    }
}

impl<S: Shard> Range<S> {
    /// `None` if the range does not serve the key.
    pub(crate) fn query(&self, key: &[u8], query: S::Query, now: &QueryContext) -> Option<S::Answer> {
        let time = SystemTime::UNIX_EPOCH + self.contents.time;
        let context = Context::of(self.keys_around(key)?, time, self.application_version);
        Some(self.contents.state.query(key, query, &context.for_query(now)))
    }

    /// Its keys, if it serves this one.
    pub(crate) fn keys_around(&self, key: &[u8]) -> Option<&Span> {
        let contains = |keys: &&Span| *keys.start <= *key && keys.end.as_deref().is_none_or(|end| key < end);
        self.keys.as_ref().filter(contains).filter(|_| !self.awaits_restore())
    }

    /// A page of what handover `epoch` froze, or `None` if it has released that.
    pub(crate) fn export(&self, epoch: u64, offset: usize, bytes_max: usize) -> Option<Page> {
        let (digest, all) = self.frozen.as_ref().filter(|_| epoch == self.epoch)?;
        Some(Page::of(
            all,
            *digest,
            self.frozen_version.or(Some(self.application_version)),
            offset,
            bytes_max,
        ))
    }

    /// How many bytes it has imported of the state with this digest.
    pub(crate) fn imported(&self, digest: u64) -> usize {
        self.imported
            .last()
            .filter(|page| page.digest == digest)
            .map_or(0, |page| page.offset + page.bytes.len())
    }

    fn execute(&mut self, key: &[u8], ticket: Option<Ticket>, command: S::Command) -> Applied {
        let is_served = self.keys_around(key).is_some();
        let Some(keys) = self.keys.as_ref().filter(|_| is_served) else { return Applied::Elsewhere };
        let Contents { state, sessions, time, .. } = &mut self.contents;
        let context = Context::of(keys, SystemTime::UNIX_EPOCH + *time, self.application_version);
        let response = match ticket.map_or(Seen::Never, |ticket| sessions.look_up(ticket)) {
            Seen::Unknown => return Applied::Expired { clock: sessions.clock() },
            Seen::Before(response) => response,
            Seen::Never => {
                let response = encode(&state.apply(key, command, &context));
                ticket.into_iter().for_each(|ticket| sessions.record(ticket, response.clone()));
                response
            }
        };
        Applied::Done { clock: sessions.clock(), response }
    }

    fn hand_over(&mut self, epoch: u64, handover: Handover) -> Result<(), String> {
        match handover {
            Handover::Release if epoch == self.epoch => (self.frozen, self.offspring) = (None, None),
            Handover::Release => {}
            Handover::Discard => self.salvage = None,
            _ if epoch <= self.epoch => {}
            Handover::Freeze(start) => self.freeze(epoch, start)?,
            Handover::Split(offspring) => {
                self.freeze(epoch, offspring.keys.start.clone())?;
                self.offspring = Some(offspring);
            }
            Handover::Import(page) => self.import(page)?,
            Handover::Adopt { keys, digest } => {
                let (contents, version) = self.imported_contents(digest)?;
                self.absorb(&contents, version, &keys);
                self.epoch = epoch;
            }
            Handover::ImportEntries(entries) => self.import_released(entries),
            Handover::AdoptEntries(keys) => self.adopt_released(epoch, &keys)?,
        }
        Ok(())
    }

    fn import(&mut self, page: Page) -> Result<(), String> {
        if page.offset == 0 && self.imported.first().is_none_or(|first| first.digest != page.digest) {
            self.imported.clear();
        }
        let (digest, length) =
            self.imported.last().map_or((page.digest, 0), |it| (it.digest, it.offset + it.bytes.len()));
        if digest != page.digest || page.offset > length {
            return Err(INTERRUPTED.into());
        }
        // A repeated page is skipped. It can end later if its sender has another page size.
        let bytes = page.bytes.slice(page.bytes.len().min(length - page.offset)..);
        self.imported.extend((!bytes.is_empty()).then_some(Page { offset: length, bytes, ..page }));
        Ok(())
    }

    /// The whole import with this digest, and its application version.
    fn imported_contents(&self, digest: u64) -> Result<(Bytes, Option<u32>), String> {
        let last =
            self.imported.last().filter(|last| last.digest == digest && last.is_last).ok_or(INTERRUPTED)?;
        Ok((Vec::from_iter(self.imported.iter().map(|page| &page.bytes[..])).concat().into(), last.version))
    }

    /// Adopts encoded contents. Another replica may be able to decode them, so one that is not cannot go on.
    fn absorb(&mut self, bytes: &[u8], version: Option<u32>, keys: &Span) {
        let contents = self
            .decode_adopted(bytes)
            .unwrap_or_else(|error| panic!("cannot decode the state of adopted keys: {error}"));
        self.adopt(keys, contents, version);
    }

    /// A replica with a newer program may have encoded them.
    fn decode_adopted(&self, bytes: &[u8]) -> Result<Contents<S>, String> {
        let mut dropped = Dropped::new(S::SCHEMA);
        let contents = Contents::decode_authored(bytes, &mut dropped)?;
        if S::SCHEMA.is_exact() {
            return dropped.check().map(|()| contents);
        }
        dropped.enforce::<S>().map(|()| contents)
    }

    /// A state that does not survive its encoding stays where it is.
    fn freeze(&mut self, epoch: u64, start: Bytes) -> Result<(), String> {
        let kept = self.keys.clone().filter(|keys| keys.start < start);
        let Contents { state, sessions, time, restore } = &mut self.contents;
        let leaving = if kept.is_some() { state.split(&start) } else { std::mem::take(state) };
        let leaving = Contents { state: leaving, sessions: sessions.clone(), time: *time, restore: *restore };
        match leaving
            .encode_authored(self.application_version)
            .and_then(|bytes| decode::<Contents<S>>(&bytes).map(|_| bytes))
        {
            Ok(bytes) => self.keep_frozen(bytes),
            Err(error) => {
                if kept.is_some() {
                    state.merge(leaving.state)
                } else {
                    *state = leaving.state
                }
                return Err(format!("the state does not decode from its own encoding: {error}"));
            }
        }
        self.frozen_version = Some(self.application_version);
        self.offspring = None;
        self.epoch = epoch;
        self.keys = kept.map(|keys| Span { end: Some(start), ..keys });
        Ok(())
    }

    pub(super) fn keep_frozen(&mut self, bytes: Bytes) {
        self.frozen = Some((fingerprint(&bytes), bytes));
    }

    /// `version` is the application version of the adopted state, which is at most the range's.
    pub(super) fn adopt(&mut self, keys: &Span, mut adopted: Contents<S>, version: Option<u32>) {
        if let Some(version) = version.filter(|version| *version < self.application_version) {
            let context = Context::of(keys, SystemTime::UNIX_EPOCH + adopted.time, self.application_version);
            adopted.state.migrate(version + 1..=self.application_version, &context);
        }
        let Contents { state, sessions, time, restore } = &mut self.contents;
        if self.keys.is_some() {
            state.merge(adopted.state)
        } else {
            (*state, *restore) = (adopted.state, adopted.restore)
        }
        sessions.merge(adopted.sessions);
        *time = adopted.time.max(*time);
        let start = self.keys.take().map_or_else(|| keys.start.clone(), |own| own.start);
        self.keys = Some(Span { start, end: keys.end.clone() });
        (self.imported, self.imported_entries) = Default::default();
    }
}

fn fingerprint(bytes: &[u8]) -> u64 {
    let mut digest = Fingerprint::default();
    digest.write(bytes);
    digest.finish()
}

const INTERRUPTED: &str = "the import was interrupted by one from another replica";

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Exact {
        total: u64,
    }

    impl Shard for Exact {
        type Command = ();
        type Response = ();
        type Query = ();
        type Answer = ();
        const SCHEMA: Schema = Schema::exact();
        fn apply(&mut self, _: &[u8], (): (), _: &Context<'_>) {}
        fn query(&self, _: &[u8], (): (), _: &Context<'_>) {}
        fn split(&mut self, _: &[u8]) -> Self {
            Self::default()
        }
        fn merge(&mut self, _: Self) {}
        fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
            [("", self.total)].into_iter()
        }
    }

    #[test]
    fn an_exact_range_adopts_no_unversioned_addition_and_no_rename() {
        #[derive(Serialize)]
        struct Stored<T> {
            state: T,
            sessions: Sessions,
            time: Duration,
        }
        #[derive(Serialize)]
        struct Added {
            total: u64,
            mode: u8,
        }
        #[derive(Serialize)]
        struct Renamed {
            sum: u64,
        }
        fn adopt(state: impl Serialize) -> Result<u64, String> {
            let stored = Stored { state, sessions: Sessions::default(), time: Duration::ZERO };
            Range::<Exact>::default().decode_adopted(&encode(&stored).unwrap()).map(|it| it.state.total)
        }
        assert_eq!(adopt(Exact { total: 7 }), Ok(7));
        assert!(adopt(Added { total: 7, mode: 0 }).unwrap_err().contains("`mode`"));
        assert!(adopt(Renamed { sum: 7 }).unwrap_err().contains("`sum`"));
    }
}
