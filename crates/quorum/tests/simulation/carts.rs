//! The invariants of causal keys: no acknowledged write is lost, no replaced one returns, and sessions see
//! causes before effects.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::Time;
use quorate_quorum::Level;
use quorate_sim::Violation;

/// The values that a write replaces: all that its context had seen.
pub(crate) type Cover = BTreeSet<i64>;

/// The causal past of a session: the writes, of all keys, that it has made or read, and all that was in their
/// past.
pub(crate) type Past = BTreeSet<usize>;

/// All writes and reads of causal keys, each with the moments at which it began and ended.
#[derive(Debug, Default)]
pub(crate) struct Carts {
    writes: Vec<Write>,
    reads: Vec<Read>,
    by_value: BTreeMap<i64, usize>,
    /// The time of each moment.
    times: Vec<Time>,
    /// Whether the keys are last-writer-wins, so that a write may also lose to one that it has not seen.
    pub(crate) is_last_writer: bool,
    /// Whether no disk is lost, so that quorum writes of such keys keep their order in real time.
    pub(crate) keeps_order: bool,
    /// The moment from which every acknowledged write must show, whatever its level.
    pub(crate) converged: Option<usize>,
}

#[derive(Debug)]
struct Write {
    key: u64,
    /// `None` for a deletion.
    value: Option<i64>,
    replaces: Cover,
    level: Level,
    past: Past,
    begun: usize,
    /// When it was acknowledged.
    acked: Option<usize>,
    /// When its client got an answer, even one with an unknown outcome. The write had its timestamp by then.
    ended: Option<usize>,
    has_failed: bool,
    ttl: Option<Duration>,
}

#[derive(Debug)]
struct Read {
    key: u64,
    level: Level,
    /// The session's causal past, including its reads. Empty outside a session.
    past: Past,
    begun: usize,
    ended: usize,
    values: Vec<i64>,
}

impl Carts {
    pub(crate) fn moment(&mut self, now: Time) -> usize {
        self.times.push(now);
        self.times.len() - 1
    }

    pub(crate) fn write(
        &mut self,
        now: Time,
        key: u64,
        value: Option<i64>,
        replaces: Cover,
        level: Level,
        past: Past,
    ) -> usize {
        let (place, begun) = (self.writes.len(), self.moment(now));
        self.by_value.extend(value.map(|value| (value, place)));
        self.writes.push(Write {
            key,
            value,
            replaces,
            level,
            past,
            begun,
            acked: None,
            ended: None,
            has_failed: false,
            ttl: None,
        });
        place
    }

    pub(crate) fn written(&mut self, now: Time, write: usize, acked: bool) {
        let now = self.moment(now);
        let write = &mut self.writes[write];
        (write.acked, write.has_failed) = (acked.then_some(now), !acked);
        write.ended = Some(now);
    }

    pub(crate) fn left_unknown(&mut self, now: Time, write: usize) {
        self.writes[write].ended = Some(self.moment(now));
    }

    pub(crate) fn set_ttl(&mut self, write: usize, ttl: Option<Duration>) {
        self.writes[write].ttl = ttl;
    }

    /// Adds the values that a session has read to its causal past.
    pub(crate) fn learn(&self, past: &mut Past, values: &[i64]) {
        for place in values.iter().filter_map(|value| self.by_value.get(value)) {
            past.insert(*place);
            past.extend(&self.writes[*place].past);
        }
    }

    /// Records a read, and returns the values that its context covers.
    pub(crate) fn read(
        &mut self,
        key: u64,
        (begun, ended): (usize, usize),
        values: Vec<i64>,
        level: Level,
        past: Past,
    ) -> Cover {
        let mut cover = Cover::new();
        let mut new = values.clone();
        while let Some(value) = new.pop() {
            if cover.insert(value) {
                let write = self.by_value.get(&value).map(|place| &self.writes[*place]);
                new.extend(write.into_iter().flat_map(|write| write.replaces.iter().copied()));
            }
        }
        self.reads.push(Read { key, level, past, begun, ended, values });
        cover
    }

