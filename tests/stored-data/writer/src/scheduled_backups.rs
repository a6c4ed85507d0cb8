//! The directory of a `Cluster` of one node, and the folder of its scheduled backups. It has each kind of
//! service, a state machine with an exact schema, and each leaderless data type. Also a backup with a
//! manifest, and a node that has begun to restore it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate::cluster::{Backups, Cluster, Config, Handle};
use quorate::sharded;
use quorate_core::Schema;
use quorate_discovery::Discovery;
use quorate_kv::handle::Stop;
use quorate_kv::lock::job::JobEvent;
use quorate_raft::client::Queryable;
use quorate_raft::{ApplyContext, Node, SerdeStateMachine};
use quorate_replication::quorum::Store;
use serde::{Deserialize, Serialize};

use crate::cluster::{self, Counters};
use crate::{CLUSTER_NAME, Result, data_types, named_network, pairs};

const DIRECTORY: &str = "single-node";
const BACKUPS: &str = "scheduled-backups";
const INTERVAL: Duration = Duration::from_secs(10);
const FILES: [&str; 5] =
    ["counters.backup", "notes.backup", "registry.backup", "settings.backup", "users.backup"];
const WITH_MANIFEST: &str = "backup-with-manifest";
const RESTORING: &str = "restoring-node";

/// The commands so far. The archives hold this field, so it cannot change.
#[derive(Default, Serialize, Deserialize)]
struct Notes {
    notes: Vec<String>,
}

impl SerdeStateMachine for Notes {
    type Command = String;
    type Response = ();

    const SCHEMA: Schema = Schema::exact();

    fn apply(&mut self, note: String, _: &ApplyContext) {
        self.notes.push(note);
    }
}

impl Queryable for Notes {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

/// The services that a scheduled backup includes.
struct Services {
    cluster: Cluster,
    kv: quorate_kv::Member,
    notes: Node<Notes>,
    counters: sharded::Client<Counters>,
    registry: Discovery,
}

impl Services {
    async fn start(config: Config) -> Result<Self> {
        let cluster = cluster::open(config, &named_network(CLUSTER_NAME)?, "a").await?;
        let kv = cluster.kv("settings").await?;
        let notes = cluster.raft("notes", Notes::default()).await?;
        let counters = cluster.sharded("counters").await?;
        let registry = cluster.discovery("registry").await?;
        Ok(Self { cluster, kv, notes, counters, registry })
    }

    async fn start_leaderless(&self) -> Result<Store> {
        let store = self.cluster.quorum("users", data_types::keyspaces()).await?;
        self.cluster.ready().await?;
        Ok(store)
    }

    /// Waits for the next scheduled backup, and returns the number of its run.
    async fn back_up(&self, backups: Backups) -> Result<u64> {
        let runner = self.cluster.schedule_backups(&self.kv, backups)?;
        let mut events = runner.events();
        loop {
            match events.next().await.ok_or("the job has stopped")?? {
                JobEvent::Acquired(_) => {}
                JobEvent::Succeeded(number) => {
                    runner.shutdown().await;
                    return Ok(number);
                }
                event => return Err(format!("the backup has failed: {event:?}").into()),
            }
        }
    }

    async fn stop(self) {
        let stop = self.cluster.shutdown().await;
        assert!(matches!(stop, Stop::Shutdown), "{stop:?}");
    }
}

fn config(directory: &Path) -> Config {
    let mut config = Config::new(CLUSTER_NAME, directory, "memory:a", "");
    config.size = 1;
    config.cache_bytes = 1 << 20;
    config
}

fn names(directory: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in directory.read_dir()? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// The first backup has the key-value store's history, and the second does not.
pub(crate) async fn write(data: &Path) -> Result {
    let node = Services::start(config(&data.join(DIRECTORY))).await?;
    data_types::write(&node.start_leaderless().await?).await?;
    for ((key, value), amount) in pairs().zip(1..) {
        node.kv.put(&key, &value).await?;
        node.counters.propose(&key, amount).await?;
    }
    node.notes.propose("in the snapshot".to_owned()).await?;
    node.notes.snapshot().await?;
    node.notes.propose("in the log".to_owned()).await?;
    // Dropping the registration while the node runs would remove the instance.
    let registration = node.registry.register("web", cluster::instance(), Duration::from_secs(3600)).await?;

    let backups = Backups::new(data.join(BACKUPS), INTERVAL);
    assert_eq!(node.back_up(backups.clone()).await?, 1);
    assert_eq!(node.back_up(backups.without_history()).await?, 2);
    node.cluster.back_up(data.join(WITH_MANIFEST)).await?;
    node.stop().await;
    drop(registration);
    for folder in names(&data.join(BACKUPS))? {
        assert_eq!(names(&data.join(BACKUPS).join(folder))?, FILES);
    }
    let backup = data.join(WITH_MANIFEST);
    assert!(backup.join("manifest.json").exists());
    assert!(fs::read(backup.join("users.backup"))?.starts_with(b"quorate replication backup 3\n"));
    assert!(fs::read(backup.join("counters.backup"))?.starts_with(b"quorate-sharded-backup\0\x02"));
    begin_restore(&backup, &data.join(RESTORING)).await
}

/// The node is the first of three. Its sharded service waits for the others, and its leaderless store has not
/// started, so the folder `restore` has a file in each state.
async fn begin_restore(backup: &Path, directory: &Path) -> Result {
    let folder = directory.join("restore");
    fs::create_dir_all(&folder)?;
    for file in FILES {
        fs::copy(backup.join(file), folder.join(file))?;
    }
    let mut config = Config::new(CLUSTER_NAME, directory, "memory:a,memory:b,memory:c", "");
    config.cache_bytes = 1 << 20;
    config.await_restore = true;
    Services::start(config).await?.stop().await;
    let states =
        ["counters.restoring", "notes.restored", "registry.restored", "settings.restored", "users.backup"];
    assert_eq!(names(&folder)?, states);
    Ok(())
}
