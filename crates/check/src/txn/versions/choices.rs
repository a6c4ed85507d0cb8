//! The write orders that a search has fixed, and which choices each depends on.

use std::collections::BTreeSet;

use super::super::super::linear::intern::{FastMap, map_bytes};

/// Two transactions that write one key, the earlier one first.
pub(super) type Pair = (usize, usize);

#[derive(Default)]
pub(super) struct Choices {
    fixed: FastMap<Pair, Fixed>,
    /// For each transaction, those that are fixed to come before it.
    before: FastMap<usize, Vec<usize>>,
    /// For each free choice, by age, the pairs that were fixed because of it. The first is the choice itself.
    made: Vec<Vec<Pair>>,
    /// The number of entries in the lists of `made` and `fixed`.
    entries: usize,
}

struct Fixed {
    /// The free choices that imply it.
    causes: Vec<usize>,
    /// Transactions on the cycles that its reverse would close.
    involved: Vec<usize>,
}

impl Choices {
    pub(super) fn before(&self, id: usize) -> &[usize] {
        self.before.get(&id).map_or(&[], Vec::as_slice)
    }

    pub(super) fn bytes(&self) -> usize {
        let lists = self.made.capacity() + self.before.len() + 2 * self.fixed.len();
        map_bytes(&self.fixed)
            + map_bytes(&self.before)
            + lists * LIST_BYTES
            + self.entries * 2 * size_of::<Pair>()
    }

    /// Given write orders that cannot all hold, reverses the latest free choice behind them and returns the
    /// new order. If there is no such choice, returns the transactions that are involved.
    pub(super) fn reverse_one(
        &mut self,
        reasons: &[Pair],
        mut involved: Vec<usize>,
        steps: &mut u64,
    ) -> Result<Pair, Vec<usize>> {
        let mut causes = BTreeSet::new();
        for pair in reasons {
            if !self.fixed.contains_key(pair) {
                self.made.push(Vec::new());
                self.fix(*pair, Fixed { causes: vec![self.made.len() - 1], involved: vec![pair.0, pair.1] });
            }
            let fixed = &self.fixed[pair];
            causes.extend(&fixed.causes);
            involved.extend(&fixed.involved);
            *steps += CAUSE_STEPS * (fixed.causes.len() + fixed.involved.len()) as u64;
        }
        involved.sort_unstable();
        involved.dedup();
        involved.drain(..involved.len().saturating_sub(INVOLVED_MAX));
        let Some(latest) = causes.pop_last() else { return Err(involved) };
        let consequences: Vec<Pair> = std::mem::take(&mut self.made[latest]);
        self.entries -= consequences.len();
        for pair in &consequences {
            self.release(*pair, latest);
        }
        let reversed = (consequences[0].1, consequences[0].0);
        self.fix(reversed, Fixed { causes: causes.into_iter().collect(), involved });
        Ok(reversed)
    }

    fn fix(&mut self, pair: Pair, fixed: Fixed) {
        for cause in &fixed.causes {
            self.made[*cause].push(pair);
        }
        self.entries += 2 * fixed.causes.len() + fixed.involved.len();
        self.before.entry(pair.1).or_default().push(pair.0);
        self.fixed.insert(pair, fixed);
    }

    /// Frees the order of `pair`, if it still depends on `cause`.
    fn release(&mut self, pair: Pair, cause: usize) {
        let Some(fixed) = self.fixed.get(&pair).filter(|fixed| fixed.causes.binary_search(&cause).is_ok())
        else {
            return;
        };
        self.entries -= fixed.causes.len() + fixed.involved.len();
        self.fixed.remove(&pair);
        self.before.entry(pair.1).or_default().retain(|earlier| *earlier != pair.0);
    }
}

/// The most transactions that are kept to explain a contradiction.
const INVOLVED_MAX: usize = 40;
/// The cost of merging one cause, in steps of the replay.
const CAUSE_STEPS: u64 = 4;
/// A short vector and its allocation.
const LIST_BYTES: usize = 64;
