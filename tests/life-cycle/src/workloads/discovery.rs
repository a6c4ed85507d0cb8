//! The service registry. Each write registers an instance that is named by its sequence number, and retires
//! an older one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::Client;
use quorate::core::Outcome;
use quorate::discovery::{Discovery, Instance, Registration};
use tokio::time::timeout;

use crate::Result;
use crate::workload::{Access, Answer, Failure, Node, Service, Target, Workload, Writes, highest};

pub(super) struct Registry;

#[async_trait]
impl Service for Registry {
    async fn start(&self, node: &Node<'_>) -> Result<Vec<Access>> {
        Ok(accesses(node.cluster.discovery("registry").await?))
    }

    fn connect(&self, client: &Client) -> Result<Vec<Access>> {
        Ok(accesses(client.discovery()?))
    }
}

fn accesses(discovery: Discovery) -> Vec<Access> {
    vec![Access::new(REGISTER, Instances { discovery, registrations: Mutex::default() })]
}

struct Instances {
    discovery: Discovery,
    /// Those of this entrance, oldest first.
    registrations: Mutex<BTreeMap<String, VecDeque<Registration>>>,
}

/// Dropping a registration removes its instance, which the model would take for a lost write.
impl Drop for Instances {
    fn drop(&mut self) {
        std::mem::forget(std::mem::take(&mut self.registrations));
    }
}

#[async_trait]
impl Target for Instances {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        let instance = Instance::new(sequence.to_string(), "instance.example.org:80");
        let registration = self.discovery.register(key, instance, LEASE).await?;
        let mut registrations = self.registrations.lock().expect("no holder panics");
        let kept = registrations.entry(key.to_owned()).or_default();
        kept.push_back(registration);
        // A read that began before this write may still need the previous instance.
        if kept.len() > 2 {
            drop(kept.pop_front());
        }
        Ok(())
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        let mut watch = self.discovery.watch(key)?;
        match timeout(LIST_TIME_MAX, watch.next()).await {
            Ok(Some(list)) => highest(list.instances().iter().map(|instance| &instance.id)),
            _ => Err(Failure::Call {
                outcome: Outcome::NotDone,
                text: format!("no list: {:?}", watch.error()),
            }),
        }
    }
}

const REGISTER: Workload =
    Workload { name: "registry/register", writes: Writes::Overwrite, is_linearizable: true };
const LEASE: Duration = Duration::from_secs(3600);
const LIST_TIME_MAX: Duration = Duration::from_secs(10);
