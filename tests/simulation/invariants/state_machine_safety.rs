use crate::raft::{Answer, Host, Seen, seen};
use quorate_raft::storage::{EntryId, Index};
use quorate_sim::World;
use quorate_sim::world::Step;

/// State-machine safety: the machines of all nodes apply the same entries in the same order (Raft, figure 3).
///
/// A machine's history is a hash over all that it applied, so a single comparison stands for the whole
/// prefix. The answers are compared too, since they show whether the nodes agree on their sessions.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut applied: Vec<(EntryId, u64, Option<Answer>)> = Vec::new();
    move |world, step| {
        let Some(node) = step.node else { return Ok(()) };
        for seen in seen(world, step) {
            match seen {
                Seen::Applied { id, history, answer, .. } => {
                    match place(id.index).and_then(|place| applied.get(place)) {
                        Some(known) if *known == (*id, *history, *answer) => {}
                        Some(known) => {
                            return Err(format!(
                                "n{node} applies {:?} where {known:?} was applied",
                                (id, history, answer)
                            ));
                        }
                        None if id.index == applied.len() as u64 + 1 => {
                            applied.push((*id, *history, *answer))
                        }
                        None => {
                            return Err(format!(
                                "n{node} applies {id}, and nobody applied what is before it"
                            ));
                        }
                    }
                }
                Seen::Restored { last, history } => {
                    let known = place(last.index).and_then(|place| applied.get(place));
                    if known.is_none_or(|known| (known.0, known.1) != (*last, *history)) {
                        return Err(format!("n{node} restored a state as of {last} that no node had"));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn place(index: Index) -> Option<usize> {
    usize::try_from(index.checked_sub(1)?).ok()
}
