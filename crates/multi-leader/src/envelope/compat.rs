//! Converts between an [`Envelope`] and the [`Message`] of wire format 1, which all releases decode.
//!
//! That format has no fields for what protocol version 2 adds, so they travel as reserved entries of the
//! message's version vector. Release 0.1.0 only compares the vector of a pull, so it ignores them. It would
//! store the vector of a reply, which is why its pulls get replies in version 1.
//!
//! An entry's actor is a 56-bit tag, a field number and a 64-bit argument. Its count is the field's value
//! plus one. Unknown fields are skipped, so later versions can add more.

#[cfg(test)]
mod frozen;

use quorate_clocks::VersionVector;
use quorate_core::StoreId;

use super::{Changes, Envelope, Header, Page, Payload, Protocol, Pull, VALUE_MAX};
use crate::horizon::HOPS_MAX;
use crate::message::Message;

pub(crate) fn encode(Envelope { protocol, payload }: Envelope) -> Message {
    let extension = match protocol {
        Protocol::V1 => None,
        Protocol::V2(header) => Some(Extension { header, ..Extension::default() }),
    };
    match payload {
        Payload::Pull(Pull { call, place, mut known, hold, policy, wants_ages, is_skipping }) => {
            if let Some(extension) = extension {
                known = Extension { wants_ages, is_skipping, ..extension }.attach(known);
            }
            Message::Pull { call, place, known, hold, settles: policy }
        }
        Payload::Changes(Changes { call, place, behind, records, mut known, ages }) => {
            if let Some(extension) = extension {
                let extension = Extension { is_partial: known.is_none(), ages, ..extension };
                known = Some(extension.attach(known.unwrap_or_default()));
            }
            Message::Changes { call, place, behind, records, known }
        }
        Payload::Page(Page { call, place, from, records, mut known, evicted, is_partial }) => {
            if let Some(extension) = extension {
                known = Extension { evicted, is_partial, ..extension }.attach(known);
            }
            Message::Part { call, place, from, records, known }
        }
        Payload::Fetch { call, keys } => Message::Fetch { call, keys },
        Payload::Fetched { call, records } => Message::Fetched { call, records },
    }
}

pub(crate) fn decode(mut message: Message) -> Envelope {
    let extension = match &mut message {
        Message::Pull { known, .. } | Message::Part { known, .. } => Extension::detach(known),
        Message::Changes { known, .. } => known.as_mut().and_then(Extension::detach),
        Message::Fetch { .. } | Message::Fetched { .. } => None,
    };
    let is_v1 = extension.is_none();
    let Extension { header, wants_ages, is_partial, ages, evicted, is_skipping } =
        extension.unwrap_or_default();
    let payload = match message {
        Message::Pull { call, place, known, hold, settles } => {
            Payload::Pull(Pull { call, place, known, hold, policy: settles, wants_ages, is_skipping })
        }
        Message::Changes { call, place, behind, records, known } => {
            let known = known.filter(|_| !is_partial);
            let ages = if is_v1 { vec![0; HOPS_MAX] } else { ages };
            Payload::Changes(Changes { call, place, behind, records, known, ages })
        }
        Message::Part { call, place, from, records, known } => {
            let evicted = if is_v1 { known.clone() } else { evicted };
            Payload::Page(Page { call, place, from, records, known, evicted, is_partial })
        }
        Message::Fetch { call, keys } => Payload::Fetch { call, keys },
        Message::Fetched { call, records } => Payload::Fetched { call, records },
    };
    Envelope { protocol: if is_v1 { Protocol::V1 } else { Protocol::V2(header) }, payload }
}

/// The contents of the reserved entries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Extension {
    header: Header,
    wants_ages: bool,
    /// In a batch: more changes follow, so the vector holds nothing but these entries. In a page:
    /// [`Page::is_partial`].
    is_partial: bool,
    ages: Vec<u64>,
    evicted: VersionVector,
    is_skipping: Option<bool>,
}

