//! What the status of a cluster at rest must say. It follows from what the test has done, and from the files and
//! handles of the nodes. A field that the model does not know is an error.

use std::fmt::Debug;
use std::ops::RangeBounds;
use std::path::Path;

use quorate::cluster::Handle;
use quorate::driver::simulation;
use quorate_life_cycle::{ADDED_SERVICE, Release, Result};
use serde_json::{Value, json};

use crate::world::World;

/// Compares the status of each node with the model.
pub(super) async fn compare(world: &mut World) -> Result {
    let mut file_bytes = Vec::new();
    for number in world.nodes() {
        file_bytes.push(bytes_in(&world.cluster.config_mut(number).directory)?);
    }
    for viewer in world.nodes() {
        let json = world.cluster.node(viewer).status_json().await?;
        let model = Model { world, file_bytes: &file_bytes };
        let compared = model.cluster(Fields::new("status", serde_json::from_str(&json)?), viewer).await;
        compared.map_err(|error| format!("at rest, on node {viewer}: {error}; the status is {json}"))?;
    }
    Ok(())
}

struct Model<'a> {
    world: &'a World,
    /// The length of all files of each node.
    file_bytes: &'a [u64],
}

struct Service {
    name: &'static str,
    kind: &'static str,
    version: Option<u32>,
}

