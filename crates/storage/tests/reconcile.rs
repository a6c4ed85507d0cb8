//! Set reconciliation, on sets with a known difference.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate_core::Rng;
use quorate_storage::reconcile::{
    Found, Initiator, Item, ReconcileError, Responder, Secret, Step, Steps, Summary, Symbol,
};

const SECRET: Secret = Secret::new(*b"sixteen bytes ok");

/// Keys and their versions.
type Pairs = BTreeSet<(u64, u64)>;

/// The record of a finished session.
#[derive(Debug)]
struct Ran {
    found: Found,
    bytes: usize,
    round_trips: usize,
    /// The most steps that a call has taken.
    most: usize,
}

fn item(key: u64, version: u64) -> Item {
    let position = key.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    SECRET.item(position, &key.to_le_bytes(), version.into())
}

fn summary(items: impl IntoIterator<Item = (u64, u64)>, symbols: usize) -> Summary<(u64, u64)> {
    let mut summary = Summary::with_symbols(SECRET, symbols);
    for (key, version) in items {
        assert!(summary.insert(item(key, version), (key, version)));
    }
    summary
}

fn session<K>(ours: &Summary<K>, theirs: &Summary<K>) -> Result<Ran, ReconcileError> {
    session_in(ours, theirs, usize::MAX)
}

/// Runs a session with this step limit for each call.
fn session_in<K>(ours: &Summary<K>, theirs: &Summary<K>, max: usize) -> Result<Ran, ReconcileError> {
    let mut responder = Responder::new();
    let (mut initiator, mut message) = Initiator::start(ours);
    let (mut bytes, mut round_trips, mut most) = (0, 0, 0);
    loop {
        round_trips += 1;
        bytes += message.len();
        responder.handle(theirs, &message)?;
        let mut step = Step::Wait;
        while step == Step::Wait {
            assert!(responder.is_busy() || initiator.is_busy(), "no step after the last reply");
            let (mut here, mut there) = (Steps::new(max), Steps::new(max));
            step = match responder.reply(theirs, &mut there) {
                Some(reply) => {
                    assert!(reply.len() <= 64 * 1024, "a message of {} bytes", reply.len());
                    bytes += reply.len();
                    initiator.handle(ours, &reply, &mut here)?
                }
                None => initiator.go_on(ours, &mut here)?,
            };
            most = most.max(here.taken()).max(there.taken());
        }
        assert!(!responder.is_busy(), "a reply came after the step");
        match step {
            Step::Send(next) => message = next,
            Step::Wait => unreachable!("it was waited for another"),
            Step::Found(found) => {
                let (mut requests, mut requested) = (found.clone(), Vec::new());
                while let Some(request) = requests.next_request() {
                    bytes += request.len();
                    requested.extend(Responder::requested(theirs, &request)?);
                }
                round_trips += usize::from(!requested.is_empty());
                requested.sort_unstable();
                assert!(found.theirs.iter().all(|symbol| requested.binary_search(symbol).is_ok()));
                return Ok(Ran { found, bytes, round_trips, most });
            }
        }
    }
}

/// All replies to a message.
fn replies<K>(
    responder: &mut Responder,
    ours: &Summary<K>,
    message: &[u8],
) -> Result<Vec<Vec<u8>>, ReconcileError> {
    responder.handle(ours, message)?;
    Ok(std::iter::from_fn(|| responder.reply(ours, &mut Steps::unlimited())).collect())
}

fn symbols(items: impl IntoIterator<Item = (u64, u64)>) -> Vec<Symbol> {
    let set: BTreeSet<Symbol> = items.into_iter().map(|(key, version)| item(key, version).symbol).collect();
    set.into_iter().collect()
}

fn differ(ours: &Pairs, theirs: &Pairs, kept: usize) -> Ran {
    let (a, b) = (summary(ours.iter().copied(), kept), summary(theirs.iter().copied(), kept));
    let ran = session(&a, &b).expect("two honest sides come to an end");
    assert_eq!(ran.found.ours, symbols(ours.difference(theirs).copied()));
    assert_eq!(ran.found.theirs, symbols(theirs.difference(ours).copied()));
    ran
}

/// `n` keys on both sides, of which `changed` have another version on each.
fn changed(n: u64, changed: u64, seed: u64) -> (Pairs, Pairs) {
    let mut rng = Rng::from_seed(seed);
    let ours: Pairs = (0..n).map(|_| (rng.next_u64(), 1)).collect();
    let mut theirs = ours.clone();
    for pair in ours.iter().take(changed as usize) {
        theirs.remove(pair);
        theirs.insert((pair.0, 2));
    }
    (ours, theirs)
}

