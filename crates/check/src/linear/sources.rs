use std::collections::BTreeSet;

use quorate_core::Rng;

use super::super::roles::{Role, Roles};

/// When an operation began and ended. Moment 0 belongs to the initial state; what never ended ends at [`OPEN`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Time {
    pub(super) begin: u64,
    pub(super) end: u64,
}

/// One coming about of a state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Version {
    /// The writer, or [`NOBODY`] for the initial version.
    pub(super) maker: u32,
    /// What it was made of, if that matters and is known.
    pub(super) parent: u32,
    /// What was made of it.
    pub(super) child: u32,
    /// Whether it came about.
    pub(super) is_real: bool,
    made: Time,
    /// The last beginning and the first end of those who made it or saw it.
    zone: Time,
}

/// The reads-from relation, as far as real-time order determines it.
pub(super) struct Sources {
    pub(super) versions: Vec<Version>,
    /// For each operation the version that it saw, or made its own of.
    pub(super) seen: Vec<u32>,
    /// The version that each operation made.
    pub(super) made: Vec<u32>,
    /// Operations that can have seen several versions.
    pub(super) unclear: Vec<u32>,
    /// The state that each version is of.
    states: Vec<u32>,
    /// The state that each operation needs.
    needs: Vec<u32>,
    finished: Lists,
    unknown: Lists,
    /// Ends of makers, each with the last beginning among those up to it.
    past: Vec<(u64, u64)>,
    /// Operations that were looked at to guess again.
    pub(super) effort: usize,
}

impl Sources {
    /// Infers the reads-from relation. `Err` holds operations that show a read with no possible source.
    pub(super) fn new(times: &[Time], roles: &Roles) -> Result<Self, Vec<u32>> {
        let mut versions = vec![Version::new(NOBODY, Time { begin: 0, end: 0 })];
        let mut states = vec![0];
        let mut made = vec![NOBODY; times.len()];
        let mut needs = vec![NOBODY; times.len()];
        for (op, role) in roles.each.iter().enumerate() {
            match role {
                Role::Makes { state, from } => {
                    made[op] = versions.len() as u32;
                    needs[op] = from.unwrap_or(NOBODY);
                    versions.push(Version::new(op as u32, times[op]));
                    states.push(*state);
                }
                Role::Sees(state) => needs[op] = *state,
                Role::Avoids(_) | Role::Nothing => {}
            }
        }
        let finished = Lists::new(&versions, &states, |version| version.made.end != OPEN);
        let unknown = Lists::new(&versions, &states, |version| version.made.end == OPEN);
        let past =
            if finished.has_rivals() || !unknown.versions.is_empty() { past(&versions) } else { Vec::new() };
        let seen = vec![NOBODY; times.len()];
        let unclear = Vec::new();
        let mut this =
            Self { versions, seen, made, unclear, states, needs, finished, unknown, past, effort: 0 };
        let mut lost = None;
        for op in 0..times.len() as u32 {
            // An unknown operation needs no source until its effect is observed.
            if times[op as usize].end != OPEN {
                lost = lost.or(this.settle(times, op).err());
            }
        }
        lost.map_or(Ok(()), |op| Err(this.without_source(times, op)))?;
        Ok(this)
    }

    /// Gives an operation its version, if there is but one that it can have seen; then that one's maker, if it was not
    /// known to have happened, and so on.
    fn settle(&mut self, times: &[Time], mut op: u32) -> Result<(), u32> {
        while self.needs[op as usize] != NOBODY {
            let (first, second) = {
                let mut found = self.candidates(times, op);
                (found.next(), found.next())
            };
            let Some(version) = first else { return Err(op) };
            if second.is_some() {
                self.unclear.push(op);
                return Ok(());
            }
            let Some(maker) = self.see(times, op, version) else { return Ok(()) };
            op = maker;
        }
        Ok(())
    }

