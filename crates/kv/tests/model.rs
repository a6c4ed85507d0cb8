//! Compares the store with a list of maps, one for each revision, across compactions, snapshots and restarts.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quorate_kv::{Bytes, Error, Handle, Keys, Kv, Limits, Op, Txn};

use crate::disk::start;

/// For each key: its value, version and creation.
type Map = BTreeMap<Bytes, (Bytes, u64, u64)>;

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn scans_and_watches_match_the_model(steps in proptest::collection::vec((0..20u8, 0..6u8, 0..7u8), 60), is_on_disk: bool) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(run(steps, is_on_disk));
    }
}

async fn run(steps: Vec<(u8, u8, u8)>, is_on_disk: bool) {
    let directory = tempfile::tempdir().unwrap();
    let (mut member, mut maps) = (start(directory.path(), is_on_disk).await.unwrap(), vec![Map::new(); 2]);
    member.set_limits(Limits::default().with_history_bytes_max(2000)).await.unwrap();
    for (kind, a, b) in steps {
        let (mut map, revision) = (maps.last().unwrap().clone(), maps.len() as u64);
        match kind {
            0..10 => {
                let (version, created) = map.get(&[a][..]).map_or((0, revision), |old| (old.1, old.2));
                map.insert(vec![a].into(), (vec![b].into(), version + 1, created));
                member.put([a], [b]).await.unwrap();
            }
            10..14 => {
                map.retain(|key, _| !(a..b).contains(&key[0]));
                member.delete(Keys::range([a], [b])).await.unwrap();
            }
            14 => {
                let txn = Txn::new().then(Op::delete([a])).then(Op::put_with_lease([a + 1], "", 1.into()));
                assert_eq!(member.txn(txn).await, Err(Error::LeaseNotFound(1.into())));
            }
            15 | 16 => drop(member.node().snapshot().await.unwrap()),
            17 => {
                member.shutdown().await;
                member = start(directory.path(), is_on_disk).await.unwrap();
            }
            _ => compare(&member, &maps).await,
        }
        maps.extend((Some(&map) != maps.last()).then_some(map));
    }
    compare(&member, &maps).await;
}

async fn compare(kv: &Kv, maps: &[Map]) {
    let usage = kv.usage().await.unwrap();
    let (oldest, keys) = (usage.oldest_revision, maps.last().unwrap().len() as u64);
    assert_eq!((usage.revision + 1, usage.keys, usage.bytes), (maps.len() as u64, keys, keys * 130));
    assert!(usage.history_bytes <= 2000);
    assert!(matches!(kv.scan(Keys::all()).at(oldest - 1).all().await, Err(Error::Compacted { .. })));
    let mut watch = kv.watch_from(Keys::all(), oldest);
    for revision in oldest..=usage.revision {
        let entries = kv.scan(Keys::all()).at(revision).page_size(2).all().await.unwrap();
        let found = entries.into_iter().map(|it| (it.key, (it.value, it.version, it.create_revision)));
        let (mut before, after) = (maps[revision as usize - 1].clone(), &maps[revision as usize]);
        assert_eq!(Map::from_iter(found), *after);
        for change in if revision > 1 { watch.next().await.unwrap() } else { Vec::new() } {
            assert_eq!(change.revision, revision);
            match change.entry {
                Some(it) => drop(before.insert(it.key, (it.value, it.version, it.create_revision))),
                None => drop(before.remove(&change.key).unwrap()),
            }
        }
        assert_eq!(before, *after);
    }
}