impl Model<'_> {
    async fn cluster(&self, mut status: Fields, viewer: usize) -> Result {
        status.equal("cluster", "test")?;
        status.equal("state", "healthy")?;
        status.equal("verdict", "The cluster is healthy.")?;
        status.equal("next_step", Value::Null)?;
        status.equal("fault_tolerance", self.fault_tolerance())?;
        for empty in ["findings", "limiting_services", "work"] {
            status.equal(empty, json!([]))?;
        }
        status.equal("seen_by", self.id(viewer))?;
        status.satisfies("time", |time| time.as_str().and_then(age_of).is_some_and(|age| age <= 1))?;

        let numbers = self.numbers();
        for (node, number) in status.rows("nodes", numbers.len())?.into_iter().zip(numbers) {
            self.node(node, number)?;
        }
        let services = self.services();
        for (fields, service) in status.rows("services", services.len())?.into_iter().zip(&services) {
            self.service(fields, service).await?;
        }
        self.jobs(&mut status)?;
        status.finish()
    }

    fn node(&self, mut node: Fields, number: usize) -> Result {
        node.equal("id", self.id(number))?;
        node.equal("address", address(number))?;
        node.equal("state", "ready")?;
        node.equal("reason", Value::Null)?;
        node.equal("zone", Value::Null)?;
        node.equal("checks", json!([{ "name": "port", "passes": true }]))?;
        node.equal("release", env!("CARGO_PKG_VERSION"))?;
        node.equal("application_version", self.application_version())?;
        node.equal("safe_to_stop", self.fault_tolerance() > 0)?;
        let uptime = self.world.cluster.app(number).started.elapsed().as_secs();
        node.within("uptime_seconds", uptime - 1..=uptime + 1)?;
        // A file can have holes, and takes whole blocks.
        let position = self.world.nodes().iter().position(|other| *other == number).unwrap();
        node.within("disk_used_bytes", 1..=2 * self.file_bytes[position])?;
        node.within("disk_free_bytes", 1..)?;
        node.finish()
    }

    fn services(&self) -> Vec<Service> {
        let own_version = Some(self.application_version());
        let mut services = vec![
            Service { name: ADDED_SERVICE, kind: "kv", version: Some(KV_VERSION) },
            Service { name: "counters", kind: "raft", version: own_version },
            Service { name: "kv", kind: "kv", version: Some(KV_VERSION) },
            Service { name: "registry", kind: "discovery", version: Some(REGISTRY_VERSION) },
            Service { name: "shards", kind: "sharded", version: own_version },
            Service { name: "store", kind: "quorum", version: None },
        ];
        services.retain(|service| service.name != ADDED_SERVICE || self.world.release != Release::Old);
        services
    }

    async fn service(&self, mut fields: Fields, service: &Service) -> Result {
        fields.equal("name", service.name)?;
        fields.equal("kind", service.kind)?;
        fields.equal("required", true)?;
        fields.equal("optional", false)?;
        fields.equal("state", "healthy")?;
        fields.equal("fault_tolerance", self.fault_tolerance())?;
        fields.equal("committed_version", service.version)?;
        let is_one_group = !matches!(service.kind, "sharded" | "quorum");
        let numbers = self.numbers();
        let mut leaders = Vec::new();
        for (mut replica, number) in fields.rows("replicas", numbers.len())?.into_iter().zip(numbers) {
            replica.equal("node", self.id(number))?;
            replica.equal("healthy", true)?;
            replica.equal("reason", Value::Null)?;
            replica.equal("committed_version", service.version)?;
            if is_one_group && replica.values["role"] == "leader" {
                leaders.push(self.world.cluster.node(number).node_id());
                replica.equal("role", "leader")?;
            } else {
                replica.equal("role", if is_one_group { "voter" } else { "member" })?;
            }
            if service.kind == "quorum" {
                replica.equal("lag", Value::Null)?;
            } else {
                replica.within("lag", ..=LAG_MAX)?;
            }
            self.size(&mut replica, service, number).await?;
            replica.finish()?;
        }
        // The node's own answer is about the first service that it has started.
        let known = self.world.cluster.node(self.numbers()[0]).leader();
        if leaders.len() != usize::from(is_one_group) || (service.name == "kv" && known != Some(leaders[0])) {
            return Err(format!("`{}` has the leaders {leaders:?}", service.name).into());
        }
        fields.finish()
    }

    async fn size(&self, replica: &mut Fields, service: &Service, number: usize) -> Result {
        match (service.name, service.kind) {
            ("kv", _) => {
                let bytes = self.world.cluster.app(number).kv.usage().await?.bytes;
                replica.within("bytes", bytes.saturating_sub(JOB_BYTES_MAX)..=bytes + JOB_BYTES_MAX)
            }
            // After a restart, the size is known only from the next snapshot on.
            (_, "raft" | "discovery") => {
                replica.satisfies("bytes", |bytes| bytes.is_null() || bytes.as_u64() > Some(0))
            }
            (_, "kv") => replica.within("bytes", ..JOB_BYTES_MAX),
            _ => replica.within("bytes", 1..),
        }
    }

    fn jobs(&self, status: &mut Fields) -> Result {
        let backup_age = newest_backup_age(&self.world.environment.backups)?;
        let backup_ages = backup_age.saturating_sub(2)..=backup_age + 1;
        status.within("backup_age_seconds", backup_ages.clone())?;
        let [mut answer, mut backups] = status.rows("jobs", 2)?.try_into().map_err(|_| "two jobs")?;

        answer.equal("name", "answer")?;
        answer.satisfies("node", |node| self.numbers().into_iter().any(|number| *node == self.id(number)))?;
        answer.equal("result", "ok")?;
        answer.within("success_age_seconds", ..=ANSWER_INTERVAL_SECONDS)?;
        answer.finish()?;

        let has_lock =
            |number: &usize| self.world.cluster.app(*number).backups.borrow().status().token.is_some();
        backups.equal("name", "quorate-backups")?;
        backups.equal(
            "node",
            self.id(self.numbers().into_iter().find(has_lock).ok_or("no node runs the backups")?),
        )?;
        backups.equal("result", "ok")?;
        backups.within("success_age_seconds", backup_ages)?;
        backups.finish()
    }

    /// In the order of the addresses.
    fn numbers(&self) -> Vec<usize> {
        let mut numbers = self.world.nodes();
        numbers.sort_by_key(|number| address(*number));
        numbers
    }

    fn id(&self, number: usize) -> String {
        self.world.cluster.node(number).node_id().get().to_string()
    }

    /// Each event ends with as many nodes as `size`.
    fn fault_tolerance(&self) -> usize {
        (self.world.nodes().len() - 1) / 2
    }

    fn application_version(&self) -> u32 {
        (self.world.release != Release::Old).into()
    }
}

