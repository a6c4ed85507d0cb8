//! The fast path for merging vectors that have the same actors.

use super::compare::{LANES, join};
use super::entries::{Count, Entries, INLINE, Inline, RETIRED};

/// Raises the counts of `mine` to those of `theirs`. If the actors differ, it changes nothing and returns
/// false.
#[inline]
pub(super) fn merge_same(mine: &mut Entries, theirs: &Entries) -> bool {
    if let Some((actors, counts, theirs)) = mine.inline_mut(theirs) {
        return if theirs.len <= LANES {
            merge_inline::<LANES>(actors, counts, theirs)
        } else {
            merge_inline::<INLINE>(actors, counts, theirs)
        };
    }
    let same = mine.actors() == theirs.actors();
    if same {
        merge_counts(mine.counts_mut(), theirs.counts());
    }
    same
}

#[inline]
fn merge_inline<const N: usize>(
    actors: &[u128; INLINE],
    counts: &mut [Count; INLINE],
    theirs: Inline<'_>,
) -> bool {
    let same = (0..N).fold(0, |bits, index| bits | (actors[index] ^ theirs.actors[index])) == 0;
    if same {
        // Arrays of a fixed length let the compiler unroll the loops.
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
