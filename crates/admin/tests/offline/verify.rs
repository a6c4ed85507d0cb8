use quorate_test_support::releases;

use super::*;

#[test]
fn the_data_of_each_release_is_read_and_stays_as_it_is() {
    for (release, data) in releases::since("590fed3").map(Data).enumerate() {
        fs::remove_file(data.path("raft-2/lock")).unwrap();
        data.unchanged("", || {
            data.expect("verify raft-2", OK);
            let group = &data.expect("inspect raft-2", INSPECTED)["groups"][0];
            assert!(
                group["node"] == "2" && group["role"] == "voter" && group["members"][2]["id"] == "3",
                "{group}"
            );
            assert!(group["last"]["index"].as_u64() > Some(100) && group["quarantined"] == false);
            if release >= 1 {
                data.expect("verify raft-sessions", OK);
                data.expect("verify raft-database", UNCHECKED);
                assert!(data.expect("inspect raft.backup", OK)["backup"]["last"]["index"].as_u64() > Some(0));
                let shared = data.expect("verify sharded/node-1", OK);
                assert!(shared["groups"][1]["role"] == "voter", "{shared}");
            }
            if release >= 2 {
                assert_eq!(data.expect("verify kv-disk --store kv.redb", OK)["store"]["revision"], 25);
            }
        });
    }
}

#[test]
fn each_kind_of_damage_to_each_kind_of_file_is_found() {
    let data = Data::released();
    let files = [
        ("kv-memory", "store", DAMAGED),
        ("kv-memory", "00000001.segment", DAMAGED),
        ("kv-memory", "parts-0-m-1-1f.sealed", DAMAGED),
        ("kv-memory", "parts-0-p-w56e1de8914f5153c.1f-c00-f37.sealed", DAMAGED),
        ("raft-1", "snapshot-0-1-91.sealed", DAMAGED),
        // This log still has all the entries that its snapshot covers.
        ("sharded/node-1", "snapshot-2-2-42.sealed", OK),
        // Only the database knows which session file it needs.
        ("idle-sessions/raft-database", "parts-0-s-71.sealed", UNCHECKED),
    ];
    let faults: [fn(&mut Vec<u8>, usize); 3] =
        [|bytes, at| bytes[at] ^= 1, |bytes, at| bytes[at / 2..at].fill(0), |bytes, at| bytes.truncate(at)];
    for (directory, file, if_deleted) in files {
        let name = format!("{directory}/{file}");
        let intact = fs::read(data.path(&name)).unwrap();
        for fault in faults {
            data.edit(&name, |bytes| fault(bytes, (intact.len() - 1).min(1000)));
            data.unchanged(directory, || {
                let found = data.expect(&format!("verify {directory}"), DAMAGED);
                assert!(found["problems"][0]["message"].as_str().unwrap().contains(file), "{found}");
                data.expect(&format!("recover {directory} --yes"), DAMAGED);
            });
            fs::write(data.path(&name), &intact).unwrap();
        }
        fs::remove_file(data.path(&name)).unwrap();
        data.expect(&format!("verify {directory}"), if_deleted);
        fs::write(data.path(&name), &intact).unwrap();
    }
}

#[test]
fn any_flipped_byte_or_truncation_of_a_backup_is_damage() {
    use quorate_raft::recovery::offline::{BackupFile, verify_backup};
    let data = Data::released();
    let intact = fs::read(data.path("raft.backup")).unwrap();
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 1 << (at % 8);
        for bytes in [&flipped, &intact[..at]] {
            let file = data.path(&format!("copy-{at}-{}", bytes.len()));
            fs::write(&file, bytes).unwrap();
            assert!(matches!(verify_backup(&file, &|_| ()), Ok(BackupFile::Damaged)), "{at}");
        }
    }
}

