//! The commands for files, on the directories of a released `Cluster` that has each kind of service.

use super::*;

fn released_cluster() -> Data {
    Data(releases::since("045c3594").next().unwrap())
}

/// The services that `inspect` finds a group for, and the number of other groups.
fn groups(data: &Data, node: &str) -> (Vec<String>, usize) {
    let found = data.expect(&format!("inspect {node}"), INSPECTED);
    let groups = found["groups"].as_array().unwrap();
    let mut named =
        Vec::from_iter(groups.iter().filter_map(|group| Some(group["service"].as_str()?.to_owned())));
    named.sort();
    let others = groups.len() - named.len();
    (named, others)
}

#[test]
fn verify_reads_the_files_of_each_service() {
    let data = released_cluster();
    data.unchanged("services-a", || {
        let found = data.expect("verify services-a", OK);
        assert_eq!(
            (&found["leaderless"]["service"], &found["store"]["path"]),
            (&"users".into(), &"services-a/settings.redb".into())
        );
    });
    data.edit("services-a/users.quorum.redb", |bytes| {
        bytes[4096..].iter_mut().step_by(64).for_each(|byte| *byte ^= 3)
    });
    data.unchanged("services-a", || {
        data.expect("verify services-a", DAMAGED);
        data.expect("verify services-a --service users", DAMAGED);
        data.expect("verify services-a --service settings", OK);
    });
    fs::remove_file(data.path("services-a/users.quorum.redb")).unwrap();
    data.expect("inspect services-a", DAMAGED);
}

#[test]
fn a_rejoin_deletes_only_an_earlier_record_of_the_members() {
    let data = released_cluster();
    let (services, ranges) = groups(&data, "services-b");
    assert!(ranges > 0 && services.contains(&"counters".to_owned()), "{services:?}");
    for service in ["settings", "counters"] {
        let rejoin = |node: &str, entry: &str| {
            format!("rejoin-service services-{node} --service {service} {entry} --yes")
        };
        data.expect(&format!("recover services-a --service {service} --yes"), DONE);
        data.unchanged("", || {
            data.expect(&rejoin("a", "--force"), REFUSED);
            data.expect(&rejoin("b", "--recovered 1/1"), REFUSED);
        });
        for _repeat in 0..2 {
            data.expect(&rejoin("b", "--recovered 99/1"), DONE);
        }
    }
    let kept = Vec::from_iter(services.into_iter().filter(|name| name != "settings" && name != "counters"));
    assert_eq!(groups(&data, "services-b"), (kept, ranges));
    assert!(
        data.path("services-b/settings.kv.joined").exists()
            && !data.path("services-b/settings.redb").exists()
    );
    data.unchanged("", || {
        data.expect("recover services-a --service users --yes", DONE);
        data.expect("rejoin-service services-b --service users --force --yes", DONE);
        data.expect("skip services-a 3 --service counters --force --yes", REFUSED);
    });
}

#[test]
fn a_sharded_service_is_deleted_with_its_ranges() {
    let data = released_cluster();
    let (mut services, _) = groups(&data, "services-a");
    let old_name = data.path("services-a/old.sharded.joined");
    data.unchanged("services-a", || {
        data.expect("delete-service services-a --service counters --yes", REFUSED);
        fs::write(&old_name, "").unwrap();
        data.expect("delete-service services-a --service old --force --yes", REFUSED);
        fs::remove_file(&old_name).unwrap();
    });
    data.expect("delete-service services-a --service counters --force --yes", DONE);
    services.retain(|name| name != "counters");
    assert_eq!(groups(&data, "services-a"), (services, 0));
    assert!(!data.path("services-a/counters.sharded.joined").exists());
}

#[test]
fn verify_reads_each_released_backup_and_finds_a_file_that_its_manifest_misses() {
    for data in releases::since("f2b00856").map(Data) {
        let verify = |folder: &str, warnings: usize| {
            let found = data.expect(&format!("verify {folder}"), OK);
            assert_eq!(found["services"].as_array().unwrap().len(), 5, "{found}");
            assert_eq!(found["warnings"].as_array().unwrap().len(), warnings, "{found}");
        };
        verify("backup-with-manifest", 0);
        for entry in data.path("scheduled-backups").read_dir().unwrap() {
            verify(&format!("scheduled-backups/{}", entry.unwrap().file_name().to_str().unwrap()), 1);
        }
        fs::remove_file(data.path("backup-with-manifest/users.backup")).unwrap();
        data.expect("verify backup-with-manifest", DAMAGED);
    }
}
