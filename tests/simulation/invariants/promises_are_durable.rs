use std::collections::BTreeMap;

use crate::raft::{Host, Seen, seen};
use quorate_core::{NodeId, StoreId};
use quorate_raft::storage::Term;
use quorate_sim::World;
use quorate_sim::world::Step;

/// Votes and acknowledgements are sent only once they are durable, and a node votes at most once per term,
/// even across crashes.
///
/// A message that waited while a newer term became durable is harmless. It was true when the node adopted
/// that term, so it is equivalent to a delayed message.
///
/// The host itself checks at each recovery that durable state survives crashes.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut votes: BTreeMap<(Term, StoreId), NodeId> = BTreeMap::new();
    move |world, step| {
        let Some((node, host)) = step.node.and_then(|node| Some((node, world.node(node)?))) else {
            return Ok(());
        };
        let durable = host.durable();
        for seen in seen(world, step) {
            match seen {
                Seen::Voted { term, candidate } => {
                    let vote = (durable.hard.term, durable.hard.vote);
                    if vote.0 <= *term && vote != (*term, Some(*candidate)) {
                        return Err(format!(
                            "n{node} votes for n{candidate} in term {term}; durable is {vote:?}"
                        ));
                    }
                    let first = *votes.entry((*term, host.voter_identity())).or_insert(*candidate);
                    if first != *candidate {
                        return Err(format!("n{node} votes for n{first} and n{candidate} in term {term}"));
                    }
                }
                Seen::Accepted { term, matched } => {
                    // In memory the log may already be that of a newer term.
                    let moved_on = host.memory().hard.term > *term && durable.last() >= *matched;
                    let same = moved_on || durable.holds_same(host.memory(), *matched);
                    if durable.hard.term <= *term && !(same && durable.hard.term == *term) {
                        return Err(format!(
                            "n{node} acknowledges {matched} in term {term}; durable is the log up to {} in term {}",
                            durable.last(),
                            durable.hard.term
                        ));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