#[test]
fn a_newer_format_a_wrong_path_and_an_io_error_are_not_damage() {
    let data = Data::released();
    data.edit("raft-1/store", |bytes| {
        bytes[12] = 99;
        let checksum = crc32c::crc32c(&bytes[12..]);
        bytes[8..12].copy_from_slice(&checksum.to_le_bytes());
    });
    data.edit("raft.backup", |bytes| {
        bytes[20] = 99;
        bytes.truncate(bytes.len() - 4);
        bytes.extend(crc32c::crc32c(bytes).to_le_bytes());
    });
    fs::copy(data.path("raft-1/00000001.segment"), data.path("raft-2/00000009.segment")).unwrap();
    fs::create_dir(data.path("raft-3/00000009.segment")).unwrap();
    fs::create_dir(data.path("empty")).unwrap();
    data.unchanged("", || {
        for command in ["verify", "inspect", "recover --yes"] {
            data.expect(&format!("{command} raft-1"), NEWER);
            data.expect(&format!("{command} raft-3"), (7, "io_error"));
            for path in [
                "mis/typed",
                "empty",
                "raft-2",
                "kv.redb",
                "kv-disk --store typo",
                "raft-locks --store kv.redb",
            ] {
                data.expect(&format!("{command} {path}"), WRONG_PATH);
            }
        }
        data.expect("verify raft.backup", NEWER);
        for foreign in [
            "broker",
            "events",
            "wal",
            "stored-hints",
            "kv-disk --store quorum-1.redb",
            "kv-disk --store kv.backup",
        ] {
            let (status, text, _) = data.run(&format!("verify {foreign}"));
            assert!(matches!(status, 5 | 6) && text.contains("remedy: "), "{foreign}: {text}");
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_store_is_found_verified_and_compared_with_its_log() {
    let data = Data::empty();
    data.write_kv("old").await;
    data.write_kv("data").await;
    fs::copy(data.path("data/store.redb"), data.path("outdated")).unwrap();
    fs::remove_file(data.path("data.backup")).unwrap();
    data.write_kv("data").await;
    data.unchanged("", || {
        assert_eq!(data.expect("verify data", OK)["store"]["keys"], 1);
        assert_eq!(data.expect("inspect data/log", INSPECTED)["store"]["keys"], 1);
        data.expect("verify data --store old/store.redb", WRONG_PATH);
        data.expect("verify data --store outdated", DAMAGED);
    });
    data.edit("data/store.redb", |bytes| {
        let places = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at..].starts_with(VALUE.as_bytes())));
        places.into_iter().for_each(|at| bytes[at] ^= 1);
    });
    data.expect("verify data", DAMAGED);
    data.expect("recover data --yes", DAMAGED);
    fs::remove_file(data.path("data/store.redb")).unwrap();
    data.expect("verify data", DAMAGED);
    data.expect("verify data --store old.backup", WRONG_PATH);
}

#[tokio::test(start_paused = true)]
async fn files_in_use_are_refused() {
    let data = Data::empty();
    data.write_kv("stopped").await;
    let kv = data.start_kv("data").await;
    for command in ["verify", "inspect", "recover --yes", "restore --yes --node 1 stopped.backup"] {
        data.expect(&format!("{command} data"), IN_USE);
    }
    data.expect("verify stopped --store data/store.redb", IN_USE);
    #[cfg(unix)]
    {
        // As a running `verify` does.
        let lock = fs::File::open(data.path("stopped/log/lock")).unwrap();
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockShared).unwrap();
        data.expect("recover stopped --yes", IN_USE);
    }
    kv.put("still", "running").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn set_aside_files_are_listed_without_control_characters() {
    let data = Data::empty();
    data.write_kv("data").await;
    for name in ["data/log/\u{9b}2J.damaged-1", "data/store.redb.damaged-1"] {
        fs::write(data.path(name), "old").unwrap();
    }
    assert_eq!(data.expect("verify data", OK)["set_aside"][1]["bytes"], 3);
    for command in ["inspect data", "inspect data --json"] {
        let text = data.run(command).1;
        assert!(text.contains("2J.damaged-1") && !text.contains('\u{9b}'), "{text}");
    }
    quorate_wal::disk::set_aside(
        &quorate_wal::disk::Directory::open(data.path("data/log")).unwrap(),
        ".damaged-2",
    )
    .unwrap();
    data.expect("verify data", DAMAGED);
}
