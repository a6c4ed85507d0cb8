//! Link metadata that wire format 1 has no field for.
//!
//! It travels as reserved entries in a message's version vector. Version 0.1.0 only compares the vector of a pull, so
//! it ignores them. It would store the vector of a reply, so a reply has a header only if its pull had one.
//!
//! An entry's actor is a 56-bit tag, a field number and a 64-bit argument. Its count is the field's value plus one.

use quorate_clocks::VersionVector;
use quorate_core::StoreId;

/// What a site says about itself in a pull or a reply.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Header {
    /// The sender's process incarnation.
    pub(crate) boot: u64,
    /// The sender's wall clock in milliseconds; zero if unknown.
    pub(crate) wall: u64,
    /// One store of the sender's roster.
    pub(crate) witness: u64,
    /// A hash of the sender's roster.
    pub(crate) digest: u64,
    /// The roster's stores and nodes; empty if the recipient is known to have the same.
    pub(crate) roster: Vec<(u64, u64)>,
    /// In a pull: the reply should carry `ages`.
    pub(crate) wants_ages: bool,
    /// In a batch of changes: more follow, so the vector holds only this header.
    pub(crate) is_partial: bool,
    /// In a complete batch of changes: see [`Horizon`](super::horizon::Horizon).
    pub(crate) ages: Vec<u64>,
    /// In the first page of a resynchronization: the deletes whose tombstones the sender no longer has.
    pub(crate) evicted: VersionVector,
}

impl Header {
    /// Adds the header to a vector. `evicted` is limited to the vector's actors.
    pub(crate) fn attach(&self, mut known: VersionVector) -> VersionVector {
        let evicted = known.iter().map(|(actor, _)| self.evicted.get(actor));
        let evicted: Vec<_> = (0..).zip(evicted).filter(|(_, count)| *count > 0).collect();
        let mut put = |field: u8, argument: u64, value: u64| {
            let actor = StoreId::new(TAG << 72 | u128::from(field) << 64 | u128::from(argument));
            // Only a vector with 65,535 actors has no room.
            let _ = known.raise(actor, value.min(VALUE_MAX) + 1);
        };
        put(SENDER, self.boot, self.wall << 2 | u64::from(self.wants_ages) << 1 | u64::from(self.is_partial));
        put(DIGEST, self.witness, self.digest);
        self.roster.iter().for_each(|(store, node)| put(MEMBER, *store, *node));
        (0..).zip(&self.ages).for_each(|(hops, age)| put(AGE, hops, *age));
        evicted.into_iter().for_each(|(index, count)| put(EVICTED, index, count));
        known
    }

    /// Removes the header from a vector. Returns `None` for a message from version 0.1.0. Skips unknown fields.
    pub(crate) fn detach(known: &mut VersionVector) -> Option<Self> {
        let is_reserved = |actor: StoreId| actor.get() >> 72 == TAG;
        if !known.iter().any(|(actor, _)| is_reserved(actor)) {
            return None;
        }
        let actors = known.iter().filter(|(actor, _)| !is_reserved(*actor));
        let plain = VersionVector::from_counts(actors).unwrap_or_default();
        let (mut header, mut evicted) = (Self::default(), Vec::new());
        for (actor, count) in known.iter().filter(|(actor, _)| is_reserved(*actor)) {
            let (argument, value) = (actor.get() as u64, count.saturating_sub(1));
            match (actor.get() >> 64) as u8 {
                SENDER => {
                    (header.boot, header.wall) = (argument, value >> 2);
                    (header.wants_ages, header.is_partial) = (value & 2 != 0, value & 1 != 0);
                }
                DIGEST => (header.witness, header.digest) = (argument, value),
                MEMBER => header.roster.push((argument, value)),
                AGE if argument == header.ages.len() as u64 => header.ages.push(value),
                EVICTED => evicted.push((argument, value)),
                _ => {}
            }
        }
        if !evicted.is_empty() {
            let actors: Vec<StoreId> = plain.iter().map(|(actor, _)| actor).collect();
            let count = |(index, count)| Some((*actors.get(usize::try_from(index).ok()?)?, count));
            header.evicted =
                VersionVector::from_counts(evicted.into_iter().filter_map(count)).unwrap_or_default();
        }
        *known = plain;
        Some(header)
    }
}

/// The largest value of a field.
pub(crate) const VALUE_MAX: u64 = (1 << 62) - 1;

const TAG: u128 = 0x00ff_7175_6f72_6174;
const SENDER: u8 = 0;
const DIGEST: u8 = 1;
const MEMBER: u8 = 2;
const AGE: u8 = 3;
const EVICTED: u8 = 4;

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn vector(counts: impl IntoIterator<Item = (u128, u64)>) -> VersionVector {
        VersionVector::from_counts(counts.into_iter().map(|(actor, count)| (StoreId::new(actor), count)))
            .unwrap()
    }

    #[test]
    fn the_layout_is_frozen() {
        let header = Header {
            boot: 1,
            wall: 2,
            witness: 3,
            digest: 4,
            roster: vec![(5, 6)],
            wants_ages: true,
            is_partial: false,
            ages: vec![7],
            evicted: vector([(20, 8)]),
        };
        let field = |field: u128, argument: u128| 0xff71_756f_7261_7400 << 64 | field << 64 | argument;
        let fields =
            [(field(0, 1), 11), (field(1, 3), 5), (field(2, 5), 7), (field(3, 0), 8), (field(4, 1), 9)];
        let known = [(10, 1), (20, 9)];
        assert_eq!(header.attach(vector(known)), vector(known.into_iter().chain(fields)));
    }

    proptest! {
        #[test]
        fn a_header_round_trips(
            known in vec((any::<u128>(), 1..99u64), 0..12), (boot, witness) in any::<(u64, u64)>(),
            wall in 0..1u64 << 48, digest in 0..=VALUE_MAX, (wants_ages, is_partial) in any::<(bool, bool)>(),
            roster in btree_map(any::<u64>(), 0..=VALUE_MAX, 0..5), ages in vec(0..=VALUE_MAX, 0..5),
        ) {
            let (evicted, roster) = (vector(known.iter().copied().step_by(2)), roster.into_iter().collect());
            let header = Header { boot, wall, witness, digest, roster, wants_ages, is_partial, ages, evicted };
            let mut sent = header.attach(vector(known.clone()));
            prop_assert_eq!(Header::detach(&mut sent), Some(header));
            prop_assert_eq!(Header::detach(&mut sent), None);
            prop_assert_eq!(sent, vector(known));
        }

        #[test]
        fn any_reserved_entries_are_removed(fields in vec((0..8u128, 0..4u128, 1..=VersionVector::COUNT_MAX), 1..9)) {
            let fields = fields.into_iter().map(|(field, argument, count)| (TAG << 72 | field << 64 | argument, count));
            let mut sent = vector(fields.chain([(1, 1)]));
            prop_assert!(Header::detach(&mut sent).is_some());
            prop_assert_eq!(sent, vector([(1, 1)]));
        }
    }
}
