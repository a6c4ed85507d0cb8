use std::collections::BTreeSet;

use quorate_core::Rng;

use super::super::roles::{Role, Roles};

/// An operation's invocation and response times. Time 0 is reserved for the initial state. An operation that
/// never returned ends at [`OPEN`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Time {
    pub(super) begin: u64,
    pub(super) end: u64,
}

/// One write of a state. Several versions can have the same state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Version {
    /// The writer, or [`NONE`] for the initial version.
    pub(super) writer: u32,
    /// The version that the writer read, if it requires one and that is known.
    pub(super) parent: u32,
    /// The version whose writer read this one.
    pub(super) child: u32,
    /// Whether the write is known or assumed to have taken effect.
    pub(super) took_effect: bool,
    made: Time,
    /// The latest invocation and the earliest response among the version's writer and readers.
    zone: Time,
}

/// The reads-from relation, as far as real-time order determines it.
pub(super) struct Sources {
    pub(super) versions: Vec<Version>,
    /// The version that each operation read or updated.
    pub(super) seen: Vec<u32>,
    /// The version that each operation wrote.
    pub(super) made: Vec<u32>,
    /// The operations that could have read several versions.
    pub(super) ambiguous: Vec<u32>,
    /// The state of each version.
    states: Vec<u32>,
    /// The state that each operation requires.
    needs: Vec<u32>,
    finished: Lists,
    unknown: Lists,
    /// The response times of completed writes in ascending order, each with the latest invocation among the
    /// writes up to it.
    completed: Vec<(u64, u64)>,
    /// The number of operations visited while revising guesses.
    pub(super) effort: usize,
}

impl Sources {
    /// Infers the reads-from relation. `Err` holds operations that show a read with no possible source.
    pub(super) fn new(times: &[Time], roles: &Roles) -> Result<Self, Vec<u32>> {
        let mut versions = vec![Version::new(NONE, Time { begin: 0, end: 0 })];
        let mut states = vec![0];
        let mut made = vec![NONE; times.len()];
        let mut needs = vec![NONE; times.len()];
        for (op, role) in roles.each.iter().enumerate() {
            match role {
                Role::Makes { state, from } => {
                    made[op] = versions.len() as u32;
                    needs[op] = from.unwrap_or(NONE);
                    versions.push(Version::new(op as u32, times[op]));
                    states.push(*state);
                }
                Role::Sees(state) => needs[op] = *state,
                Role::Avoids(_) | Role::Nothing => {}
            }
        }
        let finished = Lists::new(&versions, &states, |version| version.made.end != OPEN);
        let unknown = Lists::new(&versions, &states, |version| version.made.end == OPEN);
        let completed = if finished.has_repeated_states() || !unknown.versions.is_empty() {
            completed(&versions)
        } else {
            Vec::new()
        };
        let seen = vec![NONE; times.len()];
        let ambiguous = Vec::new();
        let mut this =
            Self { versions, seen, made, ambiguous, states, needs, finished, unknown, completed, effort: 0 };
        let mut unsourced = None;
        for op in 0..times.len() as u32 {
            // An unknown operation needs no source until its effect is observed.
            if times[op as usize].end != OPEN {
                unsourced = unsourced.or(this.infer_source(times, op).err());
            }
        }
        unsourced.map_or(Ok(()), |op| Err(this.without_source(times, op)))?;
        Ok(this)
    }

    /// Assigns an operation its source if only one version is possible. If that proves that an unknown write
    /// took effect, continues with that writer.
    fn infer_source(&mut self, times: &[Time], mut op: u32) -> Result<(), u32> {
        while self.needs[op as usize] != NONE {
            let (first, second) = {
                let mut found = self.candidates(times, op);
                (found.next(), found.next())
            };
            let Some(version) = first else { return Err(op) };
            if second.is_some() {
                self.ambiguous.push(op);
                return Ok(());
            }
            let Some(writer) = self.record_read(times, op, version) else { return Ok(()) };
            op = writer;
        }
        Ok(())
    }

    /// Records a read of a version. Returns the writer if this read is the only evidence that it took effect.
    fn record_read(&mut self, times: &[Time], op: u32, version: u32) -> Option<u32> {
        self.seen[op as usize] = version;
        let time = times[op as usize];
        let own = self.made[op as usize];
        let seen = &mut self.versions[version as usize];
        seen.zone = Time { begin: seen.zone.begin.max(time.begin), end: seen.zone.end.min(time.end) };
        let writer = (!seen.took_effect).then_some(seen.writer);
        seen.took_effect = true;
        if own != NONE {
            seen.child = own;
            self.versions[own as usize].parent = version;
        }
        writer
    }

