//! Rolling upgrades from release 0.1.3.

extern crate v0_1_3 as released;

mod styles;
mod without_data_types;

/// Whether the release opens a file that the current version has used.
const CAN_DOWNGRADE: bool = true;
/// Whether the release takes part in `remove_node` and `add_node`.
const HAS_PROCEDURES: bool = true;

#[cfg(unix)]
#[test]
fn the_release_refuses_a_file_with_a_journal_and_opens_it_once_that_is_empty() {
    use current::storage::{Key, KeyspaceId, Redb, RedbOptions, Storage, Write};

    let directory = tempfile::tempdir().unwrap();
    let [closed, crashed] = ["closed", "crashed"].map(|name| directory.path().join(name));
    let mut storage = Redb::open_with(&closed, RedbOptions::default().journal(true)).unwrap();
    let write = Write::Record { key: Key::new(KeyspaceId::new(1), "alice"), record: Some("1000".into()) };
    storage.write(&[write]).and_then(|()| storage.sync()).unwrap();
    std::fs::copy(&closed, &crashed).unwrap();
    drop(storage);

    // A `Cluster` would set a damaged file aside, and start empty.
    let refusal = released::Redb::open(&crashed).unwrap_err();
    assert!(matches!(refusal, released::storage::StorageError::Failed { .. }), "{refusal}");
    assert!(refusal.to_string().contains("identity has key type () and value type u128"), "{refusal}");
    drop(Redb::open(&crashed).unwrap());

    for file in [closed, crashed] {
        let key = released::Key::new(released::KeyspaceId::new(1), "alice");
        let record = released::Storage::get(&released::Redb::open(file).unwrap(), &key).unwrap();
        assert_eq!(record, Some("1000".into()));
    }
}
