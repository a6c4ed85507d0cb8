//! Runs the commands for files on the stored data of the releases, and on that of this build.

mod change;
mod kinds;
mod service;
mod verify;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use quorate_kv::{Config, Handle, Log, Member, ServerConfig, Store};
use quorate_raft::error::StartError;
use quorate_test_support::releases;
use quorate_transport::{ClusterId, MemoryNetwork};
use serde_json::Value;
use tempfile::TempDir;

struct Data(TempDir);

impl Data {
    fn released() -> Self {
        Self(releases::since("f24fc02").next().unwrap())
    }

    fn empty() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The exit status, the output and the errors.
    fn run(&self, arguments: &str) -> (i32, String, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-admin"));
        let output = command.env_clear().current_dir(&self.0).args(arguments.split(' ')).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    #[track_caller]
    fn expect(&self, arguments: &str, expected: (i32, &str)) -> Value {
        let (status, output, errors) = self.run(&format!("{arguments} --json"));
        let json: Value = serde_json::from_str(&output).expect(&errors);
        assert_eq!((status, json["result"].as_str().unwrap()), expected, "{arguments}: {output}");
        json
    }

    fn edit(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(self.path(name)).unwrap();
        change(&mut bytes);
        fs::write(self.path(name), bytes).unwrap();
    }

    /// Checks that `work` creates, changes and removes nothing under `name`.
    fn unchanged(&self, name: &str, work: impl FnOnce()) {
        let before = contents(&self.path(name));
        work();
        assert!(before == contents(&self.path(name)), "the files have changed");
    }

    /// Starts a member in the layout of quorate-kv's manual.
    async fn start_kv(&self, name: &str) -> Member {
        self.start_kv_in(1.into(), name).await.unwrap()
    }

    async fn start_kv_in(&self, cluster: ClusterId, name: &str) -> Result<Member, StartError> {
        let log = Log::open_healing(self.path(name).join("log")).unwrap();
        let store = Store::open(self.path(name).join("store.redb"), 1 << 20).unwrap();
        let transport = Arc::new(MemoryNetwork::new(cluster).join(1.into()));
        Member::start_with(config_alone(1), log, transport, store, ServerConfig::default()).await
    }

    async fn write_kv(&self, name: &str) {
        let kv = self.start_kv(name).await;
        kv.put("key", VALUE).await.unwrap();
        kv.node().snapshot().await.unwrap();
        kv.node().backup_to(self.path(name).with_extension("backup")).await.unwrap();
        kv.shutdown().await;
    }
}

fn contents(path: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let inside = fs::read_dir(path).into_iter().flatten().flat_map(|entry| contents(&entry.unwrap().path()));
    inside.chain([(path.to_owned(), fs::read(path).ok())]).collect()
}

const VALUE: &str = "a balance of 1000";
const OK: (i32, &str) = (0, "ok");
const DONE: (i32, &str) = (0, "done");
const INSPECTED: (i32, &str) = (0, "not_verified");
const REFUSED: (i32, &str) = (1, "refused");
const DAMAGED: (i32, &str) = (4, "damaged");
const NEWER: (i32, &str) = (5, "newer_format");
const WRONG_PATH: (i32, &str) = (6, "wrong_path");
const IN_USE: (i32, &str) = (8, "in_use");
const UNCHECKED: (i32, &str) = (9, "database_not_checked");

/// The config of a cluster's only member, which forms it at once.
fn config_alone(id: u64) -> Config {
    let mut config = Config::new(id).members([(id, "")]);
    config.bootstrap_wait = std::time::Duration::ZERO;
    config
}