    /// The versions that an operation could have read: completed writes, then unknown ones, each latest
    /// first.
    fn candidates(&self, times: &[Time], op: u32) -> impl Iterator<Item = u32> + '_ {
        let time = times[op as usize];
        let finished_count = self.completed.partition_point(|(end, _)| *end < time.begin);
        let overwritten = finished_count.checked_sub(1).map_or(0, |last| self.completed[last].1);
        let state = self.needs[op as usize];
        let own = self.made[op as usize];
        [&self.finished, &self.unknown]
            .into_iter()
            .flat_map(move |list| list.before(&self.versions, state, time.end, overwritten))
            .filter(move |version| {
                *version != own && self.versions[*version as usize].made.end >= overwritten
            })
    }

    /// Assigns each ambiguous operation the version that best fits the times of its known readers. Returns
    /// false if one has no candidate.
    pub(super) fn guess(&mut self, times: &[Time]) -> bool {
        let mut waiting = self.ambiguous.clone();
        waiting.sort_unstable_by_key(|op| std::cmp::Reverse((times[*op as usize].end, *op)));
        while let Some(op) = waiting.pop() {
            let Some(version) = self.best(times, op, |_| true) else { return false };
            self.assign_source(times, op, version, &mut waiting);
        }
        true
    }

    fn assign_source(&mut self, times: &[Time], op: u32, version: u32, waiting: &mut Vec<u32>) {
        if let Some(writer) = self.record_read(times, op, version) {
            if self.needs[writer as usize] != NONE && self.seen[writer as usize] == NONE {
                self.ambiguous.push(writer);
                waiting.push(writer);
            }
        }
    }

    fn best(&self, times: &[Time], op: u32, fits: impl Fn(u32) -> bool) -> Option<u32> {
        let time = times[op as usize];
        let own = self.made[op as usize];
        self.candidates(times, op)
            .take(CANDIDATES_MAX)
            .filter(|version| own == NONE || self.versions[*version as usize].child == NONE)
            .filter(|version| fits(*version))
            .min_by_key(|version| {
                let zone = self.versions[*version as usize].zone;
                zone.begin.max(time.begin).saturating_sub(zone.end.min(time.end))
            })
    }

    /// Assigns another version to one of the conflicting operations. Returns false if none has an
    /// alternative.
    pub(super) fn guess_again(&mut self, times: &[Time], conflict: Vec<u32>, rng: &mut Rng) -> bool {
        let involved = self.with_support(conflict);
        let mut is_ambiguous = vec![false; self.seen.len()];
        self.ambiguous.iter().for_each(|op| is_ambiguous[*op as usize] = true);
        let free: Vec<u32> = involved.into_iter().filter(|op| is_ambiguous[*op as usize]).collect();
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
            let is_open = self.made[op as usize] == NONE || self.versions[any as usize].child == NONE;
            let Some(version) = (if rng.index(4) == 0 && is_open { Some(any) } else { best }) else {
                continue;
            };
            self.undo_read(times, op, old);
            let mut waiting = Vec::new();
            self.assign_source(times, op, version, &mut waiting);
            while let Some(op) = waiting.pop() {
                let Some(version) = self.best(times, op, |_| true) else { return false };
                self.assign_source(times, op, version, &mut waiting);
            }
            return true;
        }
        false
    }

    /// Undoes a read and, transitively, the reads of writers for which it was the only evidence.
    fn undo_read(&mut self, times: &[Time], mut op: u32, mut version: u32) {
        loop {
            self.seen[op as usize] = NONE;
            let own = self.made[op as usize];
            if own != NONE {
                self.versions[own as usize].parent = NONE;
                if self.versions[version as usize].child == own {
                    self.versions[version as usize].child = NONE;
                }
            }
            let made = self.versions[version as usize].made;
            self.effort += times.len();
            let left = self.seen.iter().zip(times).filter(|(seen, _)| **seen == version);
            let mut zone = made;
            let mut is_seen = false;
            for (_, time) in left {
                zone = Time { begin: zone.begin.max(time.begin), end: zone.end.min(time.end) };
                is_seen = true;
            }
            let version_now = &mut self.versions[version as usize];
            version_now.zone = zone;
            if made.end != OPEN || is_seen {
                return;
            }
            version_now.took_effect = false;
            let writer = version_now.writer;
            let source = self.seen[writer as usize];
            if source == NONE {
                return;
            }
            self.ambiguous.retain(|other| *other != writer);
            op = writer;
            version = source;
        }
    }
}

