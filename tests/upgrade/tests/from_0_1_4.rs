//! Rolling upgrades from release 0.1.4.

extern crate v0_1_4 as released;

mod data_types;
mod styles;

/// Whether the release opens a file that the current version has used.
const CAN_DOWNGRADE: bool = true;
/// Whether the release takes part in `remove_node` and `add_node`.
const HAS_PROCEDURES: bool = true;

#[cfg(unix)]
#[test]
fn the_release_replays_a_journal_that_a_crash_of_the_current_version_has_left() {
    use current::storage::{Key, KeyspaceId, Redb, RedbOptions, Storage, Write};

    let directory = tempfile::tempdir().unwrap();
    let [running, crashed] = ["running", "crashed"].map(|name| directory.path().join(name));
    let mut storage = Redb::open_with(&running, RedbOptions::default().journal(true)).unwrap();
    let write = Write::Record { key: Key::new(KeyspaceId::new(1), "alice"), record: Some("1000".into()) };
    storage.write(&[write]).and_then(|()| storage.sync()).unwrap();
    std::fs::copy(&running, &crashed).unwrap();

    let key = released::Key::new(released::KeyspaceId::new(1), "alice");
    let record = released::Storage::get(&released::Redb::open(crashed).unwrap(), &key).unwrap();
    assert_eq!(record, Some("1000".into()));
}