impl Extension {
    /// Adds the entries to a vector. `evicted` is limited to the vector's actors.
    fn attach(&self, mut known: VersionVector) -> VersionVector {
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
    fn detach(known: &mut VersionVector) -> Option<Self> {
        let is_reserved = |actor: StoreId| actor.get() >> 72 == TAG;
        if !known.iter().any(|(actor, _)| is_reserved(actor)) {
            return None;
        }
        let actors = known.iter().filter(|(actor, _)| !is_reserved(*actor));
        let plain = VersionVector::from_counts(actors).unwrap_or_default();
        let mut extension = Self::default();
        let mut evicted = Vec::new();
        let Self { header, ages, wants_ages, is_partial, is_skipping, .. } = &mut extension;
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
            extension.evicted =
                VersionVector::from_counts(evicted.into_iter().filter_map(count)).unwrap_or_default();
        }
        *known = plain;
        Some(extension)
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
    use bytes::Bytes;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::Scope;
    use crate::protocol::Place;

    fn vector(counts: impl IntoIterator<Item = (u128, u64)>) -> VersionVector {
        VersionVector::from_counts(counts.into_iter().map(|(actor, count)| (StoreId::new(actor), count)))
            .unwrap()
    }

    fn place() -> Place {
        Place { store: StoreId::new(1), scope: Scope::everything(), position: 2, cursor: None }
    }

    fn changes(known: Option<VersionVector>, ages: Vec<u64>) -> Payload {
        Payload::Changes(Changes { call: 1, place: place(), behind: 3, records: Vec::new(), known, ages })
    }

    fn page(known: VersionVector, evicted: VersionVector) -> Payload {
        Payload::Page(Page {
            call: 1,
            place: place(),
            from: Bytes::new(),
            records: Vec::new(),
            known,
            evicted,
            is_partial: false,
        })
    }

    #[test]
    fn the_layout_is_frozen() {
        let extension = Extension {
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
        assert_eq!(extension.attach(vector(known)), vector(known.into_iter().chain(fields)));
    }

    #[test]
    fn version_1_drops_the_later_fields_and_decodes_with_their_fallbacks() {
        let known = vector([(1, 5)]);
        let v1 = |payload| Envelope { protocol: Protocol::V1, payload };
        for (sent, received) in [
            (changes(None, vec![7]), changes(None, vec![0; HOPS_MAX])),
            (changes(Some(known.clone()), vec![7]), changes(Some(known.clone()), vec![0; HOPS_MAX])),
            (page(known.clone(), vector([(1, 2)])), page(known.clone(), known.clone())),
        ] {
            assert_eq!(decode(encode(v1(sent))), v1(received));
        }
    }

    proptest! {
        #[test]
        fn version_2_round_trips(
            known in vec((any::<u128>(), 1..99u64), 0..12), (boot, witness) in any::<(u64, u64)>(),
            wall in 0..1u64 << 48, digest in 0..=VALUE_MAX, wants_ages in any::<bool>(),
            roster in btree_map(any::<u64>(), 0..=VALUE_MAX, 0..5), ages in vec(0..=VALUE_MAX, 0..5),
            is_skipping in any::<Option<bool>>(),
        ) {
            let evicted = vector(known.iter().copied().step_by(2));
            let known = vector(known);
            let header = Header { boot, wall, witness, digest, roster: roster.into_iter().collect() };
            for payload in [
                Payload::Pull(Pull { call: 1, place: None, known: known.clone(), hold: true, policy: 2, wants_ages, is_skipping }),
                changes(None, ages.clone()),
                changes(Some(known.clone()), ages),
                page(known, evicted),
            ] {
                let envelope = Envelope { protocol: Protocol::V2(header.clone()), payload };
                prop_assert_eq!(decode(encode(envelope.clone())), envelope);
            }
        }

        #[test]
        fn any_reserved_entries_are_removed(fields in vec((0..8u128, 0..4u128, 1..=VersionVector::COUNT_MAX), 1..9)) {
            let fields = fields.into_iter().map(|(field, argument, count)| (TAG << 72 | field << 64 | argument, count));
            let mut sent = vector(fields.chain([(1, 1)]));
            prop_assert!(Extension::detach(&mut sent).is_some());
            prop_assert_eq!(sent, vector([(1, 1)]));
        }
    }
}
