//! A range's part in a backup, a restore and a forced recovery.

use std::time::SystemTime;

use bytes::Bytes;
use quorate_core::schema::Dropped;

use super::page::Page;
use super::records::{RestoreState, RestoreStep, Salvage};
use super::{Contents, Range, fingerprint};
use crate::state::metadata::recovery::{Assumption, NOT_EMPTY, Source};
use crate::types::codec::{decode, encode};
use crate::types::shard::catch_panic;
use crate::types::span::Span;
use crate::{Context, Shard};

/// The encoded contents of some keys, in a backup.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Part {
    pub(crate) keys: Span,
    pub(crate) application_version: u32,
    pub(crate) contents: Bytes,
}

impl<S: Shard> Range<S> {
    pub(super) fn assume(&mut self, Assumption { stamp, keys, handover, source }: Assumption) {
        if Some(stamp) <= self.assumed {
            return;
        }
        self.assumed = Some(stamp);
        if handover == Some(self.epoch) {
            return;
        }
        let imported =
            self.imported.last().filter(|_| self.keys.is_none() && source == Some(Source::Salvage));
        if let Some((bytes, version)) = imported.and_then(|page| self.imported_contents(page.digest).ok()) {
            self.absorb(&bytes, version, &keys);
            self.contents.state = self.contents.state.split(&keys.start);
            self.keep_only(&keys);
        } else if let Some((_, frozen)) = self.frozen.take() {
            // It follows the range's own keys.
            self.absorb(&frozen, self.frozen_version, &keys);
            self.keep_only(&keys);
        } else if self.keys.is_none() {
            self.adopt(&keys, Contents::default(), Some(0));
        } else if self.keys.as_ref() != Some(&keys) {
            self.keep_only(&keys);
        }
        self.epoch = stamp.1;
        self.keys = Some(keys);
        self.offspring = None;
        self.imported.clear();
    }

    /// Moves the state after `keys` to the salvage.
    fn keep_only(&mut self, keys: &Span) {
        let (Some(end), Contents { state, sessions, time, restore }) = (&keys.end, &mut self.contents) else {
            return;
        };
        let rest =
            Contents { state: state.split(end), sessions: sessions.clone(), time: *time, restore: *restore };
        let last_key = rest.state.sizes().map(|(key, _)| Bytes::copy_from_slice(key.as_ref())).max();
        if let (Some(last_key), Ok(contents)) =
            (last_key.filter(|last| last >= end), rest.encode_authored(self.application_version))
        {
            let digest = fingerprint(&contents);
            let application_version = self.application_version;
            self.salvage = Some(Salvage { last_key, contents, digest, application_version });
        }
    }

    /// A page of the salvage, if that has keys from `start` on.
    pub(crate) fn salvage(&self, start: &Bytes, offset: usize, bytes_max: usize) -> Option<Page> {
        let salvage = self.salvage.as_ref().filter(|it| it.last_key >= start)?;
        Some(Page::of(
            &salvage.contents,
            salvage.digest,
            Some(salvage.application_version),
            offset,
            bytes_max,
        ))
    }

    pub(crate) fn awaits_restore(&self) -> bool {
        self.contents.restore == Some(RestoreState::Awaited)
    }

    pub(super) fn restore_step(&mut self, step: RestoreStep) -> Result<(), String> {
        match (step, self.contents.restore) {
            (RestoreStep::Close, None) if self.is_unused() => {
                self.contents.restore = Some(RestoreState::Awaited)
            }
            (RestoreStep::Close, None | Some(RestoreState::Done)) => return Err(NOT_EMPTY.into()),
            (RestoreStep::Import(page), Some(RestoreState::Awaited)) => self.import(page)?,
            (RestoreStep::Install(digest), Some(RestoreState::Awaited)) => {
                let Part { keys, application_version, contents } = self.imported_part(digest)?;
                self.keys = None;
                self.absorb(&contents, Some(application_version), &keys);
                self.contents.restore = Some(RestoreState::Done);
            }
            _ => {}
        }
        Ok(())
    }

    fn is_unused(&self) -> bool {
        self.epoch == 0 && self.contents.sessions.clock() == 0 && !self.has_released_entries()
    }

    pub(crate) fn imported_part(&self, digest: u64) -> Result<Part, String> {
        let (contents, version) = self.imported_contents(digest)?;
        let keys = self.keys.clone().ok_or("the range has no keys")?;
        Ok(Part { keys, application_version: version.unwrap_or(0), contents })
    }

    /// All its contents, if it serves `key`.
    pub(crate) fn part(&self, key: &[u8]) -> Option<Result<Part, String>> {
        let keys = self.keys_around(key)?.clone();
        let application_version = self.application_version;
        let contents = catch_panic("serialize", || self.contents.encode_authored(application_version))
            .and_then(|encoded| encoded);
        Some(contents.map(|contents| Part { keys, application_version, contents }))
    }
}

impl Part {
    /// Drops the keys before `start`, which a merge has brought back. It also proves that the contents
    /// decode.
    pub(crate) fn starting_at<S: Shard>(self, start: Bytes) -> Result<Self, String> {
        let mut contents: Contents<S> = catch_panic("deserialize", || decode(&self.contents))?
            .map_err(|error| format!("the state does not decode from its own encoding: {error}"))?;
        if self.keys.start == start {
            return Ok(self);
        }
        contents.state = catch_panic("split", || contents.state.split(&start))?;
        let contents = catch_panic("serialize", || encode(&contents))??;
        Ok(Self { keys: Span { start, ..self.keys }, contents, ..self })
    }

    /// Takes a copy through all that a restore at this application version does. It fails if a field is
    /// dropped. With `may_roll_back`, a state of that version may have what a newer program has added.
    pub(crate) fn rehearse<S: Shard>(&self, version: u32, may_roll_back: bool) -> Result<S, String> {
        let own = self.application_version;
        if own > version {
            return Err(format!(
                "the backup has application version {own}, not {version}; run the newer program, and commit its version"
            ));
        }
        let mut dropped = Dropped { is_upgrade: own < version, ..Dropped::new(S::SCHEMA) };
        let Contents { mut state, time, .. }: Contents<S> =
            catch_panic("deserialize", || Contents::decode_authored(&self.contents, &mut dropped))??;
        if may_roll_back && own == version && S::SCHEMA.is_exact() {
            dropped.check()?;
        } else if may_roll_back && own == version && !dropped.may_be_renamed {
            dropped.enforce::<S>()?;
        } else if !dropped.is_empty() {
            return Err(dropped.to_string());
        } else if own < version {
            let context = Context::of(&self.keys, SystemTime::UNIX_EPOCH + time, version);
            catch_panic("migrate", || state.migrate(own + 1..=version, &context))?;
            catch_panic("serialize", || decode::<S>(&encode(&state)?))??;
        }
        Ok(state)
    }
}
