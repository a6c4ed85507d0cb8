//! Clients, and the checks of what they saw.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{Outcome, Rng};
use quorate_sharded::{Client, ClientConfig};
use quorate_sim::Violation;
use quorate_sim::check::{Call, Value};
use quorate_sim::clients::Recorder;
use quorate_sim::driver::Cluster;

use super::world::{AnyServer, NODES, Process, Service};
use crate::store::{Command, Slot, Store, ms};

/// These keys always exist. Their sizes make ranges split and merge.
pub(super) const PERMANENT: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// These keys are read and written concurrently.
pub(super) const REGISTERS: [&str; 3] = ["b1", "e1", "h1"];

/// The position in its key's history that each acknowledged command was given.
pub(super) type Positions = RefCell<BTreeMap<(&'static str, i64), usize>>;

/// A client process. It shares the network of a random node, so partitions and crashes affect it too.
pub(super) struct User<'a> {
    pub(super) cluster: &'a Cluster<Service>,
    pub(super) recorder: &'a Recorder,
    pub(super) positions: &'a Positions,
    pub(super) id: u64,
    pub(super) rng: Rng,
    pub(super) connection: Option<(Client<Store>, Arc<Process>)>,
}

impl User<'_> {
    pub(super) async fn client(&mut self) -> Client<Store> {
        let running = self.cluster.running();
        self.connection.take_if(|(_, host)| !running.iter().any(|(_, process)| Arc::ptr_eq(process, host)));
        loop {
            if let Some((client, _)) = &self.connection {
                return client.clone();
            }
            self.cluster.pass(ms(20)).await;
            let Some(host) = self.cluster.node(self.rng.range(1..NODES)) else { continue };
            let Some(server) = host.server() else { continue };
            let mut config = ClientConfig::default();
            (config.timeout, config.attempt_timeout) = (ms(2000), ms(500));
            config.simulation_seed = Some(self.rng.next_u64());
            // A remote client on a node's transport cannot reach that node, which is one more fault.
            let remote =
                Client::connect_with(host.transport.clone(), "memory:1 memory:2 memory:3 memory:4", &config);
            self.connection =
                Some((server.client().filter(|_| self.id != 1).unwrap_or(remote.unwrap()), host));
        }
    }

    /// The server of a random node that runs.
    pub(super) async fn server(&mut self) -> Arc<dyn AnyServer> {
        loop {
            self.cluster.pass(ms(20)).await;
            if let Some(server) = self.cluster.node(self.rng.range(1..NODES)).and_then(|host| host.server()) {
                return server;
            }
        }
    }

    /// Sets the size of a permanent key.
    pub(super) async fn resize(&mut self, key: &str, bytes: u64) {
        while self.client().await.propose(key, Command::Resize(bytes)).await.is_err() {
            self.connection = None;
        }
    }

    /// Sends calls, more often while a plan runs.
    pub(super) async fn work(&mut self) -> Violation {
        for number in 1.. {
            let world = &self.cluster.program().0;
            let _ = tokio::time::timeout(ms(self.rng.range(200..1000)), world.advanced.notified()).await;
            self.cluster.pass(ms(self.rng.range(0..20))).await;
            let key = REGISTERS[self.rng.index(REGISTERS.len())];
            let result = match self.rng.range(0..10) {
                0 => self.scan().await,
                1..7 => {
                    self.write(key, 10 * number + self.id as i64).await;
                    Ok(())
                }
                _ => self.read(key).await.map(drop),
            };
            if let Err(violation) = result {
                return violation;
            }
        }
        unreachable!("the run ends first")
    }

    async fn write(&mut self, key: &'static str, value: i64) {
        let client = self.client().await;
        let ticket = self.recorder.invoke(self.id, key.into(), Call::Write(Value::Int(value)));
        match client.propose(key, Command::Append(value)).await {
            Ok(position) => {
                self.positions.borrow_mut().insert((key, value), position);
                self.recorder.returned(ticket, Value::Nil);
            }
            Err(error) if error.outcome() == Outcome::NotDone => self.recorder.failed(ticket),
            Err(_) => {}
        }
    }

    /// Returns whether the service answered.
    pub(super) async fn read(&mut self, key: &'static str) -> Result<bool, Violation> {
        let (client, acknowledged) = (self.client().await, self.positions.borrow().clone());
        let ticket = self.recorder.invoke(self.id, key.into(), Call::Read);
        let Ok((mut slots, _)) = client.query(key, ()).await else {
            self.connection = None;
            return Ok(false);
        };
        let Slot { history, .. } = slots.remove(key).unwrap_or_default();
        self.recorder.returned(ticket, history.last().copied().map_or(Value::Nil, Value::Int));
        let is_once = (0..history.len()).all(|index| !history[..index].contains(&history[index]));
        let mut own = acknowledged.iter().filter(|((other, _), _)| *other == key);
        if is_once && own.all(|((_, value), position)| history.get(position - 1) == Some(value)) {
            return Ok(true);
        }
        Err(Violation::new(
            "each command is applied exactly once",
            format!("{key} has {history:?} after {acknowledged:?}"),
        ))
    }

    /// A scan has each permanent key once and in order.
    async fn scan(&mut self) -> Result<(), Violation> {
        let (client, mut keys, mut next) = (self.client().await, Vec::new(), Some(String::new()));
        while let Some(start) = next {
            let Ok((slots, end)) = client.query(start, ()).await else { return Ok(()) };
            keys.extend(slots.into_keys().filter(|key| key.len() == 1));
            next = end;
        }
        if keys == PERMANENT {
            Ok(())
        } else {
            Err(Violation::new("no key is lost", format!("found {keys:?}")))
        }
    }
}
