//! The commands for the key-value store.

use std::process::Stdio;
use std::sync::Arc;

use quorate_kv::{Config, Limits, Member};
use quorate_net::Endpoint;
use quorate_raft::storage::Memory;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_command_works_and_escapes_control_characters() {
    let endpoint = Endpoint::builder(1.into(), 1.into()).bind("127.0.0.1:0").await.unwrap();
    let (seed, directory) = (endpoint.local_addr().to_owned(), tempfile::tempdir().unwrap());
    let member = Member::start(Config::new(1).members([(1, &seed)]), Memory::new(1), Arc::new(endpoint))
        .await
        .unwrap();
    let run = async |command: &str| {
        let (status, output, _) = crate::run(directory.path(), &format!("{command} --seed {seed}")).await;
        (status, output)
    };
    let json = async |command: &str| {
        serde_json::from_str::<Value>(&run(&format!("{command} --json")).await.1).unwrap()
    };

    assert_eq!(run("put a/1 \x1b[2J\n").await, (0, "revision 2\n".into()));
    member.put(b"a/\xff", "-").await.unwrap();
    assert_eq!(run("get a/1").await, (0, "\x1b[2J\n".into()), "a pipe gets the bytes");
    assert_eq!((run("get b").await.0, json("get b").await), (1, json!({ "revision": 3, "entry": null })));
    assert_eq!(run("scan a/").await.1, "a/1\t\\u{1b}[2J\\n\na/\\xff\t-\n");
    assert_eq!(run("scan --keys-only --limit 1").await.1, "a/1\n");
    assert_eq!(json("scan --count --revision 2").await, json!({ "count": 1, "revision": 2 }));
    assert_eq!(run("delete  --prefix").await.0, 1, "an unset shell variable deletes nothing");
    assert_eq!(json("delete a/ --prefix").await, json!({ "deleted": 2 }));
    assert_eq!(
        json("limits --bytes-max 100").await,
        json!({ "bytes_max": 100, "history_bytes_max": 64 << 20 })
    );
    assert_eq!((run("put b 1").await.0, &json("usage").await["revision"]), (1, &json!(4)));

    let mut watch = Command::new(env!("CARGO_BIN_EXE_quorate-admin"));
    watch.env_clear().args("watch a/ --prefix --revision 4 --previous --json --seed".split(' ')).arg(&seed);
    let mut watch = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut next =
        async || serde_json::from_str::<Value>(&lines.next_line().await.unwrap().unwrap()).unwrap();
    assert_eq!(next().await["previous"]["value"], "\x1b[2J\n");
    assert_eq!(next().await["key_hex"], "612fff");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_listed_and_revoked_and_its_holder_is_told() {
    let endpoint = Endpoint::builder(1.into(), 1.into()).bind("127.0.0.1:0").await.unwrap();
    let (seed, directory) = (endpoint.local_addr().to_owned(), tempfile::tempdir().unwrap());
    let config = Config::new(1).members([(1, &seed)]);
    let member = Member::start(config, Memory::new(1), Arc::new(endpoint)).await.unwrap();
    let run = async |command: &str| crate::run(directory.path(), &format!("{command} --seed {seed}")).await;

    let lock = member.lock("report", std::time::Duration::from_secs(3600)).await.unwrap();
    let id = lock.lease().id().to_string();
    let listed = run("leases").await.1;
    assert!(listed.contains(&id) && listed.contains("1h") && listed.contains("report\\u{0}"), "{listed}");
    let json: Value = serde_json::from_str(&run("leases --json").await.1).unwrap();
    assert_eq!((&json["leases"][0]["id"], &json["leases"][0]["ttl_millis"]), (&json!(id), &json!(3_600_000)));

    assert_eq!(run(&format!("revoke-lease {id}")).await.0, 0);
    lock.lost().await;
    assert_eq!(run(&format!("revoke-lease {id}")).await.0, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_changes_of_different_limits_at_once_are_both_kept() {
    let endpoint = Endpoint::builder(1.into(), 1.into()).bind("127.0.0.1:0").await.unwrap();
    let (seed, directory) = (endpoint.local_addr().to_owned(), tempfile::tempdir().unwrap());
    let config = Config::new(1).members([(1, &seed)]);
    let member = Member::start(config, Memory::new(1), Arc::new(endpoint)).await.unwrap();
    let run = async |flags: String| {
        let (status, _, errors) =
            crate::run(directory.path(), &format!("limits {flags} --seed {seed}")).await;
        assert_eq!(status, 0, "{errors}");
    };
    run("--bytes-max 1 --history-bytes-max 2".into()).await;
    assert_eq!(
        member.usage().await.unwrap().limits,
        Limits::default().with_bytes_max(1).with_history_bytes_max(2)
    );
    for bytes in 10..30 {
        tokio::join!(run(format!("--bytes-max {bytes}")), run(format!("--history-bytes-max {bytes}")));
        let limits = member.usage().await.unwrap().limits;
        assert_eq!((limits.bytes_max, limits.history_bytes_max), (bytes, bytes));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_of_version_0_takes_only_both_limits() {
    let endpoint = Endpoint::builder(1.into(), 1.into()).bind("127.0.0.1:0").await.unwrap();
    let (seed, directory) = (endpoint.local_addr().to_owned(), tempfile::tempdir().unwrap());
    let mut config = Config::new(1).members([(1, &seed)]);
    config.withholds_version = true;
    let _member = Member::start(config, Memory::new(1), Arc::new(endpoint)).await.unwrap();
    let run =
        async |flags: &str| crate::run(directory.path(), &format!("limits {flags} --seed {seed}")).await;
    let (status, _, errors) = run("--bytes-max 1").await;
    assert!(status == 1 && errors.contains("give both limits"), "{status}: {errors}");
    assert_eq!(run("--bytes-max 1 --history-bytes-max 2").await.0, 0);
}
