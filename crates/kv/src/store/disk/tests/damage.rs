use quorate_test_support::harm::Harm;

use super::*;
use crate::store::view::View;

#[test]
fn after_any_damage_each_answer_is_right_or_reports_corruption_and_a_restore_heals() {
    for seed in seeds(24) {
        let mut model = Model::new(seed);
        let mut store = Store::open_healing(&model.path, [0, 8 << 20][model.rng.index(2)]).unwrap();
        for _ in 0..2 {
            model.apply(&mut store, 50).and_then(|()| flush(&mut store)).unwrap();
        }
        let harm = Harm::ALL[[0, 0, 0, 0, 1, 1, 2, 3][seed as usize % 8]];
        let mut is_verified = false;
        // The store is running, has crashed, or has stopped.
        if seed % 3 == 0 {
            harm.apply(&model.path, &mut model.rng);
        } else {
            let crashed = fs::read(&model.path).unwrap();
            drop(store);
            if seed % 3 == 1 {
                fs::write(&model.path, crashed).unwrap();
            }
            harm.apply(&model.path, &mut model.rng);
            let examined = examine(&model.path, true, &mut drop);
            is_verified =
                examined.inspect_err(|error| assert!(is_corruption(error) || harm == Harm::Delete)).is_ok();
            store = model.open();
            assert!(store.machine.is_at_known_path());
        }
        if !matches!(store.machine.checkpoint(), Ok(None)) {
            let used = (0..2).try_for_each(|_| {
                model.compare(&store)?;
                model.apply(&mut store, 20)?;
                flush(&mut store).and_then(|()| scrub(&mut store))
            });
            let Err(error) = used else {
                assert!(harm != Harm::Delete);
                continue;
            };
            assert!(is_corruption(&error) && !is_verified, "{error}");
            assert!(
                is_corruption(&store.machine.check_damage().unwrap_err())
                    && store.machine.snapshot().is_err()
            );
        }
        let damaged = fs::read(&model.path).ok().filter(|_| store.machine.check_damage().is_err());
        model.restore(&mut store).and_then(|()| model.compare(&store)).unwrap();
        assert!(fs::read(model.path.with_extension("damaged-1")).ok() == damaged);
    }
}

#[test]
fn a_migration_does_not_accept_damage() {
    for seed in seeds(12) {
        let mut model = Model::new(seed);
        model.apply(&mut Store::in_memory(), 100).unwrap();
        model.write_format_1();
        Harm::ALL[seed as usize % 3].apply(&model.path, &mut model.rng);
        let damaged = fs::read(&model.path).unwrap();
        match Store::open(&model.path, 0) {
            // The node notices that an empty store is behind its log.
            Ok(store) if store.machine.checkpoint().unwrap().is_none() => {
                assert_eq!(store.machine.state.usage.revision, 1)
            }
            Ok(store) => model.compare(&store).unwrap(),
            Err(error) => {
                // Without redb's magic and version, nothing shows whose file it is.
                let is_redb = damaged.starts_with(b"redb\x1a\n\xa9\r\n")
                    && [64, 192].map(|at| damaged.get(at)) == [Some(&3); 2];
                assert!(is_corruption(&error) || !is_redb, "{error}");
                assert!(fs::read(&model.path).unwrap() == damaged);
            }
        }
    }
}

#[test]
fn the_scrub_and_a_snapshot_find_a_missing_row_and_a_read_finds_a_moved_one() {
    let mut model = Model::new(1);
    drop(model.filled());
    for is_moved in [false, true] {
        let database = raw(&model.path);
        let transaction = database.begin_write().unwrap();
        let mut keys = transaction.open_table(table("keys")).unwrap();
        let value = keys.pop_last().unwrap().unwrap().1.value().to_vec();
        if is_moved {
            keys.insert(&b"kmoved"[..], &value[..]).unwrap();
        }
        drop(keys);
        transaction.commit().unwrap();
        drop(database);
        assert!(is_corruption(&scrub(&mut model.open()).unwrap_err()));
        assert!(is_corruption(&examine(&model.path, true, &mut drop).unwrap_err()));
        let store = model.open();
        assert_eq!(store.machine.state.entry(&"moved".into()).is_err(), is_moved);
        assert!(
            store.machine.snapshot().and_then(|view| view.into_bytes()).is_err()
                && store.machine.check_damage().is_err()
        );
    }
    model.restore(&mut model.open()).unwrap();
    assert!(model.path.with_extension("damaged-1").exists(), "a restart has not hidden the damage");
}

