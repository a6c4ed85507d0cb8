use std::collections::BTreeMap;

use quorate_core::Outcome;

use super::format::{Definition, Entry, MARKER, Replay, decode, encode};
use super::group::{GroupState, Receipt};
use super::store::{Reader, Store};
use super::topic::TopicState;
use crate::broker::{Lease, Resolution, Settlement};
use crate::error::{Error, Result, group_label, topic_label};
use crate::stored::{StoredGroup, StoredTopic};
use crate::subject::check_name;
use crate::{DeadLetter, GroupConfig, Message, Published, Start, Stats, TopicConfig};

/// The broker's state machine. It has no clock or task, and stages its changes in the store.
pub(super) struct State {
    pub(super) store: Box<dyn Store>,
    pub(super) topics: BTreeMap<String, TopicState>,
    /// Unix milliseconds. It never goes back, even across a restart.
    pub(super) now: u64,
    /// Whether the last commit found the disk full.
    pub(super) disk_full: bool,
    /// Set by an operation that must not report success before a commit.
    pub(super) needs_commit: bool,
    next_stream: u64,
    next_token: u64,
}

impl State {
    pub(super) fn recover(mut store: Box<dyn Store>, mut now: u64) -> Result<Self> {
        let streams = store.recovered();
        let next_stream = match streams.get(&0).and_then(|state| state.as_ref()?.strip_prefix(MARKER)) {
            Some(next) => decode(next)?.0,
            None if streams.is_empty() => 2,
            None => return Err(Error::storage(FOREIGN)),
        };
        let mut topics = BTreeMap::<String, TopicState>::new();
        for (&stream, state) in streams.range(2..) {
            match state.as_ref().map(|state| decode(state)).transpose()? {
                Some((Definition::Topic { name, config: StoredTopic(config) }, _)) => {
                    config.validate().map_err(Error::storage)?;
                    topics.insert(name.clone(), TopicState::load(&*store, stream, name, config)?);
                }
                Some((Definition::Group { topic, name, config: StoredGroup(config), first }, _)) => {
                    config.validate().map_err(Error::storage)?;
                    let topic = find_topic(&mut topics, &topic).map_err(Error::storage)?;
                    topic
                        .groups
                        .insert(name, GroupState::load(&*store, stream, topic.stream, config, first)?);
                }
                // A crash interrupted a deletion.
                None if !streams.contains_key(&(stream - 1)) => store.remove_stream(stream)?,
                None => {}
            }
        }
        for topic in topics.values_mut() {
            now = topic.recover(&mut *store, now)?;
        }
        Ok(Self { store, topics, now, disk_full: false, needs_commit: false, next_stream, next_token: 0 })
    }

    pub(super) fn create_topic(&mut self, name: &str, config: TopicConfig) -> Result<()> {
        check_name("topic", name)?;
        config.validate()?;
        let definition = Definition::Topic { name: name.to_owned(), config: StoredTopic(config.clone()) };
        let Some(old) = self.topics.get(name) else {
            let stream = self.define(None, &definition)?;
            self.topics
                .insert(name.to_owned(), TopicState::load(&*self.store, stream, name.to_owned(), config)?);
            return Ok(());
        };
        config.check_update(&old.config, name)?;
        if old.config != config {
            self.define(Some(old.stream), &definition)?;
            find_topic(&mut self.topics, name)?.config = config;
        }
        Ok(())
    }

    pub(super) fn topic_config(&mut self, topic: &str) -> Result<TopicConfig> {
        Ok(find_topic(&mut self.topics, topic)?.config.clone())
    }

    pub(super) fn group_config(&mut self, topic: &str, group: &str) -> Result<GroupConfig> {
        Ok(find_group(&mut self.topics, topic, group)?.config.clone())
    }

    pub(super) fn delete_topic(&mut self, name: &str) -> Result<()> {
        let topic = find_topic(&mut self.topics, name)?;
        let streams: Vec<u64> =
            topic.groups.values().map(|group| group.stream).chain([topic.stream]).collect();
        self.topics.remove(name);
        streams.into_iter().try_for_each(|stream| self.undefine(stream))
    }

    pub(super) fn create_group(&mut self, topic: &str, name: &str, mut config: GroupConfig) -> Result<()> {
        check_name("group", name)?;
        config.validate()?;
        let state = find_topic(&mut self.topics, topic)?;
        let old = state.groups.get(name);
        state.config.check_group(&config, state.groups.len() - usize::from(old.is_some()))?;
        let define = |config: &GroupConfig, first| Definition::Group {
            topic: topic.to_owned(),
            name: name.to_owned(),
            config: StoredGroup(config.clone()),
            first,
        };
        if let Some(old) = old {
            config.check_update(&old.config, topic, name)?;
            config.start = old.config.start;
            if old.config != config {
                let (stream, first) = (old.stream, old.first);
                self.define(Some(stream), &define(&config, first))?;
                find_group(&mut self.topics, topic, name)?.config = config;
            }
            return Ok(());
        }
        let (messages, end) = (state.stream, self.store.range(state.stream).end);
        let first = match config.start {
            Start::Earliest => state.first,
            Start::Next => end,
            Start::Sequence(sequence) => sequence.clamp(state.first, end),
        };
        let stream = self.define(None, &define(&config, first))?;
        let mut group = GroupState::load(&*self.store, stream, messages, config, first)?;
        let mut reader = Reader::new(messages);
        for sequence in first..end {
            group.observe(sequence, &decode::<Entry>(&reader.get(&*self.store, sequence)?)?.0);
        }
        find_topic(&mut self.topics, topic)?.groups.insert(name.to_owned(), group);
        Ok(())
    }

