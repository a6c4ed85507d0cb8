use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::StoreId;
use quorate_storage::KeyspaceId;

use super::*;

fn key(at: u64) -> Key {
    Key::new(KeyspaceId::new(1), Bytes::copy_from_slice(&at.to_le_bytes()))
}

fn stamp(millis: u64) -> Seen {
    let hybrid = HybridStamp::new(millis, 0).expect("a small number");
    Seen::Stamp(Stamp { hybrid, store: StoreId::new(1) })
}

#[test]
fn a_token_stays_small_and_forgets_nothing_silently() {
    let mut token = Token::new();
    for at in 0..100 {
        token.dependencies.add(&key(at), &stamp(at + 1), Durability::Quorum, 7);
    }
    let length_max = 11 + 68 + Token::ENTRIES_MAX * 37;
    assert!(token.to_bytes().len() <= length_max);
    for at in (0..100).filter(|at| token.dependencies.seen(&key(*at)).is_none()) {
        assert_eq!(token.dependencies.floor(&key(at)), Floor::Quorum, "what it forgot is on a quorum");
    }
    assert!(!token.dependencies.is_full());
    for at in 100..200 {
        token.dependencies.add(&key(at), &stamp(at + 1), Durability::Somewhere, 7);
    }
    for at in (100..200).filter(|at| token.dependencies.seen(&key(*at)).is_none()) {
        assert_eq!(token.dependencies.floor(&key(at)), Floor::All, "it may be on one owner alone");
    }
    assert!(token.dependencies.is_full());
    assert!(token.to_bytes().len() <= length_max);
    assert_eq!(Token::from_bytes(token.to_bytes()), Ok(token));
}

#[test]
fn keys_that_were_not_evicted_keep_their_read_level() {
    let mut token = Token::new();
    for at in 0..20 + Token::ENTRIES_MAX as u64 {
        token.dependencies.add(&key(at), &stamp(at + 1), Durability::Somewhere, 7);
    }
    let others = (1000..11_000).filter(|at| token.dependencies.floor(&key(*at)) != Floor::Any).count();
    assert!(others <= 150, "{others} of 10,000 others are taken for one of the 20");
}

#[test]
fn old_evictions_expire() {
    let mut token = Token::new();
    for at in 0..20 {
        token.dependencies.add(&key(at), &stamp(at + 1), Durability::Somewhere, 7);
    }
    let forgotten = (0..20).map(key).find(|key| token.dependencies.seen(key).is_none());
    let forgotten = forgotten.expect("there is no room for all");
    token.dependencies.forget_before(7);
    assert_eq!(token.dependencies.floor(&forgotten), Floor::All);
    token.dependencies.forget_before(8);
    assert_eq!(token.dependencies.floor(&forgotten), Floor::Any);
}

#[test]
fn fully_replicated_versions_are_not_tracked() {
    let mut token = Token::new();
    token.dependencies.add(&key(1), &stamp(5), Durability::Somewhere, 7);
    token.dependencies.add(&key(1), &stamp(4), Durability::Everywhere, 7);
    assert_eq!(token.dependencies.seen(&key(1)), Some(stamp(5)), "an older version everywhere is not enough");
    token.dependencies.add(&key(1), &stamp(5), Durability::Everywhere, 7);
    assert_eq!(token.dependencies.seen(&key(1)), None);
    assert_eq!(token.to_bytes().len(), 11);
    assert_eq!(
        token.dependencies.latest(),
        HybridStamp::new(5, 0).expect("a small number"),
        "what follows is later"
    );
}

#[test]
fn the_later_version_is_kept() {
    let mut one = Token::new();
    let mut other = Token::new();
    one.dependencies.add(&key(1), &stamp(5), Durability::Quorum, 7);
    other.dependencies.add(&key(1), &stamp(9), Durability::Somewhere, 7);
    let vector = |counts: &[(u128, u64)]| {
        let counts = counts.iter().map(|(store, count)| (StoreId::new(*store), *count));
        Seen::Dots(Box::new(VersionVector::from_counts(counts).expect("few actors")))
    };
    one.dependencies.add(&key(2), &vector(&[(1, 3), (2, 1)]), Durability::Quorum, 7);
    other.dependencies.add(&key(2), &vector(&[(1, 2), (3, 4)]), Durability::Quorum, 7);
    let mut both = one.clone();
    both.merge(&other);
    other.merge(&one);
    assert_eq!(both, other);
    assert_eq!(both.dependencies.seen(&key(1)), Some(stamp(9)));
    assert_eq!(both.dependencies.seen(&key(2)), Some(vector(&[(1, 3), (2, 1), (3, 4)])));
    assert_eq!(both.dependencies.latest(), HybridStamp::new(9, 0).expect("a small number"));
}
