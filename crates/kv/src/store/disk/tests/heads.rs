//! Format 4, whose pointers have the heads of their records.

use super::value_log::{crashed, format, puts, rewrite, stats, write};
use super::*;
use crate::store::disk::table::checksum;

fn in_format_4(model: &mut Model) -> Store {
    let mut store = model.open();
    model.commit_version_2(&mut store).unwrap();
    model.commit_version_3(&mut store).unwrap();
    store
}

/// Opens a copy of the file that has lost its value log, so that each read of a value fails.
fn without_values(model: &Model) -> Store {
    let copy = crashed(model);
    let database = raw(&copy);
    let transaction = database.begin_write().unwrap();
    transaction.open_table(table("values")).unwrap().retain(|_, _| false).unwrap();
    transaction.commit().unwrap();
    drop(database);
    Store::open(&copy, 1 << 20).unwrap()
}

fn answer(store: &Store, query: &Query) -> Reply {
    store.query(StoreQuery(query.clone())).0
}

fn is_refused(store: &Store, query: &Query) -> bool {
    matches!(answer(store, query), Reply::Refused(Refusal::Storage(_)))
}

fn comparison(condition: Condition) -> Query {
    Query::Txn(ReadOnlyTxn(Txn::new().when(condition)))
}

#[test]
fn a_count_a_scan_of_keys_and_a_comparison_of_revisions_read_no_value() {
    let mut model = Model::new(1);
    let mut store = in_format_4(&mut model);
    write(&mut model, &mut store, puts(0..20, 1).chain([Op::put("large", [1; 50_000])]));
    assert!(stats(&crashed(&model), "keys").stored_bytes() < 1000, "no value is in the leaves");

    let copy = without_values(&model);
    let count = Query::Count { keys: Keys::all(), earlier: None };
    let is_current = comparison(Condition::mod_revision("large", Compare::Equal, 22));
    for query in [count, keys_only(None), is_current, comparison(Condition::exists([0, 1]))] {
        assert_eq!(answer(&copy, &query), answer(&model.memory, &query));
    }
    assert!(is_refused(&copy, &Query::Get("large".into())));
}

#[test]
fn a_file_keeps_format_3_until_version_3_and_its_pointers_until_a_rewrite() {
    let mut model = Model::new(1);
    let mut store = model.open();
    model.commit_version_2(&mut store).unwrap();
    write(&mut model, &mut store, puts(0..20, 1).chain([Op::put("large", [1; 5000])]));
    assert_eq!(format(&model), 3);

    model.commit_version_3(&mut store).unwrap();
    write(&mut model, &mut store, puts(10..30, 2));
    assert_eq!(format(&model), 4);
    model.compare(&Store::open(crashed(&model), 1 << 20).unwrap()).unwrap();
    assert!(is_refused(&without_values(&model), &keys_only(None)), "an older pointer is followed");

    rewrite(&mut store);
    assert_eq!(answer(&without_values(&model), &keys_only(None)), answer(&model.memory, &keys_only(None)));
    model.compare(&store).unwrap();
}

#[test]
fn a_large_value_is_freed_by_the_write_that_replaces_it() {
    let mut model = Model::new(1);
    let mut store = in_format_4(&mut model);
    for round in 0..3 {
        write(&mut model, &mut store, (0..4).map(|key| Op::put([key], [round; 5000])));
        assert!((20_000..21_000).contains(&stats(&crashed(&model), "values").stored_bytes()));
    }
    model.compare(&store).unwrap();
    write(&mut model, &mut store, [Op::delete(Keys::all())].into_iter());
    let copy = crashed(&model);
    assert_eq!(["values", "segments"].map(|name| stats(&copy, name).stored_bytes()), [0, 0]);
}

#[test]
fn a_changed_head_is_damage() {
    let mut model = Model::new(1);
    let mut store = in_format_4(&mut model);
    write(&mut model, &mut store, [Op::put("a", [1; 200])].into_iter());
    drop(store);
    let database = raw(&model.path);
    let transaction = database.begin_write().unwrap();
    let mut keys = transaction.open_table(table("keys")).unwrap();
    let mut pointer = keys.pop_last().unwrap().unwrap().1.value().to_vec();
    // The revision follows the zero, the number, two bytes of length and the value's checksum.
    pointer[8] += 1;
    keys.insert(&b"ka"[..], &pointer[..]).unwrap();
    drop(keys);
    transaction.commit().unwrap();
    drop(database);

    assert!(is_refused(&model.open(), &keys_only(None)));
    assert!(is_refused(&model.open(), &comparison(Condition::exists("a"))));
    assert!(is_corruption(&scrub(&mut model.open()).unwrap_err()));
    assert!(is_corruption(&examine(&model.path, true, &mut drop).unwrap_err()));
}

#[test]
fn the_layout_of_format_4_is_frozen() {
    let mut model = Model::new(1);
    let mut store = in_format_4(&mut model);
    write(&mut model, &mut store, [Op::put("a", [0xee; 130]), Op::put("b", [0xee; 5000])].into_iter());
    drop(store);
    assert!(fs::read(&model.path).unwrap().starts_with(b"quorate-kv file\x04"));

    // The test of format 3 freezes the checksums' function.
    let pointer = |key: &[u8], place: &[u8], head: &[u8], value_bytes: usize| {
        let record = [&[1][..], head, &vec![0xee; value_bytes][..]].concat();
        let fields = [&[0][..], place, &checksum(key, &record)[..], head].concat();
        let stored = [&fields[..], &checksum(key, &fields)[..]].concat();
        format!("keys {} {}", hex(key), hex(&stored))
    };
    let small = pointer(b"ka", b"\0\x89\x01", b"\x02\x02\x01\0\x82\x01", 130);
    let place = b"\x81\x80\x80\x80\x80\x80\x80\x80\x80\x01\x8f\x27";
    let large = pointer(b"kb", place, b"\x03\x03\x01\0\x88\x27", 5000);
    let rows = dump(&model.path);
    let starts = ["attached 67 ", "values 0000000000000000 ", "values 8000000000000001 01000400080000"];
    for start in starts.into_iter().chain([small.as_str(), large.as_str()]) {
        assert!(rows.iter().any(|row| row.starts_with(start)), "{start}");
    }
}
