use std::collections::BTreeMap;

use crate::raft::{Digest, Host, Seen, seen};
use quorate_raft::storage::{EntryId, Term};
use quorate_sim::World;
use quorate_sim::world::Step;

/// Log matching: if two logs hold an entry with the same index and term, they are the same up to there (Raft,
/// figure 3).
///
/// Checking each entry as it is written is enough: all entries with one index and term must have the same
/// payload and the same preceding term. By induction, the earlier entries match too.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut entries: BTreeMap<EntryId, (Digest, Term)> = BTreeMap::new();
    move |world, step| {
        let Some(log) = step.node.and_then(|node| world.node(node)).map(Host::memory) else { return Ok(()) };
        let wrote = seen(world, step).iter().filter_map(|seen| match seen {
            Seen::Wrote { from } => Some(*from),
            _ => None,
        });
        let Some(from) = wrote.min() else { return Ok(()) };
        for index in from.max(log.before.index + 1)..=log.last() {
            let (Some((term, digest)), Some(previous)) = (log.entry(index), log.term(index - 1)) else {
                continue;
            };
            let known = *entries.entry(EntryId::new(term, index)).or_insert((digest, previous));
            if known != (digest, previous) {
                let node = step.node.unwrap_or_default();
                return Err(format!("n{node} has another entry {term}/{index} than a node before it"));
            }
        }
        Ok(())
    }
}
