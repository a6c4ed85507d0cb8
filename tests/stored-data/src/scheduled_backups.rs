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
use quorate_quorum::Store;
use quorate_raft::client::Queryable;
use quorate_raft::{ApplyContext, Node, SerdeStateMachine};
use serde::{Deserialize, Serialize};

use crate::cluster::{self, Counters};
use crate::{CLUSTER_NAME, Result, data_types, named_network, pairs};

const DIRECTORY: &str = "single-node";
const BACKUPS: &str = "scheduled-backups";
const INTERVAL: Duration = Duration::from_secs(10);
/// Release 0.1.4 does not write the last one.
const FILES: [&str; 5] =
    ["counters.backup", "notes.backup", "registry.backup", "settings.backup", "users.backup"];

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
        Self::start_on(cluster::open(config, &named_network(CLUSTER_NAME)?, "a").await?).await
    }

    async fn start_on(cluster: Cluster) -> Result<Self> {
        let kv = cluster.kv("settings").await?;
        let notes = cluster.raft("notes", Notes::default()).await?;
        let counters = cluster.sharded("counters").await?;
        let registry = cluster.discovery("registry").await?;
        Ok(Self { cluster, kv, notes, counters, registry })
    }

    async fn start_leaderless(&self) -> Result<Store> {
        let store = self.cluster.quorum("users", data_types::keyspaces()).await?;
        // The node is ready without a service that is being added.
        store.ready().await?;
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

    async fn check(&self) -> Result {
        for ((key, value), amount) in pairs().zip(1..) {
            assert_eq!(self.kv.get(&key).await?.ok_or("a key is missing")?.value, value);
            assert_eq!(self.counters.propose(&key, 1).await?, amount + 1);
        }
        let notes = self.notes.read(|state| state.notes.clone()).await?;
        assert_eq!(notes, ["in the snapshot", "in the log"]);
        let listed = self.registry.watch("web")?.next().await.ok_or("the watch ended")?;
        assert_eq!(listed.instances(), [cluster::instance()]);
        Ok(())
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

#[tokio::test(start_paused = true)]
async fn a_released_node_restarts_with_each_data_type_and_continues_its_backups() -> Result {
    crate::since("9bbc8f43", async |data| {
        let node = Services::start(config(&data.join(DIRECTORY))).await?;
        let store = node.start_leaderless().await?;
        node.check().await?;
        data_types::check(&store).await?;
        data_types::check_updates(&store).await?;

        let before = names(&data.join(BACKUPS))?;
        assert_eq!(node.back_up(Backups::new(data.join(BACKUPS), INTERVAL).keep(2)).await?, 3);
        let after = names(&data.join(BACKUPS))?;
        let is_pruned = after.len() == 2 && after.contains(&before[1]) && !after.contains(&before[0]);
        assert!(is_pruned, "the series must continue: {before:?}, {after:?}");
        node.stop().await;
        Ok(())
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn each_released_scheduled_backup_restores_each_service() -> Result {
    use quorate_core::NodeId;
    use quorate_raft::Log;
    use quorate_raft::recovery::Backup;

    crate::since("9bbc8f43", async |data| {
        let folders = names(&data.join(BACKUPS))?;
        assert_eq!(folders.len(), 2);
        for name in &folders {
            let folder = data.join(BACKUPS).join(name);
            assert_eq!(names(&folder)?, FILES[..if crate::is_from("9bbc8f43", data) { 4 } else { 5 }]);
            let directory = data.join(format!("restored-{name}"));
            let log = Log::open(directory.join("log"))?;
            for service in ["notes", "registry", "settings"] {
                let backup = Backup::load(folder.join(format!("{service}.backup")))?;
                assert_eq!(backup.service(), Some(service));
                backup.restore(log.group(NodeId::from_name(service).get()), 7)?;
            }
            drop(log);

            fs::create_dir(directory.join("restore"))?;
            fs::copy(folder.join("counters.backup"), directory.join("restore/counters.backup"))?;
            let node = Services::start(config(&directory)).await?;
            node.cluster.ready().await?;
            node.check().await?;
            let newest = node.kv.get("quorate/backups/newest").await?;
            assert_eq!(
                newest.is_some(),
                *name == folders[1],
                "only the second backup has a record of the first"
            );
            let series = node.kv.get("quorate/backups/series").await?.ok_or("the series is missing")?;
            assert!(name.as_bytes().ends_with(&series.value), "{name}");
            node.stop().await;
        }
        Ok(())
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn released_backups_with_and_without_a_manifest_restore_each_kind_of_service() -> Result {
    crate::since("f2b00856", async |data| {
        let mut backups = vec![data.join("backup-with-manifest")];
        backups.extend(names(&data.join(BACKUPS))?.iter().map(|name| data.join(BACKUPS).join(name)));
        for (number, backup) in backups.iter().enumerate() {
            assert_eq!(backup.join("manifest.json").exists(), number == 0);
            assert!(fs::read(backup.join("users.backup"))?.starts_with(b"quorate replication backup 3\n"));
            assert!(fs::read(backup.join("counters.backup"))?.starts_with(b"quorate-sharded-backup\0\x02"));
            let directory = data.join(format!("restored-{number}"));
            fs::create_dir_all(directory.join("restore"))?;
            for file in FILES {
                fs::copy(backup.join(file), directory.join("restore").join(file))?;
            }

            let node = Services::start(config(&directory)).await?;
            let store = node.start_leaderless().await?;
            node.check().await?;
            data_types::check(&store).await?;
            data_types::check_updates(&store).await?;
            node.stop().await;
        }
        Ok(())
    })
    .await
}

/// The node is the first of three, and the other two have never started.
#[tokio::test(start_paused = true)]
async fn a_released_node_finishes_the_restores_in_its_directory() -> Result {
    crate::since("f2b00856", async |data| {
        let folder = data.join("restoring-node/restore");
        let states = [
            "counters.restoring",
            "notes.restored",
            "registry.restored",
            "settings.restored",
            "users.backup",
        ];
        assert_eq!(names(&folder)?, states);
        let network = named_network(CLUSTER_NAME)?;
        let start = async |host, directory| {
            let mut config =
                Config::new(CLUSTER_NAME, data.join(directory), "memory:a,memory:b,memory:c", "");
            config.cache_bytes = 1 << 20;
            let node = Services::start_on(cluster::open(config, &network, host).await?).await?;
            let store = node.start_leaderless().await?;
            Result::Ok((node, store))
        };
        let start = |host, directory| Box::pin(start(host, directory));
        let ((a, _), (b, store), (c, _)) =
            tokio::try_join!(start("a", "restoring-node"), start("b", "empty-b"), start("c", "empty-c"))?;
        b.check().await?;
        data_types::check(&store).await?;
        data_types::check_updates(&store).await?;
        tokio::join!(a.stop(), b.stop(), c.stop());
        assert_eq!(names(&folder)?, FILES.map(|file| file.replace(".backup", ".restored")));
        Ok(())
    })
    .await
}
