//! The fields that travel as reserved entries of a message's version vector.
//!
//! An entry's actor is a 56-bit tag, a field number and a 64-bit argument. Its count is the field's value
//! plus one. Unknown fields are skipped, so later versions can add more.

use quorate_clocks::VersionVector;
use quorate_core::StoreId;

use super::{Header, VALUE_MAX};

/// The contents of the reserved entries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Reserved {
    pub(super) header: Header,
    pub(super) wants_ages: bool,
    /// In a batch: more changes follow, so the vector holds nothing but these entries. In a page:
    /// [`Page::is_partial`](super::Page::is_partial).
    pub(super) is_partial: bool,
    pub(super) ages: Vec<u64>,
    pub(super) evicted: VersionVector,
    /// Only in a pull.
    pub(super) is_skipping: Option<bool>,
}

impl Reserved {
    pub(super) fn of(header: &Header) -> Self {
        Self { header: header.clone(), ..Self::default() }
    }

    /// Adds the entries to a vector. `evicted` is limited to the vector's actors.
    pub(super) fn attach(&self, mut known: VersionVector) -> VersionVector {
        let evicted = known.iter().map(|(actor, _)| self.evicted.get(actor));
        let evicted: Vec<_> = (0..).zip(evicted).filter(|(_, count)| *count > 0).collect();
        let mut put = |field: u8, argument: u64, value: u64| {
            let actor = StoreId::new(TAG << 72 | u128::from(field) << 64 | u128::from(argument));
            // Only a vector with 65,535 actors has no room.
            let _ = known.raise(actor, value.min(VALUE_MAX) + 1);
        };
        let Header { boot, wall, witness, digest, ref roster } = self.header;
        put(SENDER, boot, wall << 2 | u64::from(self.wants_ages) << 1 | u64::from(self.is_partial));
        put(DIGEST, witness, digest);
        roster.iter().for_each(|(store, node)| put(MEMBER, *store, *node));
        (0..).zip(&self.ages).for_each(|(hops, age)| put(AGE, hops, *age));
        evicted.into_iter().for_each(|(index, count)| put(EVICTED, index, count));
        self.is_skipping.into_iter().for_each(|is_skipping| put(SKIPPING, 0, is_skipping.into()));
        known
    }

    /// Removes the entries from a vector. Returns `None` if it has none.
    pub(super) fn detach(known: &mut VersionVector) -> Option<Self> {
        let is_reserved = |actor: StoreId| actor.get() >> 72 == TAG;
        if !known.iter().any(|(actor, _)| is_reserved(actor)) {
            return None;
        }
        let actors = known.iter().filter(|(actor, _)| !is_reserved(*actor));
        let plain = VersionVector::from_counts(actors).unwrap_or_default();
        let mut reserved = Self::default();
        let mut evicted = Vec::new();
        let Self { header, ages, wants_ages, is_partial, is_skipping, .. } = &mut reserved;
        for (actor, count) in known.iter().filter(|(actor, _)| is_reserved(*actor)) {
            let argument = actor.get() as u64;
            let value = count.saturating_sub(1);
            match (actor.get() >> 64) as u8 {
                SENDER => {
                    header.boot = argument;
                    header.wall = value >> 2;
                    *wants_ages = value & 2 != 0;
                    *is_partial = value & 1 != 0;
                }
                DIGEST => (header.witness, header.digest) = (argument, value),
                MEMBER => header.roster.push((argument, value)),
                AGE if argument == ages.len() as u64 => ages.push(value),
                EVICTED => evicted.push((argument, value)),
                SKIPPING => *is_skipping = Some(value & 1 != 0),
                _ => {}
            }
        }
        if !evicted.is_empty() {
            let actors: Vec<StoreId> = plain.iter().map(|(actor, _)| actor).collect();
            let count = |(index, count)| Some((*actors.get(usize::try_from(index).ok()?)?, count));
            reserved.evicted =
                VersionVector::from_counts(evicted.into_iter().filter_map(count)).unwrap_or_default();
        }
        *known = plain;
        Some(reserved)
    }
}

const TAG: u128 = 0x00ff_7175_6f72_6174;
const SENDER: u8 = 0;
const DIGEST: u8 = 1;
const MEMBER: u8 = 2;
const AGE: u8 = 3;
const EVICTED: u8 = 4;
const SKIPPING: u8 = 5;

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn vector(counts: impl IntoIterator<Item = (u128, u64)>) -> VersionVector {
        VersionVector::from_counts(counts.into_iter().map(|(actor, count)| (StoreId::new(actor), count)))
            .unwrap()
    }

    #[test]
    fn the_layout_is_frozen() {
        let reserved = Reserved {
            header: Header { boot: 1, wall: 2, witness: 3, digest: 4, roster: vec![(5, 6)] },
            wants_ages: true,
            is_partial: false,
            ages: vec![7],
            evicted: vector([(20, 8)]),
            is_skipping: Some(true),
        };
        let field = |field: u128, argument: u128| 0xff71_756f_7261_7400 << 64 | field << 64 | argument;
        let fields = [
            (field(0, 1), 11),
            (field(1, 3), 5),
            (field(2, 5), 7),
            (field(3, 0), 8),
            (field(4, 1), 9),
            (field(5, 0), 2),
        ];
        let known = [(10, 1), (20, 9)];
        assert_eq!(reserved.attach(vector(known)), vector(known.into_iter().chain(fields)));
    }

    proptest! {
        #[test]
        fn any_reserved_entries_are_removed(fields in vec((0..8u128, 0..4u128, 1..=VersionVector::COUNT_MAX), 1..9)) {
            let fields = fields.into_iter().map(|(field, argument, count)| (TAG << 72 | field << 64 | argument, count));
            let mut sent = vector(fields.chain([(1, 1)]));
            prop_assert!(Reserved::detach(&mut sent).is_some());
            prop_assert_eq!(sent, vector([(1, 1)]));
        }
    }
}
