use redb::ReadableTableMetadata;

use super::*;

/// Applies the operations to both stores, and flushes.
pub(super) fn write(model: &mut Model, store: &mut Store, operations: impl Iterator<Item = Op>) {
    let commands = Vec::from_iter(operations.map(|op| StoreCommand(Command::Txn(Txn::new().then(op)))));
    let context = vec![ApplyContext::default(); commands.len()];
    model.memory.apply_with(commands.clone(), &context);
    store.machine.apply(commands, &context).and_then(|_| flush(store)).unwrap();
}

/// A copy of the open file is what a crash leaves.
pub(super) fn crashed(model: &Model) -> PathBuf {
    let copy = model.path.with_extension("copy");
    fs::copy(&model.path, &copy).unwrap();
    copy
}

pub(super) fn stats(path: &Path, name: &str) -> redb::TableStats {
    raw(path).begin_read().unwrap().open_table(table(name)).unwrap().stats().unwrap()
}

#[test]
fn a_file_keeps_format_2_until_version_2_and_then_converts_in_steps_that_survive_a_crash() {
    let mut model = Model::new(1);
    let mut store = model.open();
    let put = |key: u16| Op::put(key.to_be_bytes(), vec![key as u8; 1000]);
    write(&mut model, &mut store, (0..900).map(put));
    let before = crashed(&model);
    assert_eq!(examine(&before, false, &mut drop).unwrap().format, 2);
    let mut leaves = stats(&before, "keys").leaf_pages();

    model.commit_version_2(&mut store).unwrap();
    for step in 0..4 {
        // These keys lie before and after the point that the conversion has reached.
        write(
            &mut model,
            &mut store,
            [put(step), put(500 + step), Op::delete((880 + step).to_be_bytes())].into_iter(),
        );
        let copy = crashed(&model);
        drop(store);
        fs::copy(&copy, &model.path).unwrap();
        let found = examine(&copy, true, &mut drop).unwrap();
        assert_eq!((found.format, found.digest), (3, model.memory.state_digest()));
        let fewer = stats(&copy, "keys").leaf_pages();
        assert!(fewer < leaves && (fewer < 20) == (step == 3), "step {step}: {fewer} of {leaves} leaves");
        leaves = fewer;
        store = model.open();
    }
    model.compare(&store).unwrap();
}

#[test]
fn overwrites_and_deletions_free_the_space_of_dead_values() {
    for seed in seeds(1) {
        let mut model = Model::new(seed);
        let mut store = model.open();
        model.commit_version_2(&mut store).unwrap();
        let limits = StoreCommand(Command::SetLimits(Limits::default().with_history_bytes_max(0)));
        model.memory.apply(vec![limits.clone()]);
        store.machine.apply(vec![limits], &[ApplyContext::default()]).unwrap();
        let put = |key: u64, round: u8| Op::put(key.to_be_bytes(), vec![round; 150 + key as usize % 100]);
        write(&mut model, &mut store, (0..1500).map(|key| put(key, 0)));
        let live_bytes = stats(&crashed(&model), "values").stored_bytes();
        let mut rng = model.rng.fork();
        for round in 1..10 {
            write(&mut model, &mut store, (0..300).map(|_| put(rng.range(0..1500), round)));
        }
        assert!(stats(&crashed(&model), "values").stored_bytes() <= live_bytes * 3 / 2);
        model.compare(&store).unwrap();
        write(&mut model, &mut store, (0..1500_u64).map(|key| Op::delete(key.to_be_bytes())));
        let copy = crashed(&model);
        assert_eq!(["values", "segments"].map(|name| stats(&copy, name).stored_bytes()), [0, 0]);
    }
}

#[test]
fn a_missing_block_of_values_is_damage() {
    let mut model = Model::new(1);
    drop(model.filled());
    let database = raw(&model.path);
    let transaction = database.begin_write().unwrap();
    transaction.open_table(table("values")).unwrap().pop_first().unwrap().unwrap();
    transaction.commit().unwrap();
    drop(database);
    assert!(is_corruption(&scrub(&mut model.open()).unwrap_err()));
    assert!(is_corruption(&model.compare(&model.open()).unwrap_err()));
}

#[test]
fn the_layout_of_format_3_is_frozen() {
    let mut model = Model::new(1);
    let mut store = model.open();
    model.commit_version_2(&mut store).unwrap();
    write(&mut model, &mut store, ["a", "b", "c", "d"].map(|key| Op::put(key, [0xee; 130])).into_iter());
    write(&mut model, &mut store, [Op::put("b", "short")].into_iter());
    drop(store);
    assert!(fs::read(&model.path).unwrap().starts_with(b"quorate-kv file\x03"));
    let mut rows = dump(&model.path);
    rows.retain(|row| !row.starts_with("history") && !row.starts_with("state"));
    let rows = Vec::from_iter(rows.iter().map(|row| row.replace(&"ee".repeat(130), "V")));
    assert_eq!(
        rows,
        [
            "attached 66 f6224579",
            "head  01c88fb1fde4f6f291e50101",
            "head 76616c756573 01040005ee6826",
            "keys 6b61 00008901406d676e",
            "keys 6b62 01060302000573686f7274f89de0df",
            "keys 6b63 00028901bb2d90fd",
            "keys 6b64 000389018c76a4a0",
            "segments 0000000000000000 01a40489010101965b84c1",
            "values 0000000000000003 04000a009e003201c601080000000000000000000001020201008201V\
             080000000000000000000101030301008201V080000000000000000000201040401008201V\
             080000000000000000000301050501008201V3c264722"
        ]
    );
}