    /// Records a read of a version. Returns the writer if this read is the only evidence that it took effect.
    fn see(&mut self, times: &[Time], op: u32, version: u32) -> Option<u32> {
        self.seen[op as usize] = version;
        let (time, own) = (times[op as usize], self.made[op as usize]);
        let seen = &mut self.versions[version as usize];
        seen.zone = Time { begin: seen.zone.begin.max(time.begin), end: seen.zone.end.min(time.end) };
        let maker = (!seen.is_real).then_some(seen.maker);
        seen.is_real = true;
        if own != NOBODY {
            seen.child = own;
            self.versions[own as usize].parent = version;
        }
        maker
    }

    /// The versions that an operation can have seen, the latest first.
    fn candidates(&self, times: &[Time], op: u32) -> impl Iterator<Item = u32> + '_ {
        let time = times[op as usize];
        let over = self.past.partition_point(|(end, _)| *end < time.begin);
        let overwritten = over.checked_sub(1).map_or(0, |last| self.past[last].1);
        let (state, own) = (self.needs[op as usize], self.made[op as usize]);
        [&self.finished, &self.unknown]
            .into_iter()
            .flat_map(move |list| list.before(&self.versions, state, time.end, overwritten))
            .filter(move |version| {
                *version != own && self.versions[*version as usize].made.end >= overwritten
            })
    }

    /// Gives each unclear operation the version that fits best beside those who saw it already. False if one is left
    /// without any.
    pub(super) fn guess(&mut self, times: &[Time]) -> bool {
        let mut waiting = self.unclear.clone();
        waiting.sort_unstable_by_key(|op| std::cmp::Reverse((times[*op as usize].end, *op)));
        while let Some(op) = waiting.pop() {
            let Some(version) = self.best(times, op, |_| true) else { return false };
            self.follow(times, op, version, &mut waiting);
        }
        true
    }

    fn follow(&mut self, times: &[Time], op: u32, version: u32, waiting: &mut Vec<u32>) {
        if let Some(maker) = self.see(times, op, version) {
            if self.needs[maker as usize] != NOBODY && self.seen[maker as usize] == NOBODY {
                self.unclear.push(maker);
                waiting.push(maker);
            }
        }
    }

    fn best(&self, times: &[Time], op: u32, fits: impl Fn(u32) -> bool) -> Option<u32> {
        let (time, own) = (times[op as usize], self.made[op as usize]);
        self.candidates(times, op)
            .take(CANDIDATES_MAX)
            .filter(|version| own == NOBODY || self.versions[*version as usize].child == NOBODY)
            .filter(|version| fits(*version))
            .min_by_key(|version| {
                let zone = self.versions[*version as usize].zone;
                zone.begin.max(time.begin).saturating_sub(zone.end.min(time.end))
            })
    }

    /// Gives one of the operations that contradict one another another version. False if none can have another.
    pub(super) fn guess_again(&mut self, times: &[Time], clash: Vec<u32>, rng: &mut Rng) -> bool {
        let involved = self.with_support(clash);
        let mut is_unclear = vec![false; self.seen.len()];
        self.unclear.iter().for_each(|op| is_unclear[*op as usize] = true);
        let free: Vec<u32> = involved.into_iter().filter(|op| is_unclear[*op as usize]).collect();
        if free.is_empty() {
            return false;
        }
        let first = rng.index(free.len());
        for turn in 0..free.len() {
            let op = free[(first + turn) % free.len()];
            let old = self.seen[op as usize];
            let others: Vec<u32> =
                self.candidates(times, op).take(CANDIDATES_MAX).filter(|version| *version != old).collect();
            if others.is_empty() {
                continue;
            }
            let best = self.best(times, op, |version| version != old);
            let any = others[rng.index(others.len())];
            let is_open = self.made[op as usize] == NOBODY || self.versions[any as usize].child == NOBODY;
            let Some(version) = (if rng.index(4) == 0 && is_open { Some(any) } else { best }) else {
                continue;
            };
            self.forget(times, op, old);
            let mut waiting = Vec::new();
            self.follow(times, op, version, &mut waiting);
            while let Some(op) = waiting.pop() {
                let Some(version) = self.best(times, op, |_| true) else { return false };
                self.follow(times, op, version, &mut waiting);
            }
            return true;
        }
        false
    }

    /// Undoes a read and, transitively, the reads of writers for which it was the only evidence.
    fn forget(&mut self, times: &[Time], mut op: u32, mut version: u32) {
        loop {
            self.seen[op as usize] = NOBODY;
            let own = self.made[op as usize];
            if own != NOBODY {
                self.versions[own as usize].parent = NOBODY;
                if self.versions[version as usize].child == own {
                    self.versions[version as usize].child = NOBODY;
                }
            }
            let made = self.versions[version as usize].made;
            self.effort += times.len();
            let left = self.seen.iter().zip(times).filter(|(seen, _)| **seen == version);
            let (mut zone, mut is_seen) = (made, false);
            for (_, time) in left {
                zone = Time { begin: zone.begin.max(time.begin), end: zone.end.min(time.end) };
                is_seen = true;
            }
            let version_now = &mut self.versions[version as usize];
            version_now.zone = zone;
            if made.end != OPEN || is_seen {
                return;
            }
            version_now.is_real = false;
            let maker = version_now.maker;
            let source = self.seen[maker as usize];
            if source == NOBODY {
                return;
            }
            self.unclear.retain(|other| *other != maker);
            (op, version) = (maker, source);
        }
    }
}