    /// Checks the whole history.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        for read in &self.reads {
            for value in &read.values {
                let Some(written) = self.by_value.get(value).map(|place| &self.writes[*place]) else {
                    return Err(Violation::new("nothing is made up", format!("{value} was never written")));
                };
                if written.key != read.key || written.has_failed {
                    let detail = format!("{value} of key {} was read of key {}", written.key, read.key);
                    return Err(Violation::new("what failed is not seen", detail));
                }
                let expiry = written.ended.zip(written.ttl).map(|(ended, ttl)| self.times[ended] + ttl);
                if expiry.is_some_and(|expiry| expiry + EXPIRY_SKEW < self.times[read.begun]) {
                    return Err(Violation::new(
                        "an expired value is not read",
                        format!("{written:?}\n{read:?}"),
                    ));
                }
            }
            for (place, write) in self.writes.iter().enumerate().filter(|(_, write)| write.key == read.key) {
                let is_converged = self.converged.is_some_and(|converged| converged < read.begun);
                let is_settled = (write.level == Level::QUORUM || is_converged)
                    && write.acked.is_some_and(|acked| acked < read.begun);
                if is_settled && read.level == Level::QUORUM {
                    self.check_shown(
                        write,
                        read,
                        "no acknowledged write is lost",
                        "what was replaced does not come back",
                    )?;
                }
                if read.past.contains(&place) {
                    self.check_shown(
                        write,
                        read,
                        "a session sees its causal past",
                        "a session sees nothing that its past replaced",
                    )?;
                }
            }
        }
        Ok(())
    }

    /// The read must show the write, unless it was replaced, and nothing that the write replaced. `lost` and
    /// `back` name the two invariants.
    fn check_shown(
        &self,
        write: &Write,
        read: &Read,
        lost: &'static str,
        back: &'static str,
    ) -> Result<(), Violation> {
        let is_back = |value: &&i64| write.replaces.contains(value) && !self.may_appear_twice(**value);
        if let Some(value) = read.values.iter().find(is_back) {
            return Err(Violation::new(
                back,
                format!("{value} is in {read:?}\nand was replaced by {write:?}"),
            ));
        }
        let is_lost = if self.is_last_writer {
            !self.writes.iter().any(|shown| {
                let may_have_expired = shown
                    .ttl
                    .is_some_and(|ttl| self.times[shown.begun] + ttl <= self.times[read.ended] + EXPIRY_SKEW);
                let matches = shown.value == read.values.first().copied()
                    || (read.values.is_empty() && may_have_expired);
                let is_shown = shown.key == read.key && matches;
                let is_earlier = |ended: usize| self.times[ended] + SKEW < self.times[write.begun];
                let is_overwritten = self.keeps_order
                    && (shown.level, write.level) == (Level::QUORUM, Level::QUORUM)
                    && shown.acked.is_some_and(|acked| acked < write.begun)
                    && write.acked.is_some();
                is_shown
                    && !is_overwritten
                    && !shown.has_failed
                    && shown.begun < read.ended
                    && !shown.ended.is_some_and(is_earlier)
            })
        } else {
            write.value.is_some_and(|value| !self.is_visible(value, read, &mut BTreeSet::new()))
        };
        if is_lost {
            return Err(Violation::new(lost, format!("{write:?}\nis not in {read:?}")));
        }
        Ok(())
    }

    /// Whether a last-writer-wins value from outside a session was read while its write was in flight. That write's
    /// second round may then follow a write that has replaced the value.
    fn may_appear_twice(&self, value: i64) -> bool {
        let write = &self.writes[self.by_value[&value]];
        let is_in_flight = |read: &Read| write.ended.is_none_or(|ended| read.begun < ended);
        self.is_last_writer
            && write.past.is_empty()
            && self.reads.iter().any(|read| read.values.contains(&value) && is_in_flight(read))
    }

    /// Whether a value was read, or one that replaced it, or a deletion may have.
    fn is_visible(&self, value: i64, read: &Read, tried: &mut BTreeSet<i64>) -> bool {
        read.values.contains(&value)
            || (tried.insert(value)
                && self.writes.iter().any(|write| {
                    write.key == read.key
                        && !write.has_failed
                        && write.begun < read.ended
                        && write.replaces.contains(&value)
                        && write.value.is_none_or(|value| self.is_visible(value, read, tried))
                }))
    }
}

/// How far timestamps can be from true time, in both directions together.
const SKEW: Duration = Duration::from_millis(1000);
/// The same for an expiry. A node may go by its peers' clocks, which it extrapolates with a drifting timer.
const EXPIRY_SKEW: Duration = Duration::from_secs(2);
