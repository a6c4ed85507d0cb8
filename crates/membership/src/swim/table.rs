use std::collections::BTreeMap;

use quorate_core::{NodeId, Rng, Time};

use super::packet::{Claim, Update, Version};
use super::suspicions::Suspicions;
use crate::{Config, Event, Member};

/// What this node knows about the other nodes, and the rules for merging claims about them.
#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<NodeId, Entry>,
    /// The alive and suspected members. Those before `probed` have been probed in this round.
    live: Vec<NodeId>,
    probed: usize,
    suspicions: Suspicions,
    /// Changes for the caller to take.
    pub(super) events: Vec<Event>,
    /// Removed tombstones for the caller to take.
    pub(super) forgotten: Vec<NodeId>,
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) member: Member,
    pub(super) version: Version,
    pub(super) state: State,
    /// When the entry became a tombstone.
    removed: Time,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum State {
    Alive,
    Suspect,
    Dead,
    Left,
}

impl Table {
    pub(super) fn entry(&self, node: NodeId) -> Option<&Entry> {
        self.entries.get(&node)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> + Clone {
        self.entries.values()
    }

    /// The number of live members, without the local node.
    pub(super) fn peers(&self) -> usize {
        self.live.len()
    }

    /// Picks up to `count` distinct live members at random.
    pub(super) fn sample(&self, count: u32, except: Option<NodeId>, rng: &mut Rng) -> Vec<NodeId> {
        // Floyd's algorithm, with one spare in place of `except`.
        let wanted = (count as usize + usize::from(except.is_some())).min(self.live.len());
        let mut picked = Vec::with_capacity(wanted);
        for last in self.live.len() - wanted..self.live.len() {
            let node = self.live[rng.index(last + 1)];
            picked.push(if picked.contains(&node) { self.live[last] } else { node });
        }
        picked.retain(|node| Some(*node) != except);
        if picked.len() > count as usize {
            picked.swap_remove(rng.index(picked.len()));
        }
        picked
    }

    /// Picks the next member to probe. Each round visits all live members in a new random order.
    pub(super) fn next_target(&mut self, rng: &mut Rng) -> Option<&Entry> {
        if self.probed >= self.live.len() {
            self.probed = 0;
        }
        let index = self.probed + rng.index(self.live.len() - self.probed);
        let target = *self.live.get(index)?;
        self.live.swap(self.probed, index);
        self.probed += 1;
        self.entry(target)
    }

    /// Merges a claim. Returns the update to gossip, if the claim was news.
    pub(super) fn merge(&mut self, now: Time, update: &Update, config: &Config) -> Option<Update> {
        let Update { node, version, .. } = *update;
        if let Claim::Alive(member) = &update.claim {
            return self.merge_alive(member, version, config).then(|| update.clone());
        }
        // Tombstones of unknown nodes are ignored, or nodes would keep reminding each other of them.
        let entry = self.entries.get_mut(&node).filter(|entry| entry.version <= version)?;
        let is_newer = entry.version < version;
        if !entry.is_live() {
            // A node that leaves by itself raises its version, so this is a forced removal.
            if !is_newer && entry.state == State::Dead && update.claim == Claim::Left {
                entry.state = State::Left;
                self.events.push(Event::Left(entry.member.clone()));
                return Some(update.clone());
            }
            if is_newer && !update.is_live() {
                entry.version = version;
                entry.state = if update.claim == Claim::Left { State::Left } else { State::Dead };
            }
            return None;
        }
        match update.claim {
            Claim::Left => self.remove(now, node, version, State::Left),
            Claim::Dead if !is_newer && self.suspicions.is_mature(now, node) => {
                self.remove(now, node, version, State::Dead)
            }
            Claim::Suspect { accuser } => self.suspect(now, node, version, accuser, config),
            // A verdict from across a healed partition must not remove a member that had no chance to refute.
            _ => self.suspect(now, node, version, None, config),
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.suspicions.first().map(|(deadline, _)| deadline)
    }

    /// Declares one suspect dead whose time has run out, and returns the update to gossip.
    pub(super) fn expire_suspect(&mut self, now: Time) -> Option<Update> {
        let (_, node) = self.suspicions.first().filter(|(deadline, _)| *deadline <= now)?;
        self.remove(now, node, self.entry(node)?.version, State::Dead)
    }

    pub(super) fn expire_tombstones(&mut self, now: Time, config: &Config) {
        self.entries.retain(|node, entry| {
            let keep = entry.is_live() || now.since(entry.removed) < config.tombstone_retention;
            self.forgotten.extend((!keep).then_some(*node));
            keep
        });
    }

    fn merge_alive(&mut self, member: &Member, version: Version, config: &Config) -> bool {
        match self.entries.get(&member.id) {
            Some(known) if known.version >= version => return false,
            Some(known) if known.is_live() => {
                if known.member != *member || known.version.process != version.process {
                    self.events.push(Event::Updated(member.clone()));
                }
                if known.state == State::Suspect {
                    self.suspicions.cancel(member.id);
                    self.events.push(Event::Recovered(member.clone()));
                }
            }
            known => {
                if known.is_none() && !self.make_room(config) {
                    return false;
                }
                self.live.push(member.id);
                self.events.push(Event::Joined(member.clone()));
            }
        }
        let entry = Entry { member: member.clone(), version, state: State::Alive, removed: Time::ZERO };
        self.entries.insert(member.id, entry);
        true
    }

    fn make_room(&mut self, config: &Config) -> bool {
        let max = config.members_max as usize;
        if self.entries.len() >= max && self.live.len() < max {
            let oldest = self.entries().filter(|entry| !entry.is_live()).min_by_key(|entry| entry.removed);
            if let Some(node) = oldest.map(|entry| entry.member.id) {
                self.entries.remove(&node);
                self.forgotten.push(node);
            }
        }
        self.entries.len() < max
    }

    fn suspect(
        &mut self,
        now: Time,
        node: NodeId,
        version: Version,
        accuser: Option<NodeId>,
        config: &Config,
    ) -> Option<Update> {
        let entry = self.entries.get_mut(&node)?;
        let is_new = entry.state == State::Alive || entry.version < version;
        if entry.state == State::Alive {
            self.events.push(Event::Suspected(entry.member.clone()));
        }
        if is_new {
            // The metadata may now be older than the version. A refutation replaces both.
            entry.state = State::Suspect;
            entry.version = version;
            self.suspicions.start(now, node, self.live.len(), config);
        }
        let is_counted = accuser.is_some_and(|accuser| self.suspicions.accuse(node, accuser));
        (is_new || is_counted).then_some(Update { node, version, claim: Claim::Suspect { accuser } })
    }

    fn remove(&mut self, now: Time, node: NodeId, version: Version, state: State) -> Option<Update> {
        self.suspicions.cancel(node);
        let index = self.live.iter().position(|live| *live == node)?;
        self.live.remove(index);
        self.probed -= usize::from(index < self.probed);
        let entry = self.entries.get_mut(&node)?;
        entry.version = version;
        entry.state = state;
        entry.removed = now;
        let member = entry.member.clone();
        self.events.push(if state == State::Left { Event::Left(member) } else { Event::Failed(member) });
        Some(entry.update())
    }
}

impl Entry {
    pub(super) fn is_live(&self) -> bool {
        matches!(self.state, State::Alive | State::Suspect)
    }

    /// The entry's state as an update.
    pub(super) fn update(&self) -> Update {
        let claim = match self.state {
            State::Alive => Claim::Alive(self.member.clone()),
            State::Suspect => Claim::Suspect { accuser: None },
            State::Dead => Claim::Dead,
            State::Left => Claim::Left,
        };
        Update { node: self.member.id, version: self.version, claim }
    }

    /// The entry for a full sync, which leaves suspicion to gossip and to the receiver's probes.
    pub(super) fn record(&self) -> Update {
        match self.state {
            State::Suspect => Update { claim: Claim::Alive(self.member.clone()), ..self.update() },
            _ => self.update(),
        }
    }
}
