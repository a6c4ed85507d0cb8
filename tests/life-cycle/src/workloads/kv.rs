//! The key-value store: puts, read-modify-write updates and watches.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::Client;
use quorate::core::Schema;
use quorate::kv::{Kv, Revision, Watch};
use quorate::raft::client::Consistency;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::Result;
use crate::workload::{Access, Answer, Failure, Node, Release, Service, Target, Workload, Writes, number};

pub(super) struct Store;

#[async_trait]
impl Service for Store {
    async fn start(&self, node: &Node<'_>) -> Result<Vec<Access>> {
        Ok(accesses(&node.kv, node.release))
    }

    fn connect(&self, client: &Client) -> Result<Vec<Access>> {
        Ok(accesses(&client.kv("kv")?, Release::Old))
    }
}

fn accesses(kv: &Kv, release: Release) -> Vec<Access> {
    let watched = Watched { puts: Puts { kv: kv.clone(), prefix: "watch" }, watches: Mutex::default() };
    vec![
        Access::new(PUT, Puts { kv: kv.clone(), prefix: "put" }),
        Access::new(UPDATE, Updates { kv: kv.clone(), release }),
        Access::new(WATCH, watched),
    ]
}

struct Puts {
    kv: Kv,
    prefix: &'static str,
}

impl Puts {
    fn key(&self, key: &str) -> String {
        format!("{}/{key}", self.prefix)
    }

    async fn get(&self, key: &str, consistency: Consistency) -> Answer<u64> {
        let entry = self.kv.with_consistency(consistency).get(self.key(key)).await?;
        number(entry.map(|entry| entry.value))
    }
}

#[async_trait]
impl Target for Puts {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        self.kv.put(self.key(key), sequence.to_string()).await?;
        Ok(())
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        self.get(key, Consistency::Linearizable).await
    }

    async fn read_locally(&self, key: &str) -> Option<Answer<u64>> {
        Some(self.get(key, Consistency::Local).await)
    }
}

/// Each update lengthens a text, so it needs more room in the store.
struct Updates {
    kv: Kv,
    release: Release,
}

#[derive(Default, Serialize, Deserialize)]
struct OldValue {
    text: String,
}

/// The old release must read this value, and must keep its new field.
#[derive(Default, Serialize, Deserialize)]
struct NewValue {
    text: String,
    /// How often the text has [`NEW_MARK`].
    new_writes: Option<usize>,
}

#[async_trait]
impl Target for Updates {
    async fn write(&self, key: &str, _: u64) -> Answer<()> {
        let key = format!("update/{key}");
        if self.release == Release::Old {
            let append = |value: &mut Option<OldValue>| value.get_or_insert_default().text.push('.');
            return Ok(self.kv.update(key, Schema::exact(), append).await?);
        }
        let append = |value: &mut Option<NewValue>| {
            let value = value.get_or_insert_default();
            value.text.push(NEW_MARK);
            *value.new_writes.get_or_insert_default() += 1;
        };
        Ok(self.kv.update(key, Schema::exact(), append).await?)
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        let Some(entry) = self.kv.get(format!("update/{key}")).await? else { return Ok(0) };
        // Each release checks the new field, so that a loss also shows after a rollback.
        let new = entry.decode::<NewValue>()?;
        let marks = new.text.matches(NEW_MARK).count();
        if new.new_writes.unwrap_or(0) != marks {
            let counted = new.new_writes;
            return Err(Failure::WrongAnswer(format!(
                "the new field is {counted:?} after {marks} new writes"
            )));
        }
        let text = if self.release == Release::Old { entry.decode::<OldValue>()?.text } else { new.text };
        Ok(text.len() as u64)
    }
}

/// Each write also waits until this entrance's watch has delivered it, after all earlier writes of the key.
struct Watched {
    puts: Puts,
    watches: Mutex<BTreeMap<String, Position>>,
}

struct Position {
    watch: Watch,
    /// The key's version in the last change.
    version: Option<u64>,
}

impl Position {
    async fn follow(&mut self, until: Revision) -> Answer<()> {
        loop {
            for change in self.watch.next().await? {
                let version = change.entry.map_or(0, |entry| entry.version);
                if let Some(last) = self.version.replace(version).filter(|last| last + 1 != version) {
                    return Err(Failure::WrongAnswer(format!(
                        "the watch got version {version} after {last}"
                    )));
                }
                if change.revision >= until {
                    return Ok(());
                }
            }
        }
    }
}

#[async_trait]
impl Target for Watched {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        let key = self.puts.key(key);
        let revision = self.puts.kv.put(&key, sequence.to_string()).await?;
        let earlier = self.watches.lock().await.remove(&key);
        let fresh = || Position { watch: self.puts.kv.watch_from(key.as_str(), revision), version: None };
        let mut position = earlier.unwrap_or_else(fresh);
        match timeout(WATCH_DELAY_MAX, position.follow(revision)).await {
            Ok(Ok(())) => {
                self.watches.lock().await.insert(key, position);
                Ok(())
            }
            // A watch that has fallen behind a restore ends, as documented. The next write starts another.
            Ok(Err(Failure::Call { text, .. })) if text.contains("restored") => Ok(()),
            Ok(Err(Failure::Call { text, .. })) => Err(Failure::after_write(text)),
            Ok(Err(wrong)) => Err(wrong),
            Err(_) => Err(Failure::after_write(format!(
                "the watch has not delivered the put in {WATCH_DELAY_MAX:?}"
            ))),
        }
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        self.puts.read(key).await
    }
}

const PUT: Workload = Workload { name: "kv/put", writes: Writes::Overwrite, is_linearizable: true };
const UPDATE: Workload = Workload { name: "kv/update", writes: Writes::Increment, is_linearizable: true };
const WATCH: Workload = Workload { name: "kv/watch", writes: Writes::Overwrite, is_linearizable: true };
/// What an update of the new release appends.
const NEW_MARK: char = '+';
const WATCH_DELAY_MAX: Duration = Duration::from_secs(10);