impl Sources {
    /// A read with no possible source, the too-early writes of its value, and their successors.
    fn without_source(&self, times: &[Time], op: u32) -> Vec<u32> {
        let state = self.needs[op as usize];
        let makers = self
            .finished
            .before(&self.versions, state, OPEN, 0)
            .map(|version| self.versions[version as usize].maker);
        let begin = times[op as usize].begin;
        let over = self.versions[1..].iter().filter(|version| version.made.end < begin);
        let last = over.max_by_key(|version| version.made.begin).map(|version| version.maker);
        let core = [op].into_iter().chain(last).chain(makers.filter(|maker| *maker != NOBODY)).collect();
        self.with_support(core)
    }

    /// Operations that no order can hold, because one would have to come right after itself, or two right after
    /// another.
    pub(super) fn tangled(&self) -> Vec<u32> {
        let mut parents: Vec<u32> = Vec::new();
        for (number, version) in self.versions.iter().enumerate() {
            let is_torn =
                version.parent != NOBODY && self.versions[version.parent as usize].child != number as u32;
            if is_torn {
                let child = self.versions[version.parent as usize].child;
                return vec![version.maker, self.versions[child as usize].maker];
            }
            parents.push(version.parent);
        }
        // All that is left are rings.
        let mut met = vec![false; parents.len()];
        let mut ring = Vec::new();
        for start in 0..parents.len() {
            let mut next = start as u32;
            ring.clear();
            while next != NOBODY && !met[next as usize] {
                met[next as usize] = true;
                ring.push(next);
                next = parents[next as usize];
            }
            if let Some(place) = ring.iter().position(|version| *version == next) {
                return ring[place..].iter().map(|version| self.versions[*version as usize].maker).collect();
            }
        }
        Vec::new()
    }

    /// Adds the operations' dependencies, and a witnessing read for each uncertain one.
    pub(super) fn with_support(&self, mut ops: Vec<u32>) -> Vec<u32> {
        let mut known: BTreeSet<u32> = ops.iter().copied().collect();
        let witnesses = Witnesses::new(self);
        let mut at = 0;
        while let Some(op) = ops.get(at).copied() {
            at += 1;
            let source = self.versions.get(self.seen[op as usize] as usize).map(|version| version.maker);
            let own = self.made[op as usize];
            let is_told = |version: &Version| version.made.end == OPEN || self.needs[op as usize] != NOBODY;
            let witness = self.versions.get(own as usize).filter(|version| is_told(version));
            let witness = witness.and_then(|_| witnesses.of(self, own));
            for other in source.into_iter().chain(witness) {
                if other != NOBODY && known.insert(other) {
                    ops.push(other);
                }
            }
        }
        ops
    }
}

/// One reader of each version and of each state, preferably one that does not also write.
struct Witnesses {
    of_version: Vec<u32>,
    of_state: Vec<u32>,
}

