//! Properties of levels, checked by brute force over all subsets, and of tokens, contexts and strategies.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::NodeId;
use quorate_quorum::Level;
use quorate_quorum::keyspace::{Context, Manner};
use quorate_quorum::level::{Levels, Shape};
use quorate_quorum::session::Token;
use quorate_quorum::view::{Member, Strategy as _, Zone, ZonedRendezvous};
use quorate_storage::{Key, KeyspaceId};

/// The zone of each replica.
fn owners(shape: &Shape) -> Vec<Zone> {
    shape.zones().flat_map(|(zone, count)| vec![zone; usize::from(count)]).collect()
}

fn meets(level: Level, shape: &Shape, local: Zone, owners: &[Zone], answered: u32) -> bool {
    level.demands(shape, local).iter().all(|demand| {
        let counts =
            |at: &usize| answered & (1 << at) != 0 && demand.zone.is_none_or(|zone| owners[*at] == zone);
        (0..owners.len()).filter(counts).count() >= demand.needed
    })
}

fn intersects_by_force(levels: &Levels, reader: Zone, writer: Zone) -> bool {
    let owners = owners(&levels.shape);
    let sets = 0..1u32 << owners.len();
    let reads: Vec<u32> =
        sets.clone().filter(|set| meets(levels.read, &levels.shape, reader, &owners, *set)).collect();
    let writes: Vec<u32> =
        sets.filter(|set| meets(levels.write, &levels.shape, writer, &owners, *set)).collect();
    reads.iter().all(|read| writes.iter().all(|write| read & write != 0))
}

fn tolerates_by_force(level: Level, shape: &Shape) -> Option<usize> {
    let owners = owners(shape);
    let all = (1u32 << owners.len()) - 1;
    let survives = |failed: usize| {
        (0..=all)
            .filter(|set| set.count_ones() as usize == failed)
            .all(|set| shape.zones().all(|(zone, _)| meets(level, shape, zone, &owners, all & !set)))
    };
    (0..=owners.len()).take_while(|failed| survives(*failed)).last()
}

fn a_level() -> impl Strategy<Value = Level> {
    prop_oneof![
        (1u8..6).prop_map(Level::AtLeast),
        Just(Level::Quorum),
        Just(Level::All),
        (1u8..4).prop_map(Level::LocalAtLeast),
        Just(Level::LocalQuorum),
        Just(Level::EachQuorum),
    ]
}

fn a_shape() -> impl Strategy<Value = Shape> {
    proptest::collection::vec(1u8..4, 1..4).prop_map(|counts| {
        Shape::new(counts.into_iter().zip(1..).map(|(count, zone)| (Zone::new(zone), count)))
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn intersection_matches_brute_force(shape in a_shape(), read in a_level(), write in a_level()) {
        let levels = Levels { shape, read, write };
        for (reader, _) in levels.shape.zones() {
            for (writer, _) in levels.shape.zones() {
                prop_assert_eq!(
                    levels.intersects_from(reader, writer),
                    intersects_by_force(&levels, reader, writer),
                    "{:?} from {:?} and {:?}", &levels, reader, writer
                );
            }
        }
    }

    #[test]
    fn fault_tolerance_matches_brute_force(shape in a_shape(), level in a_level()) {
        let levels = Levels { shape: shape.clone(), read: level, write: Level::QUORUM };
        prop_assert_eq!(levels.reads_tolerate(), tolerates_by_force(level, &shape));
        prop_assert_eq!(levels.writes_tolerate(), tolerates_by_force(Level::QUORUM, &shape));
    }

    #[test]
    fn quorums_intersect_if_r_plus_w_exceeds_n(n in 1u8..8, r in 1u8..8, w in 1u8..8) {
        prop_assume!(r <= n && w <= n);
        let levels = Levels::counts(n, r, w);
        prop_assert_eq!(levels.intersects(), r + w > n);
        prop_assert_eq!(levels.writes_intersect(), 2 * w > n);
        prop_assert_eq!(levels.linearizable(Manner::Register), r + w > n && 2 * w > n);
        prop_assert!(!levels.linearizable(Manner::Causal) && !levels.linearizable(Manner::LastWriter));
        prop_assert_eq!(levels.reads_tolerate(), Some(usize::from(n - r)));
    }

    #[test]
    fn decoding_a_token_or_context_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(token) = Token::from_bytes(bytes.clone()) {
            prop_assert_eq!(&token.to_bytes()[..], &bytes[..]);
        }
        let _ = Context::from_bytes(&bytes);
    }

    #[test]
    fn replicas_are_distinct_and_spread_over_zones(
        zones in proptest::collection::vec(0u32..4, 1..12), count in 1usize..6, name in any::<u64>(),
    ) {
        let members: Vec<Member> = zones
            .iter()
            .zip(1..)
            .map(|(zone, node)| Member { node: NodeId::new(node), host: node, zone: Zone::new(*zone) })
            .collect();
        let key = Key::new(KeyspaceId::new(1), Bytes::copy_from_slice(&name.to_le_bytes()));
        let mut owners = Vec::new();
        ZonedRendezvous.place(&key, &members, count, &mut owners);
        prop_assert_eq!(owners.len(), count.min(members.len()));
        let mut unique = owners.clone();
        unique.sort_unstable();
        unique.dedup();
        prop_assert_eq!(unique.len(), owners.len());
        let zone = |node: &NodeId| members.iter().find(|member| member.node == *node).map(|member| member.zone);
        let spread: std::collections::BTreeSet<_> = owners.iter().filter_map(zone).collect();
        let all: std::collections::BTreeSet<_> = members.iter().map(|member| member.zone).collect();
        prop_assert_eq!(spread.len(), all.len().min(owners.len()));
        // The result does not depend on the order of the members.
        let mut again = Vec::new();
        let mut reversed = members.clone();
        reversed.reverse();
        ZonedRendezvous.place(&key, &reversed, count, &mut again);
        prop_assert_eq!(owners, again);
    }
}

#[test]
fn a_level_above_the_replica_count_is_unmet_and_intersects_vacuously() {
    let levels = Levels::counts(3, 4, 1);
    assert!(levels.intersects());
    assert_eq!(levels.reads_tolerate(), None);
}