#[test]
fn equal_sides_exchange_one_message_each() {
    let (ours, _) = changed(10_000, 0, 1);
    let ran = differ(&ours, &ours, 1024);
    assert_eq!((ran.round_trips, ran.found), (1, Found::default()));
    assert!(ran.bytes < 40, "{} bytes", ran.bytes);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn few_differences_take_few_bytes_and_round_trips() {
    let runs: Vec<_> = (0..60)
        .map(|seed| {
            let (ours, theirs) = changed(20_000, 100, seed);
            let ran = differ(&ours, &theirs, Summary::<()>::SYMBOLS);
            (ran.bytes, ran.round_trips)
        })
        .collect();
    let mut sizes: Vec<usize> = runs.iter().map(|run| run.0).collect();
    sizes.sort_unstable();
    let (median, worst) = (sizes[sizes.len() / 2], sizes[sizes.len() - 1]);
    let long = runs.iter().filter(|run| run.1 > 3).count();
    println!(
        "100 changed keys: median {median} bytes, most {worst}, {long} of {} took a fourth round trip",
        runs.len()
    );
    assert!(median <= 5_000 && worst <= 6_500 && long <= 15, "{runs:?}");
}

#[test]
fn traffic_depends_on_differences_and_not_on_set_size() {
    let (ours, theirs) = changed(1_000, 10, 3);
    let few = differ(&ours, &theirs, 4096).bytes;
    let (ours, theirs) = changed(100_000, 10, 3);
    let many = differ(&ours, &theirs, 4096).bytes;
    assert!(many < 2 * few, "{many} bytes for 100,000 keys, {few} for 1,000");
}

#[test]
fn more_differences_than_kept_symbols_are_found() {
    let (ours, theirs) = changed(50_000, 2_000, 4);
    let ran = differ(&ours, &theirs, 256);
    assert!(ran.bytes < 50_000 * 8 / 2, "{} bytes", ran.bytes);
}

#[test]
fn mostly_different_sets_are_listed() {
    let (ours, theirs) = changed(5_000, 5_000, 5);
    let ran = differ(&ours, &theirs, 1024);
    assert!(ran.bytes < 5_000 * 8 * 5 / 2, "{} bytes for 5,000 keys", ran.bytes);
    let ran = differ(&BTreeSet::new(), &theirs, 1024);
    assert_eq!(ran.found.theirs.len(), 5_000);
    let ran = differ(&theirs, &BTreeSet::new(), 1024);
    assert_eq!(ran.found.ours.len(), 5_000);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn no_call_takes_many_steps_however_many_differences_there_are() {
    // Coded symbols suffice for the first, the others are listed.
    for (same, different, kept) in [(100_000, 15_000, 1024), (10_000, 300_000, 1024), (0, 10_000, 1024)] {
        let here = (0..same + different).map(|key| (key, 1));
        let there = (0..same).chain(same + different..same + different + 10).map(|key| (key, 1));
        let ran = session_in(&summary(here, kept), &summary(there, kept), 10_000).unwrap();
        assert_eq!((ran.found.ours.len(), ran.found.theirs.len()), (different as usize, 10));
        println!("{same} same, {different} not: {} bytes, at most {} steps", ran.bytes, ran.most);
        assert!(ran.most <= 15_000, "{} steps", ran.most);
    }
}

#[test]
fn ranges_that_agree_are_not_listed() {
    // The keys in one sixty-fourth of the ring all differ, and the others agree.
    let there = |key: u64| SECRET.item(key << 48, &key.to_le_bytes(), 1);
    let here = |key: u64| SECRET.item(key << 48, &key.to_le_bytes(), 2);
    let (mut ours, mut theirs) = (Summary::with_symbols(SECRET, 64), Summary::with_symbols(SECRET, 64));
    for key in 0..65_536_u64 {
        theirs.insert(there(key), key);
        ours.insert(if key < 1024 { here(key) } else { there(key) }, key);
    }
    let ran = session(&ours, &theirs).unwrap();
    assert_eq!((ran.found.ours.len(), ran.found.theirs.len()), (1024, 1024));
    assert!(ran.bytes < 100_000, "{} bytes of the 524,288 of a whole list", ran.bytes);
}

#[test]
fn removing_and_adding_an_item_restores_the_summary() {
    let mut rng = Rng::from_seed(6);
    let mut kept = summary((0..1_000).map(|key| (key, 1)), 512);
    for _ in 0..10_000 {
        let key = rng.range(0..1_000);
        assert_eq!(kept.remove(item(key, 1)), Some((key, 1)));
        assert_eq!(kept.remove(item(key, 1)), None);
        assert!(kept.insert(item(key, 1), (key, 1)));
        assert!(!kept.insert(item(key, 1), (key, 1)));
    }
    let fresh = summary((0..1_000).map(|key| (key, 1)), 512);
    assert_eq!(session(&kept, &fresh).unwrap().found, Found::default());
}

#[test]
fn concurrent_changes_do_not_break_a_session() {
    let (ours, theirs) = changed(5_000, 150, 7);
    let (mut a, mut b) = (summary(ours.iter().copied(), 1024), summary(theirs.iter().copied(), 1024));
    let mut responder = Responder::new();
    let (mut initiator, mut message) = Initiator::start(&a);
    let mut fresh = 0;
    let found = 'session: loop {
        let mut step = Step::Wait;
        for reply in replies(&mut responder, &b, &message).unwrap() {
            fresh += 1;
            a.insert(item(fresh, 7), (fresh, 7));
            b.insert(item(fresh, 8), (fresh, 8));
            step = initiator.handle(&a, &reply, &mut Steps::unlimited()).unwrap();
        }
        match step {
            Step::Send(next) => message = next,
            Step::Found(found) => break 'session found,
            Step::Wait => panic!("no step after the last reply"),
        }
    };
    let before = symbols(ours.difference(&theirs).copied());
    assert!(before.iter().all(|symbol| found.ours.contains(symbol)), "a difference was missed");
}

#[test]
fn different_secrets_are_reported() {
    let ours: Summary<u64> = Summary::new(SECRET);
    let theirs = Summary::new(Secret::new([7; 16]));
    assert_eq!(session(&ours, &theirs).unwrap_err(), ReconcileError::OtherSecret);
}

#[test]
fn the_reconciliation_format_is_frozen() {
    let a = summary((0..300).map(|key| (key, 1)), 64);
    let b = summary((20..320).map(|key| (key, 1)), 64);
    let mut all = Vec::new();
    let mut responder = Responder::new();
    let (mut initiator, mut message) = Initiator::start(&a);
    loop {
        all.extend(&message);
        let mut step = Step::Wait;
        for reply in replies(&mut responder, &b, &message).unwrap() {
            all.extend(&reply);
            step = initiator.handle(&a, &reply, &mut Steps::unlimited()).unwrap();
        }
        match step {
            Step::Send(next) => message = next,
            Step::Found(mut found) => break all.extend(found.next_request().expect("some are only there")),
            Step::Wait => panic!("no step after the last reply"),
        }
    }
    let hash = xxhash_rust::xxh3::xxh3_64(&all);
    assert_eq!(
        (all.len(), hash),
        FROZEN,
        "the wire format or the mapping has changed: {:?}",
        (all.len(), hash)
    );
}

#[test]
fn a_responder_limits_repeated_requests() {
    let ours = summary((0..100).map(|key| (key, 1)), 64);
    let mut theirs = Initiator::start(&summary((50..150).map(|key| (key, 1)), 64));
    let mut responder = Responder::new();
    let probe = replies(&mut responder, &ours, &theirs.1).unwrap().remove(0);
    let summary = summary((50..150).map(|key| (key, 1)), 64);
    let Ok(Step::Send(want)) = theirs.0.handle(&summary, &probe, &mut Steps::unlimited()) else {
        panic!("they differ")
    };
    let served = (0..10_000).take_while(|_| responder.handle(&ours, &want).is_ok()).count();
    assert!((1..1000).contains(&served), "{served}");
}

const FROZEN: (usize, u64) = (1081, 2_611_189_914_702_126_087);

proptest! {
    #[test]
    fn the_difference_of_any_two_sets_is_found(
        common in 0_u64..400, ours in 0_u64..200, theirs in 0_u64..200, kept in 256_usize..2000, seed in any::<u64>(),
    ) {
        let mut rng = Rng::from_seed(seed);
        let mut draw = |count: u64| (0..count).map(|_| (rng.next_u64(), 1)).collect::<BTreeSet<_>>();
        let common = draw(common);
        let (ours, theirs) = (&common | &draw(ours), &common | &draw(theirs));
        differ(&ours, &theirs, kept);
    }

    #[test]
    fn arbitrary_bytes_are_refused_or_answered(bytes in prop::collection::vec(any::<u8>(), 0..300), kind in 0_u8..12) {
        let summary = summary((0..100).map(|key| (key, 1)), 64);
        let mut bytes = bytes;
        if let Some(first) = bytes.first_mut() { *first = kind; }
        let mut responder = Responder::new();
        let _ = replies(&mut responder, &summary, &Initiator::start(&self::summary([], 64)).1);
        if let Ok(replies) = replies(&mut responder, &summary, &bytes) {
            prop_assert!(replies.iter().map(Vec::len).sum::<usize>() <= 12 * 1424 + 64 * 24 + 300);
        }
        let _ = Responder::requested(&summary, &bytes);
        let (mut initiator, _) = Initiator::start(&summary);
        for _ in 0..3 {
            let _ = initiator.handle(&summary, &bytes, &mut Steps::unlimited());
        }
    }

    #[test]
    fn a_lying_peer_costs_a_bounded_session(seed in any::<u64>()) {
        let mut rng = Rng::from_seed(seed);
        let ours = summary((0..200).map(|key| (key, 1)), 64);
        let theirs = summary((100..300).map(|key| (key, 1)), 64);
        let mut responder = Responder::new();
        let (mut initiator, mut message) = Initiator::start(&ours);
        let mut rounds = 0;
        'session: loop {
            rounds += 1;
            prop_assert!(rounds <= 20);
            let mut step = Step::Wait;
            let Ok(replies) = replies(&mut responder, &theirs, &message) else { break };
            for mut reply in replies {
                for _ in 0..rng.index(3) {
                    let place = rng.index(reply.len());
                    reply[place] ^= 1 << rng.index(8);
                }
                match initiator.handle(&ours, &reply, &mut Steps::unlimited()) {
                    Ok(next) => step = next,
                    Err(_) => break 'session,
                }
            }
            match step {
                Step::Send(next) => message = next,
                Step::Found(_) | Step::Wait => break,
            }
        }
    }
}
