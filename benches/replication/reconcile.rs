//! A million keys on two sides that differ in a few: bytes, round trips and the CPU of both sides, beside
//! negentropy.
//!
//! Both keep what they keep warm between sessions: ours the summary, the peer its sorted list. A difference
//! is a key that only one side has, in turns; rows named `changed` have keys with another version on each
//! side, which are two such differences each.

use cpu_time::ThreadTime;
use negentropy::{Id, Negentropy, NegentropyStorageVector};
use quorate_benches::{alternate, median, versus};
use quorate_core::Rng;
use quorate_storage::reconcile::{Initiator, Responder, Secret, Step, Steps, Summary};

const KEYS: u64 = 1_000_000;
const TURNS: usize = 5;
const SECRET: Secret = Secret::new([42; 16]);

/// What a session took.
struct Took {
    bytes: usize,
    round_trips: usize,
    micros: f64,
}

/// A key and a version.
type Pair = (u64, u64);

/// A figure of a session: its name, its unit, and how it is read.
type Figure = (&'static str, &'static str, fn(&Took) -> f64);

pub(crate) fn rows() {
    let mut rng = Rng::from_seed(1);
    let keys: Vec<Pair> = (0..KEYS).map(|_| (rng.next_u64(), 1)).collect();
    for differences in [0, 10, 100, 1_000, 10_000] {
        let (mut ours, mut theirs) = (keys.clone(), keys.clone());
        // The first keys differ; they are drawn, so they lie scattered.
        ours.drain(..differences / 2);
        theirs.drain(differences / 2..differences);
        compare(&format!("differences={differences}"), &ours, &theirs, differences);
    }
    let mut theirs = keys.clone();
    theirs[..100].iter_mut().for_each(|pair| pair.1 = 2);
    compare("changed=100", &keys, &theirs, 200);
}

fn compare(name: &str, ours: &[Pair], theirs: &[Pair], differences: usize) {
    let summaries = (summary(ours), summary(theirs));
    let vectors = (vector(ours), vector(theirs));
    let [mine, peers] = alternate(
        TURNS,
        [&mut || our_session(&summaries.0, &summaries.1, differences), &mut || {
            their_session(&vectors.0, &vectors.1, differences)
        }],
    );
    let figures: [Figure; 3] = [
        ("bytes", "bytes", |took| took.bytes as f64),
        ("round_trips", "round_trips", |took| took.round_trips as f64),
        ("cpu", "us_cpu", |took| took.micros),
    ];
    for (what, unit, figure) in figures {
        let (ours, peer) = (median(mine.iter().map(figure)), median(peers.iter().map(figure)));
        versus(&format!("replication/reconcile/{name}/{what}"), ours, peer, "negentropy-0.5.3", unit);
    }
}

fn summary(pairs: &[Pair]) -> Summary<u64> {
    let mut summary = Summary::new(SECRET);
    for (key, version) in pairs {
        summary.insert(SECRET.item(*key, &key.to_le_bytes(), (*version).into()), *key);
    }
    summary
}

fn our_session(ours: &Summary<u64>, theirs: &Summary<u64>, differences: usize) -> Took {
    let start = ThreadTime::now();
    let (mut responder, mut steps) = (Responder::new(), Steps::unlimited());
    let (mut initiator, mut message) = Initiator::start(ours);
    let (mut bytes, mut round_trips) = (0, 0);
    let mut found = loop {
        bytes += message.len();
        round_trips += 1;
        let mut step = Step::Wait;
        responder.handle(theirs, &message).expect("both sides are honest");
        while let Some(reply) = responder.reply(theirs, &mut steps) {
            bytes += reply.len();
            step = initiator.handle(ours, &reply, &mut steps).expect("both sides are honest");
        }
        match step {
            Step::Send(next) => message = next,
            Step::Found(found) => break found,
            Step::Wait => unreachable!("the last reply is always followed by a step"),
        }
    };
    assert_eq!(found.ours.len() + found.theirs.len(), differences);
    round_trips += usize::from(!found.theirs.is_empty());
    while let Some(request) = found.next_request() {
        bytes += request.len();
        let requested = Responder::requested(theirs, &request).expect("both sides are honest");
        assert!(requested.len() >= (request.len() - 1) / 4);
    }
    Took { bytes, round_trips, micros: start.elapsed().as_secs_f64() * 1e6 }
}

fn vector(pairs: &[Pair]) -> NegentropyStorageVector {
    let mut storage = NegentropyStorageVector::with_capacity(pairs.len());
    for (key, version) in pairs {
        let mut id = [0; 32];
        id[..16].copy_from_slice(&xxhash_rust::xxh3::xxh3_128(&key.to_le_bytes()).to_le_bytes());
        id[16..24].copy_from_slice(&version.to_le_bytes());
        storage.insert(*key, Id::from_byte_array(id)).expect("the storage isn't sealed yet");
    }
    storage.seal().expect("it is sealed once");
    storage
}

fn their_session(
    ours: &NegentropyStorageVector,
    theirs: &NegentropyStorageVector,
    differences: usize,
) -> Took {
    let start = ThreadTime::now();
    let mut client = Negentropy::borrowed(ours, 0).expect("no limit is a fine limit");
    let mut server = Negentropy::borrowed(theirs, 0).expect("no limit is a fine limit");
    let (mut have, mut need) = (Vec::new(), Vec::new());
    let mut message = client.initiate().expect("it is the first");
    let (mut bytes, mut round_trips) = (0, 0);
    loop {
        let reply = server.reconcile(&message).expect("both sides are honest");
        bytes += message.len() + reply.len();
        round_trips += 1;
        match client.reconcile_with_ids(&reply, &mut have, &mut need).expect("both sides are honest") {
            Some(next) => message = next,
            None => break,
        }
    }
    assert_eq!(have.len() + need.len(), differences);
    Took { bytes, round_trips, micros: start.elapsed().as_secs_f64() * 1e6 }
}