    pub(super) fn delete_group(&mut self, topic: &str, name: &str) -> Result<()> {
        let stream = find_group(&mut self.topics, topic, name)?.stream;
        find_topic(&mut self.topics, topic)?.groups.remove(name);
        self.undefine(stream)
    }

    pub(super) fn publish(&mut self, topic: &str, message: &Message) -> Result<Published> {
        self.begin_write()?;
        find_topic(&mut self.topics, topic)?.publish(&mut *self.store, message, self.now)
    }

    pub(super) fn lease(&mut self, topic: &str, group: &str, max: usize) -> Result<Vec<Lease>> {
        self.next_token += 1;
        find_group(&mut self.topics, topic, group)?.lease(&*self.store, max, self.next_token, self.now)
    }

    pub(super) fn settle(
        &mut self,
        topic: &str,
        group: &str,
        receipt: Receipt,
        settlement: &Settlement,
    ) -> Result<()> {
        match find_group(&mut self.topics, topic, group)?.settle(
            &mut *self.store,
            receipt,
            settlement,
            self.now,
        )? {
            true => Ok(()),
            false if self.disk_full => Err(Error::DiskFull { outcome: Outcome::NotDone }),
            false => Err(DeadLetter::full(topic, group)),
        }
    }

    pub(super) fn dead_letters(
        &mut self,
        topic: &str,
        group: &str,
        after: u64,
        max: usize,
    ) -> Result<Vec<DeadLetter>> {
        find_group(&mut self.topics, topic, group)?.dead.list(&*self.store, after, max)
    }

    pub(super) fn resolve(
        &mut self,
        topic: &str,
        group: &str,
        id: u64,
        resolution: Resolution,
    ) -> Result<()> {
        let state = find_group(&mut self.topics, topic, group)?;
        let letter =
            state.dead.get(&*self.store, id)?.ok_or_else(|| DeadLetter::missing(topic, group, id))?;
        if resolution == Resolution::Discard {
            self.needs_commit = true;
            return state.dead.remove(&mut *self.store, id);
        }
        let replay = Some(Replay { group: state.stream, letter: id });
        self.begin_write()?;
        find_topic(&mut self.topics, topic)?
            .append(&mut *self.store, &letter.message, replay, self.now)
            .map(drop)
    }

    pub(super) fn stats(&mut self, topic: &str, group: &str) -> Result<Stats> {
        let rejected = find_topic(&mut self.topics, topic)?.rejected;
        Ok(find_group(&mut self.topics, topic, group)?.stats(rejected))
    }

    pub(super) fn tick(&mut self) -> Result<()> {
        self.topics.values_mut().try_for_each(|topic| topic.tick(&mut *self.store, self.now))
    }

    /// Stages the groups' progress and the removals.
    pub(super) fn save(&mut self) -> Result<()> {
        for topic in self.topics.values_mut() {
            topic.groups.values_mut().try_for_each(|group| group.save(&mut *self.store, self.now))?;
            topic.trim(&mut *self.store)?;
        }
        Ok(())
    }

    /// Admits a change that takes space.
    fn begin_write(&mut self) -> Result<()> {
        if self.disk_full {
            return Err(Error::DiskFull { outcome: Outcome::NotDone });
        }
        self.needs_commit = true;
        Ok(())
    }

    /// Stores a definition in its stream or in a new one. Stream numbers are never reused.
    fn define(&mut self, stream: Option<u64>, definition: &Definition) -> Result<u64> {
        self.begin_write()?;
        let stream = stream.unwrap_or(self.next_stream);
        self.next_stream = self.next_stream.max(stream + 2);
        self.store.set_state(0, &[MARKER, &encode(&self.next_stream)?].concat())?;
        self.store.set_state(stream, &encode(definition)?)?;
        Ok(stream)
    }

    fn undefine(&mut self, stream: u64) -> Result<()> {
        self.needs_commit = true;
        self.store.remove_stream(stream)?;
        self.store.remove_stream(stream + 1)
    }
}

fn find_topic<'a>(topics: &'a mut BTreeMap<String, TopicState>, topic: &str) -> Result<&'a mut TopicState> {
    topics.get_mut(topic).ok_or_else(|| Error::NotFound { what: topic_label(topic) })
}

fn find_group<'a>(
    topics: &'a mut BTreeMap<String, TopicState>,
    topic: &str,
    group: &str,
) -> Result<&'a mut GroupState> {
    let found = find_topic(topics, topic)?.groups.get_mut(group);
    found.ok_or_else(|| Error::NotFound { what: group_label(topic, group) })
}

const FOREIGN: &str = "the log is not a message log of format 1; it belongs to another application or a newer \
                       release; use another directory";
