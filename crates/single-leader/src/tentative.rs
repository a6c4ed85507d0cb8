//! Keys with unacknowledged writes, which the leader does not return yet.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::entry::{Change, Mark};
use super::node::{Node, Role};

/// An entry counts once so many replicas have it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Need {
    pub(crate) replicas: usize,
    pub(crate) index: u64,
}

/// What a read shows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sight {
    /// The records are as of this entry.
    pub(crate) at: Mark,
    /// The last entry that could matter to these keys, or that enough replicas have: a reader who goes on from there
    /// waits for nothing that may be lost.
    pub(crate) sure: Mark,
    /// Without this, the read might show what is lost afterwards.
    pub(crate) need: Option<Need>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Tentative {
    /// The last entry that has changed each key.
    keys: BTreeMap<Bytes, Need>,
    /// The same in the order of the log.
    order: VecDeque<(u64, Bytes)>,
    bytes: usize,
    /// Where the log ended when this node began to lead, or was started. Who had what of it isn't known.
    inherited: u64,
    /// There were too many keys to remember those that were changed up to here.
    forgotten: u64,
}

impl Tentative {
    /// For a leader whose log ends here.
    pub(crate) fn inherit(last: Mark) -> Self {
        Self { inherited: last.index, ..Self::default() }
    }

    /// An entry is written that counts once so many replicas have it.
    pub(crate) fn changed(&mut self, changes: &[Change], replicas: usize, index: u64) {
        for Change { key, .. } in changes {
            // Its own memory: the key may be a slice of something larger.
            let key = Bytes::copy_from_slice(key);
            self.bytes += KEY_COST + key.len();
            self.order.push_back((index, key.clone()));
            self.keys.insert(key, Need { replicas, index });
        }
        while self.bytes > BYTES_MAX {
            self.forgotten = self.forget_first().unwrap_or(self.forgotten);
        }
    }

    /// Enough replicas have everything up to this entry.
    pub(crate) fn settled(&mut self, index: u64) {
        while self.order.front().is_some_and(|(first, _)| *first <= index) {
            self.forget_first();
        }
    }

    fn forget_first(&mut self) -> Option<u64> {
        let (index, key) = self.order.pop_front()?;
        self.bytes -= KEY_COST + key.len();
        if self.keys.get(&key).is_some_and(|need| need.index == index) {
            self.keys.remove(&key);
        }
        Some(index)
    }
}

impl Node {
    /// What a read of these keys shows that begins now. `is_strict` if it may show nothing that can be lost, whoever
    /// wrote it.
    pub(crate) fn sight(&self, keys: &[Bytes], after: Option<Mark>, is_strict: bool) -> Sight {
        let at = self.last();
        let replicas = self.config.acknowledge.replicas(self.config.others());
        if self.role != Role::Leader || replicas == 0 {
            return Sight { at, sure: at, need: None };
        }
        let Tentative { inherited, forgotten, .. } = self.tentative;
        let settled = self.acknowledged(replicas);
        // What was here before is shown as it is: nobody waits for its acknowledgement any more.
        let unknown = if is_strict { forgotten.max(inherited) } else { forgotten };
        let (mut sure, mut need) = (settled.max(inherited).max(after.map_or(0, |mark| mark.index)), None);
        let unknown = (unknown > settled).then_some(Need { replicas, index: unknown });
        for own in keys.iter().filter_map(|key| self.tentative.keys.get(key).copied().or(unknown)) {
            sure = sure.max(own.index);
            if own.index > self.acknowledged(own.replicas) {
                let known = need.unwrap_or(own);
                let (replicas, index) = (known.replicas.max(own.replicas), known.index.max(own.index));
                need = Some(Need { replicas, index });
            }
        }
        Sight { at, sure: self.log.mark_at(sure), need }
    }
}

/// How many bytes of keys are remembered. Beyond that, keys are held back that were not changed.
const BYTES_MAX: usize = 8 << 20;
/// What a key takes beside its bytes.
const KEY_COST: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_remembered_is_bounded_and_nothing_is_taken_for_settled() {
        let mut tentative = Tentative::default();
        let key = |index: u64| Bytes::from(format!("{index:0>4000}"));
        for index in 1..=3000 {
            tentative.changed(&[Change::delete(key(index))], 1, index);
        }
        assert!(tentative.bytes <= BYTES_MAX);
        assert_eq!(tentative.keys.len(), tentative.order.len());
        let remembered = tentative.keys.len() as u64;
        assert!((2000..2100).contains(&remembered));
        assert_eq!(tentative.forgotten, 3000 - remembered);
        // A key that was changed again stays until the later entry is settled.
        tentative.changed(&[Change::delete(key(2999))], 1, 3001);
        tentative.settled(3000);
        assert_eq!(tentative.keys.into_keys().collect::<Vec<_>>(), [key(2999)]);
    }
}