/// An object of the status, which loses each field that has been compared.
struct Fields {
    path: String,
    values: Value,
}

impl Fields {
    fn new(path: impl Into<String>, values: Value) -> Self {
        Self { path: path.into(), values }
    }

    fn take(&mut self, name: &str) -> Result<Value> {
        let value = self.values.as_object_mut().and_then(|object| object.remove(name));
        Ok(value.ok_or_else(|| format!("{}.{name} is missing", self.path))?)
    }

    fn satisfies(&mut self, name: &str, holds: impl FnOnce(&Value) -> bool) -> Result {
        let value = self.take(name)?;
        if holds(&value) { Ok(()) } else { Err(format!("{}.{name} is {value}", self.path).into()) }
    }

    fn equal(&mut self, name: &str, expected: impl Into<Value>) -> Result {
        let expected = expected.into();
        Ok(self
            .satisfies(name, |value| *value == expected)
            .map_err(|error| format!("{error}, not {expected}"))?)
    }

    fn within(&mut self, name: &str, range: impl RangeBounds<u64> + Debug) -> Result {
        let compared = self.satisfies(name, |value| value.as_u64().is_some_and(|it| range.contains(&it)));
        Ok(compared.map_err(|error| format!("{error}, not in {range:?}"))?)
    }

    fn rows(&mut self, name: &str, count: usize) -> Result<Vec<Self>> {
        match self.take(name)? {
            Value::Array(rows) if rows.len() == count => {
                let row = |(index, row)| Self::new(format!("{}.{name}[{index}]", self.path), row);
                Ok(rows.into_iter().enumerate().map(row).collect())
            }
            _ => Err(format!("{}.{name} does not have {count} rows", self.path).into()),
        }
    }

    fn finish(self) -> Result {
        if self.values == json!({}) {
            return Ok(());
        }
        Err(format!("the model lacks these fields of {}: {}", self.path, self.values).into())
    }
}

fn address(number: usize) -> String {
    format!("memory:{}", number + 1)
}

fn bytes_in(directory: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in directory.read_dir()? {
        let entry = entry?;
        // A node may delete a file meanwhile.
        let Ok(metadata) = entry.metadata() else { continue };
        bytes += if metadata.is_dir() { bytes_in(&entry.path())? } else { metadata.len() };
    }
    Ok(bytes)
}

/// A backup's name begins with its time, such as `20300101T000502.123Z`.
fn newest_backup_age(directory: &Path) -> Result<u64> {
    let mut ages = Vec::new();
    for entry in directory.read_dir()? {
        let name = entry?.file_name().into_string().unwrap();
        if !name.ends_with(".partial") {
            let time = format!(
                "{}-{}-{}:{}:{}Z",
                &name[..4],
                &name[4..6],
                &name[6..11],
                &name[11..13],
                &name[13..15]
            );
            ages.push(age_of(&time).ok_or("a backup's name has no time")?);
        }
    }
    Ok(ages.into_iter().min().ok_or("there is no backup")?)
}

/// How many seconds the true time is from a time in the form of RFC 3339.
fn age_of(time: &str) -> Option<u64> {
    let now = simulation::wall_clock()?;
    let age = now.duration_since(humantime::parse_rfc3339(time).ok()?);
    Some(age.unwrap_or_else(|ahead| ahead.duration()).as_secs())
}

const KV_VERSION: u32 = 3;
const REGISTRY_VERSION: u32 = 0;
/// The entries that a lease's renewal or the job `answer` can have in flight.
const LAG_MAX: u64 = 4;
/// By how much a run of the job `answer` can change the store.
const JOB_BYTES_MAX: u64 = 512;
const ANSWER_INTERVAL_SECONDS: u64 = 3;