#[test]
fn the_scrub_finds_what_the_cache_hides_and_the_fourth_repair_is_refused() {
    let mut model = Model::new(1);
    let mut store = Store::open(&model.path, 64 << 20).unwrap();
    model.apply(&mut store, 50).and_then(|()| flush(&mut store)).unwrap();
    for repairs in 0..4 {
        scrub(&mut store).unwrap();
        let mut bytes = fs::read(&model.path).unwrap();
        bytes[3 * 4096..].fill(0);
        fs::write(&model.path, bytes).unwrap();
        model.compare(&store).unwrap();
        assert!(is_corruption(&scrub(&mut store).unwrap_err()));
        match model.restore(&mut store) {
            Ok(()) => assert!(repairs < 3),
            Err(error) => {
                assert!(repairs == 3 && !is_corruption(&error) && error.to_string().contains("remove"))
            }
        }
    }
}

#[test]
fn a_wrong_path_a_foreign_file_and_a_newer_format_do_not_heal() {
    let mut model = Model::new(1);
    for _ in 0..2 {
        assert!(!model.open().machine.is_at_known_path());
    }
    drop(model.filled());
    assert!(!Store::open(&model.path, 0).unwrap().machine.is_at_known_path());
    let mut newer = fs::read(&model.path).unwrap();
    newer[15] = 5;
    let checksum = xxhash_rust::xxh3::xxh3_64(&newer[..4092]) as u32;
    newer[4092..4096].copy_from_slice(&checksum.to_le_bytes());
    let other = model.path.with_file_name("other");
    let transaction = redb::Database::create(&other).unwrap().begin_write().unwrap();
    transaction.open_table(table("users")).unwrap();
    transaction.commit().unwrap();
    for bytes in [newer, b"notes".to_vec(), fs::read(other).unwrap()] {
        fs::write(&model.path, &bytes).unwrap();
        assert!(Store::open_healing(&model.path, 0).unwrap_err().to_string().contains("another program"));
        assert!(fs::read(&model.path).unwrap() == bytes);
    }
    fs::write(&model.path, [0; 20_000]).unwrap();
    assert!(is_corruption(&Store::open(&model.path, 0).unwrap_err()));
    assert!(is_corruption(&model.open().machine.checkpoint().unwrap_err()));
}

#[test]
fn the_scrub_mends_headers_and_checksums() {
    let mut model = Model::new(1);
    let mut store = model.filled();
    let intact = fs::read(&model.path).unwrap();
    for block in 0..3 {
        let mut bytes = intact.clone();
        bytes[block * 4096..][..4096].fill(0);
        fs::write(&model.path, bytes).and_then(|()| scrub(&mut store)).unwrap();
        assert!(fs::read(&model.path).unwrap() == intact);
    }
}

#[test]
fn the_scrub_reports_a_cached_bad_page_only_if_it_is_in_use() {
    for is_live in [false, true] {
        let mut model = Model::new(1);
        let mut store = Store::open(&model.path, 64 << 20).unwrap();
        model.apply(&mut store, 80).unwrap();
        let value = Bytes::from([vec![1; 200_000], b"THE END".to_vec()].concat());
        for value in [Some(value), None].into_iter().take(if is_live { 1 } else { 2 }) {
            store.machine.state.tables.set(b"kz"[..].into(), value).unwrap();
            store.machine.state.tables.keep();
            flush(&mut store).and_then(|()| scrub(&mut store)).unwrap();
        }
        let mut bytes = fs::read(&model.path).unwrap();
        let at = bytes.windows(7).position(|text| text == b"THE END").unwrap();
        bytes[at] ^= 1;
        fs::write(&model.path, bytes).unwrap();
        assert_eq!(store.machine.state.tables.get(b"kz").unwrap().is_some(), is_live);
        assert_eq!(scrub(&mut store).err().map(|error| is_corruption(&error)), is_live.then_some(true));
        if !is_live {
            model.apply(&mut store, 20).and_then(|()| flush(&mut store)).unwrap();
            drop(store);
            model.compare(&model.open()).unwrap();
        }
    }
}

#[test]
fn the_newer_header_counts_and_garbage_over_both_is_damage() {
    let mut model = Model::new(1);
    drop(model.filled());
    let old = fs::read(&model.path).unwrap();
    for copy in [0..4096, 4096..8192] {
        drop(model.filled());
        let mut bytes = fs::read(&model.path).unwrap();
        bytes[copy].copy_from_slice(&old[..4096]);
        fs::write(&model.path, bytes).unwrap();
        model.compare(&model.open()).unwrap();
    }
    fs::write(&model.path, [&[0xff; 8192], &old[8192..]].concat()).unwrap();
    assert!(is_corruption(&examine(&model.path, true, &mut drop).unwrap_err()));
    assert!(is_corruption(&model.open().machine.checkpoint().unwrap_err()));
    fs::write(model.path.with_extension("marker"), "").unwrap();
    assert!(Store::open_healing(&model.path, 0).unwrap_err().to_string().contains("another program"));
}