impl Sources {
    /// A read with no possible source, the too-early writes of its value, and their successors.
    fn without_source(&self, times: &[Time], op: u32) -> Vec<u32> {
        let state = self.needs[op as usize];
        let writers = self
            .finished
            .before(&self.versions, state, OPEN, 0)
            .map(|version| self.versions[version as usize].writer);
        let begin = times[op as usize].begin;
        let finished_count = self.versions[1..].iter().filter(|version| version.made.end < begin);
        let last = finished_count.max_by_key(|version| version.made.begin).map(|version| version.writer);
        let core = [op].into_iter().chain(last).chain(writers.filter(|writer| *writer != NONE)).collect();
        self.with_support(core)
    }

    /// Finds updates that cannot form a chain: two updates of the same version, or a cycle of updates.
    pub(super) fn chain_conflict(&self) -> Vec<u32> {
        let mut parents: Vec<u32> = Vec::new();
        for (number, version) in self.versions.iter().enumerate() {
            let is_fork =
                version.parent != NONE && self.versions[version.parent as usize].child != number as u32;
            if is_fork {
                let child = self.versions[version.parent as usize].child;
                return vec![version.writer, self.versions[child as usize].writer];
            }
            parents.push(version.parent);
        }
        // No version has two updates, so the conflict is a cycle.
        let mut visited = vec![false; parents.len()];
        let mut cycle = Vec::new();
        for start in 0..parents.len() {
            let mut next = start as u32;
            cycle.clear();
            while next != NONE && !visited[next as usize] {
                visited[next as usize] = true;
                cycle.push(next);
                next = parents[next as usize];
            }
            if let Some(place) = cycle.iter().position(|version| *version == next) {
                return cycle[place..]
                    .iter()
                    .map(|version| self.versions[*version as usize].writer)
                    .collect();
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
            let source = self.versions.get(self.seen[op as usize] as usize).map(|version| version.writer);
            let own = self.made[op as usize];
            let is_uncertain =
                |version: &Version| version.made.end == OPEN || self.needs[op as usize] != NONE;
            let witness = self.versions.get(own as usize).filter(|version| is_uncertain(version));
            let witness = witness.and_then(|_| witnesses.of(self, own));
            for other in source.into_iter().chain(witness) {
                if other != NONE && known.insert(other) {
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
        let states = sources.states.iter().chain(sources.needs.iter().filter(|state| **state != NONE));
        let states = states.max().map_or(0, |last| *last as usize + 1);
        let mut this = Self { of_version: vec![NONE; sources.versions.len()], of_state: vec![NONE; states] };
        for (op, made) in sources.made.iter().enumerate() {
            let places = [
                this.of_version.get_mut(sources.seen[op] as usize),
                this.of_state.get_mut(sources.needs[op] as usize),
            ];
            for place in places.into_iter().flatten() {
                let is_better = *made == NONE && *place != NONE && sources.made[*place as usize] != NONE;
                if *place == NONE || is_better {
                    *place = op as u32;
                }
            }
        }
        this
    }

    fn of(&self, sources: &Sources, version: u32) -> Option<u32> {
        let state = sources.states[version as usize];
        let found = [self.of_version[version as usize], self.of_state[state as usize]];
        found.into_iter().find(|op| *op != NONE)
    }
}

impl Version {
    fn new(writer: u32, made: Time) -> Self {
        Self { writer, parent: NONE, child: NONE, took_effect: made.end != OPEN, made, zone: made }
    }
}

fn completed(versions: &[Version]) -> Vec<(u64, u64)> {
    let definite = versions[1..].iter().filter(|version| version.made.end != OPEN);
    let mut completed: Vec<(u64, u64)> =
        definite.map(|version| (version.made.end, version.made.begin)).collect();
    completed.sort_unstable();
    let mut latest = 0;
    for (_, begin) in &mut completed {
        latest = latest.max(*begin);
        *begin = latest;
    }
    completed
}

/// The versions of each state, in invocation order.
struct Lists {
    starts: Vec<u32>,
    versions: Vec<u32>,
    /// For each entry of `versions`, the latest response among the entries of its state up to it.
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

    fn has_repeated_states(&self) -> bool {
        self.starts.windows(2).any(|pair| pair[1] - pair[0] > 1)
    }

    /// The versions of `state` whose writes were invoked by `end`, latest first. Stops once all remaining
    /// writes returned before `overwritten`.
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

pub(super) const NONE: u32 = u32::MAX;
pub(super) const OPEN: u64 = u64::MAX;
/// The maximum number of versions to compare for one guess.
const CANDIDATES_MAX: usize = 32;
