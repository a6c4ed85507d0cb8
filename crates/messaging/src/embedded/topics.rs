use std::collections::{BTreeMap, BTreeSet};

use super::store::Store;
use super::topic::TopicState;
use crate::error::{Error, Result, topic_label};

/// All topics. A step visits only the active ones, so idle topics cost it nothing.
pub(super) struct Topics {
    all: BTreeMap<String, TopicState>,
    /// The names that were used, or whose timer ended, since all changes were last committed.
    pub(super) active: BTreeSet<String>,
    timers: BTreeSet<(u64, String)>,
}

impl Topics {
    pub(super) fn new(all: BTreeMap<String, TopicState>) -> Self {
        Self { active: all.keys().cloned().collect(), all, timers: BTreeSet::new() }
    }

    /// Returns whether the name was idle.
    pub(super) fn activate(&mut self, name: &str) -> bool {
        !self.active.contains(name) && self.active.insert(name.to_owned())
    }

    /// Activates a topic and brings it up to date.
    pub(super) fn get(&mut self, store: &mut dyn Store, name: &str, now: u64) -> Result<&mut TopicState> {
        let was_idle = self.activate(name);
        let topic = self.all.get_mut(name).ok_or_else(|| Error::NotFound { what: topic_label(name) })?;
        if was_idle {
            topic.tick(store, now)?;
        }
        Ok(topic)
    }

    pub(super) fn insert(&mut self, name: &str, topic: TopicState) {
        self.all.insert(name.to_owned(), topic);
    }

    pub(super) fn remove(&mut self, name: &str) {
        if let Some(due) = self.all.remove(name).and_then(|topic| topic.timer) {
            self.timers.remove(&(due, name.to_owned()));
        }
    }

    pub(super) fn each_active(&mut self, mut visit: impl FnMut(&mut TopicState) -> Result<()>) -> Result<()> {
        self.active.iter().try_for_each(|name| self.all.get_mut(name).map_or(Ok(()), &mut visit))
    }

    /// Activates the topics whose timer has ended.
    pub(super) fn wake(&mut self, now: u64) {
        for (_, name) in self.timers.iter().take_while(|(due, _)| *due <= now) {
            self.active.insert(name.clone());
        }
    }

    /// Sets the timers of the active topics. One that has not ended is kept if it is earlier, to spare the
    /// update.
    pub(super) fn set_timers(&mut self, now: u64) {
        for name in &self.active {
            let Some(topic) = self.all.get_mut(name) else { continue };
            let next = topic.next_timer(now).into_iter().chain(topic.timer.filter(|due| *due > now)).min();
            if next != topic.timer {
                if let Some(due) = std::mem::replace(&mut topic.timer, next) {
                    self.timers.remove(&(due, name.clone()));
                }
                self.timers.extend(next.map(|due| (due, name.clone())));
            }
        }
    }

    pub(super) fn next_timer(&self) -> Option<u64> {
        self.timers.first().map(|(due, _)| *due)
    }
}
