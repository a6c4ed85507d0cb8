//! The fast path for merging vectors that have the same actors.

use super::compare::{FEW, join};
use super::entries::{Count, Entries, INLINE, Inline, RETIRED};

/// Raises the counts of `mine` to those of `theirs`; false, and nothing done, if the actors differ.
#[inline]
pub(super) fn merge_same(mine: &mut Entries, theirs: &Entries) -> bool {
    if let Some((actors, counts, theirs)) = mine.inline_mut(theirs) {
        return if theirs.len <= FEW {
            merge_few::<FEW>(actors, counts, theirs)
        } else {
            merge_few::<INLINE>(actors, counts, theirs)
        };
    }
    let same = mine.actors() == theirs.actors();
    if same {
        merge_counts(mine.counts_mut(), theirs.counts());
    }
    same
}

#[inline]
fn merge_few<const N: usize>(
    actors: &[u128; INLINE],
    counts: &mut [Count; INLINE],
    theirs: Inline<'_>,
) -> bool {
    let same = (0..N).fold(0, |bits, place| bits | (actors[place] ^ theirs.actors[place])) == 0;
    if same {
        // A slice of fixed length, so that the loops have no end to look for.
        let mut mine = [0; N];
        let mut others = [0; N];
        mine.copy_from_slice(&counts[..N]);
        others.copy_from_slice(&theirs.counts[..N]);
        merge_counts(&mut mine, &others);
        counts[..N].copy_from_slice(&mine);
    }
    same
}

#[inline]
fn merge_counts(mine: &mut [Count], theirs: &[Count]) {
    let retired = mine.iter().zip(theirs).fold(0, |bits, (mine, theirs)| bits | mine | theirs) & RETIRED != 0;
    let pairs = mine.iter_mut().zip(theirs);
    if retired {
        pairs.for_each(|(mine, theirs)| *mine = join(*mine, *theirs));
    } else {
        pairs.for_each(|(mine, theirs)| *mine = (*mine).max(*theirs));
    }
}