/// What `reclaim_space` does.
pub(super) fn rewrite(store: &mut Store) {
    flush(store).unwrap();
    store.machine.state.tables.database.as_mut().unwrap().rewrite().unwrap().unwrap();
}

pub(super) fn format(model: &Model) -> u8 {
    examine(&crashed(model), true, &mut drop).unwrap().format
}

pub(super) fn puts(keys: std::ops::Range<u16>, byte: u8) -> impl Iterator<Item = Op> {
    keys.map(move |key| Op::put(key.to_be_bytes(), vec![byte; 200]))
}

#[test]
fn rewrites_and_restores_give_a_file_the_format_of_its_rows() {
    let mut model = Model::new(1);
    let mut store = model.open();
    write(&mut model, &mut store, puts(0..50, 1));
    rewrite(&mut store);
    model.restore(&mut store).unwrap();
    assert_eq!(format(&model), 2);
    let backup = model.memory.snapshot();

    model.commit_version_2(&mut store).unwrap();
    rewrite(&mut store);
    assert_eq!(format(&model), 3);
    let upgraded = model.memory.snapshot();

    model.commit_version_3(&mut store).unwrap();
    rewrite(&mut store);
    assert_eq!(format(&model), 4);
    let latest = model.memory.snapshot();
    for (snapshot, expected) in [(backup, 2), (latest, 4), (upgraded, 3)] {
        model.memory.restore(snapshot).unwrap();
        model.restore(&mut store).unwrap();
        write(&mut model, &mut store, puts(20..70, 2));
        assert_eq!(format(&model), expected);
        model.compare(&store).unwrap();
    }
}

#[test]
fn a_snapshot_in_progress_outlasts_the_reclaiming_of_its_values() {
    let mut model = Model::new(1);
    let mut store = model.open();
    model.commit_version_2(&mut store).unwrap();
    write(&mut model, &mut store, puts(0..100, 1));
    let expected = model.memory.snapshot();
    let snapshot = store.machine.snapshot().unwrap();
    for byte in 2..5 {
        write(&mut model, &mut store, puts(0..100, byte));
    }
    assert!(snapshot.into_bytes().unwrap() == expected);
}

#[test]
fn a_lost_account_of_a_segment_is_damage_and_frees_no_live_value() {
    let mut model = Model::new(1);
    let mut store = model.open();
    model.commit_version_2(&mut store).unwrap();
    write(&mut model, &mut store, puts(0..100, 1));
    drop(store);
    let database = raw(&model.path);
    let transaction = database.begin_write().unwrap();
    transaction.open_table(table("segments")).unwrap().pop_first().unwrap().unwrap();
    transaction.commit().unwrap();
    drop(database);

    let mut store = model.open();
    let delete = StoreCommand(Command::Txn(Txn::new().then(Op::delete([0, 1]))));
    store.machine.apply(vec![delete], &[ApplyContext::default()]).unwrap();
    assert!(is_corruption(&flush(&mut store).unwrap_err()));
    drop(store);
    model.compare(&model.open()).unwrap();
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn many_segments_survive_the_conversion_crashes_rewrites_and_restores() {
    for seed in seeds(1) {
        let mut model = Model::new(seed);
        let mut rng = model.rng.fork();
        let mut store = model.open();
        for round in 0..12 {
            if round == 2 {
                model.commit_version_2(&mut store).unwrap();
            }
            if round == 6 {
                model.commit_version_3(&mut store).unwrap();
            }
            let count = if round < 2 { 1500 } else { [5, 60, 1200][round % 3] };
            let operations = (0..count).map(|_| {
                let key = (rng.index(2000) as u16).to_be_bytes();
                match rng.index(20) {
                    0..3 => Op::delete(key),
                    // The records lie on both sides of each bound of the value log.
                    3 => Op::put(key, vec![round as u8; 3980 + rng.index(30)]),
                    _ => Op::put(key, vec![round as u8; 110 + rng.index(60)]),
                }
            });
            write(&mut model, &mut store, operations);
            match rng.index(8) {
                0 => rewrite(&mut store),
                1 => model.restore(&mut store).unwrap(),
                _ => {
                    let copy = crashed(&model);
                    drop(store);
                    fs::rename(copy, &model.path).unwrap();
                    store = model.open();
                }
            }
            model.compare(&store).unwrap();
        }
        scrub(&mut store).unwrap();
    }
}

fn all_changes(store: &Store, keys: &Keys, from: u64) -> Vec<crate::Change> {
    let mut found = Vec::new();
    let mut position = Some((from, Bytes::new()));
    while let Some(from) = position {
        let reply = store.query(StoreQuery(Query::History { keys: keys.clone(), from })).0;
        let Reply::History { changes, next, .. } = reply else { panic!("{reply:?}") };
        found.extend(changes);
        position = next;
    }
    found
}

#[test]
fn a_quiet_watch_misses_no_change_through_expiries_refusals_compactions_and_flushes() {
    for seed in seeds(1) {
        let mut model = Model::new(seed);
        let mut store = model.open();
        for round in 0..8 {
            model.apply(&mut store, 40).unwrap();
            if round % 3 == 1 {
                flush(&mut store).unwrap();
            }
            let usage = store.usage();
            let from =
                model.rng.range(usage.oldest_revision..usage.oldest_revision.midpoint(usage.revision) + 1);
            let all = all_changes(&store, &Keys::all(), from);
            for key in 0..60 {
                let keys = Keys::one([key]);
                let expected =
                    Vec::from_iter(all.iter().filter(|change| keys.contains(&change.key)).cloned());
                assert_eq!(all_changes(&store, &keys, from), expected);
            }
        }
    }
}