impl Witnesses {
    fn new(sources: &Sources) -> Self {
        let states = sources.states.iter().chain(sources.needs.iter().filter(|state| **state != NOBODY));
        let states = states.max().map_or(0, |last| *last as usize + 1);
        let mut this =
            Self { of_version: vec![NOBODY; sources.versions.len()], of_state: vec![NOBODY; states] };
        for (op, made) in sources.made.iter().enumerate() {
            let places = [
                this.of_version.get_mut(sources.seen[op] as usize),
                this.of_state.get_mut(sources.needs[op] as usize),
            ];
            for place in places.into_iter().flatten() {
                let is_better =
                    *made == NOBODY && *place != NOBODY && sources.made[*place as usize] != NOBODY;
                if *place == NOBODY || is_better {
                    *place = op as u32;
                }
            }
        }
        this
    }

    fn of(&self, sources: &Sources, version: u32) -> Option<u32> {
        let state = sources.states[version as usize];
        let found = [self.of_version[version as usize], self.of_state[state as usize]];
        found.into_iter().find(|op| *op != NOBODY)
    }
}

impl Version {
    fn new(maker: u32, made: Time) -> Self {
        Self { maker, parent: NOBODY, child: NOBODY, is_real: made.end != OPEN, made, zone: made }
    }
}

fn past(versions: &[Version]) -> Vec<(u64, u64)> {
    let surely = versions[1..].iter().filter(|version| version.made.end != OPEN);
    let mut past: Vec<(u64, u64)> = surely.map(|version| (version.made.end, version.made.begin)).collect();
    past.sort_unstable();
    let mut latest = 0;
    for (_, begin) in &mut past {
        latest = latest.max(*begin);
        *begin = latest;
    }
    past
}

/// The versions of each state, in the order in which they were begun.
struct Lists {
    starts: Vec<u32>,
    versions: Vec<u32>,
    /// For each of `versions` the last end up to there, within its list.
    latest: Vec<u64>,
}

impl Lists {
    fn new(versions: &[Version], states: &[u32], belongs: impl Fn(&Version) -> bool) -> Self {
        let count = states.iter().max().map_or(0, |last| *last as usize + 1);
        let mut starts = vec![0; count + 1];
        for (version, state) in versions.iter().zip(states) {
            starts[*state as usize + 1] += u32::from(belongs(version));
        }
        for state in 0..count {
            starts[state + 1] += starts[state];
        }
        let total = starts[count] as usize;
        let mut this = Self { starts, versions: vec![0; total], latest: vec![0; total] };
        let mut next = this.starts.clone();
        for (number, (version, state)) in versions.iter().zip(states).enumerate() {
            if belongs(version) {
                let place = next[*state as usize] as usize;
                next[*state as usize] += 1;
                this.versions[place] = number as u32;
                let is_first = place == this.starts[*state as usize] as usize;
                this.latest[place] = if is_first { 0 } else { this.latest[place - 1] }.max(version.made.end);
            }
        }
        this
    }

    fn has_rivals(&self) -> bool {
        self.starts.windows(2).any(|pair| pair[1] - pair[0] > 1)
    }

    /// Those of a state that were begun up to `end`, the latest first, as long as any may have been over after
    /// `overwritten`.
    fn before<'a>(
        &'a self,
        versions: &'a [Version],
        state: u32,
        end: u64,
        overwritten: u64,
    ) -> impl Iterator<Item = u32> + 'a {
        let range = match self.starts.get(state as usize..state as usize + 2) {
            Some(ends) => ends[0] as usize..ends[1] as usize,
            None => 0..0,
        };
        let own = &self.versions[range.clone()];
        let begun = own.partition_point(|version| versions[*version as usize].made.begin <= end);
        own[..begun]
            .iter()
            .zip(&self.latest[range])
            .rev()
            .take_while(move |(_, latest)| **latest >= overwritten)
            .map(|(version, _)| *version)
    }
}

pub(super) const NOBODY: u32 = u32::MAX;
pub(super) const OPEN: u64 = u64::MAX;
/// Versions that are weighed against one another.
const CANDIDATES_MAX: usize = 32;
