//! Counts keys without reading the value log, in bounded steps between which writes go on.
//!
//! A step first applies the changes since the previous step to the keys that are already counted, and then
//! counts further keys. So the result is that of one revision, the store's at the last step.

use bytes::Bytes;

use super::history::HistoryRow;
use super::rows::{self, HISTORY, key_row, numbered_row};
use super::state::State;
use super::view::View;
use crate::Keys;
use crate::types::error::Refusal;
use crate::types::message::Tally;

impl State {
    /// Takes the step after `earlier`, or the first.
    pub(super) fn count(&self, keys: &Keys, earlier: Option<Tally>) -> Result<Tally, Refusal> {
        let mut tally = earlier.unwrap_or_else(|| Tally {
            count: 0,
            uncounted: Some(Bytes::copy_from_slice(keys.start())),
            from: (self.usage.revision + 1, Bytes::new()),
        });
        let Some(uncounted) = tally.uncounted.clone() else { return Ok(tally) };
        if self.apply_changes(&Keys::range(keys.start(), &uncounted), &mut tally)? {
            self.count_further(&uncounted, keys, &mut tally)?;
        }
        Ok(tally)
    }

    /// Returns whether the tally has reached the current revision.
    fn apply_changes(&self, counted: &Keys, tally: &mut Tally) -> Result<bool, Refusal> {
        let current = self.usage.revision;
        let (from, key) = &tally.from;
        self.check_retained(*from)?;
        if *from > current + 1 {
            return Err(Refusal::FutureRevision { requested: from - 1, current });
        }
        let mut passed = 0;
        for row in self.tables.range(&numbered_row(HISTORY, *from, key), &[HISTORY + 1])? {
            let (row, value) = row?;
            let bytes = value.len();
            let change = HistoryRow::decode(&row, value)?;
            if passed >= STEP_ROWS {
                tally.from = (change.revision, change.key);
                return Ok(false);
            }
            passed += 1 + bytes / BYTES_PER_ROW;
            if counted.contains(&change.key) {
                let existed = change.record.previous.is_some_and(|previous| previous.exists());
                let exists = change.record.put_bytes.is_some();
                tally.count = tally.count.saturating_add(exists.into()).saturating_sub(existed.into());
            }
        }
        tally.from = (current + 1, Bytes::new());
        Ok(true)
    }

    fn count_further(&self, first: &[u8], keys: &Keys, tally: &mut Tally) -> Result<(), Refusal> {
        let (_, end) = rows::bounds(keys);
        let mut rows = self.tables.presences(&key_row(first), &end)?;
        let mut jumps = self.tombstones.jumps(self.usage.revision);
        let mut passed = 0;
        while let Some((row, presence)) = rows.next().transpose()? {
            if passed >= STEP_ROWS {
                tally.uncounted = Some(Bytes::copy_from_slice(&row[1..]));
                return Ok(());
            }
            passed += 1 + presence.read_bytes / BYTES_PER_ROW;
            tally.count = tally.count.saturating_add(presence.deleted.is_none().into());
            if let Some(target) = jumps.pass(&row, presence.deleted) {
                rows = self.tables.presences(&target, &end)?;
            }
        }
        tally.uncounted = None;
        Ok(())
    }
}

/// The most keys, and the most changes, of one step. The applies wait for it.
const STEP_ROWS: usize = 16 << 10;
/// Reading this many bytes counts as passing a row.
const BYTES_PER_ROW: usize = 256;

#[cfg(test)]
mod tests {
    use quorate_core::Rng;
    use quorate_raft::StateMachine;
    use quorate_sim::Seeds;

    use super::*;
    use crate::types::message::{Command, StoreCommand};
    use crate::{Op, Store, Txn};

    fn run(store: &mut Store, operations: impl IntoIterator<Item = Op>) {
        let txn = operations.into_iter().fold(Txn::new(), Txn::then);
        store.apply(vec![StoreCommand(Command::Txn(txn))]);
    }

    #[test]
    fn a_count_in_steps_is_that_of_its_last_revision() {
        for seed in Seeds::from_env(0..1, "").unwrap().range() {
            let mut store = Store::in_memory();
            let mut rng = Rng::from_seed(seed);
            for high in 0..140 {
                run(&mut store, (0..128).map(|low| Op::put([high, 2 * low], "")));
            }
            let mut tally = store.machine.state.count(&Keys::all(), None).unwrap();
            assert_eq!(tally.count, STEP_ROWS as u64);
            // These changes are on both sides of the step's end. The large ones take more than a step.
            for change in 0..300 {
                let key = [rng.index(140) as u8, rng.index(256) as u8];
                run(&mut store, [if change % 2 == 0 { Op::put(key, "") } else { Op::delete(key) }]);
                if change % 25 == 0 {
                    run(&mut store, [Op::put([0, 1], vec![0; 500_000])]);
                }
            }
            let mut steps = 1;
            while tally.uncounted.is_some() {
                run(&mut store, [Op::delete([0, 2 * steps])]);
                tally = store.machine.state.count(&Keys::all(), Some(tally)).unwrap();
                steps += 1;
            }
            let usage = store.usage();
            assert_eq!(
                (tally.count, tally.from.0 - 1, steps),
                (usage.keys, usage.revision, 3),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn a_count_jumps_over_deleted_keys() {
        let mut store = Store::in_memory();
        for high in 0..140 {
            run(&mut store, (0..128).map(|low| Op::put([high, low], "")));
        }
        run(&mut store, [Op::delete(Keys::range([0], [139]))]);
        let tally = store.machine.state.count(&Keys::all(), None).unwrap();
        assert_eq!((tally.count, tally.uncounted), (128, None));
    }
}
