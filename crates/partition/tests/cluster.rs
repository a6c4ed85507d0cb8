//! An in-memory cluster that follows the `Cluster` contract, and checks that the executor keeps its side.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_core::Rng;
use quorate_partition::executor::Cluster;
use quorate_partition::{BoxError, Catalog, Command, NodeId, Partition, PartitionId, PartitionMap};
use tokio::time::sleep;

#[derive(Clone)]
pub(crate) struct Memory(Arc<Mutex<State>>);

pub(crate) struct State {
    /// The catalog is stored encoded, so each access is like a restart.
    catalog: Vec<u8>,
    pub(crate) groups: BTreeMap<PartitionId, Partition>,
    /// The chance in a million that a call fails, with or without effect, or takes effect much later.
    pub(crate) faults: u32,
    /// A node that never catches up.
    pub(crate) dead: Option<NodeId>,
    /// A partition whose steps all fail.
    pub(crate) lost: Option<PartitionId>,
    /// A node whose additions fail at once.
    pub(crate) refusing: Option<NodeId>,
    pub(crate) copy_time: Duration,
    pub(crate) copies_begun: usize,
    replicas_min: usize,
    rng: Rng,
}

impl Memory {
    pub(crate) fn new(map: &PartitionMap, seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            catalog: Catalog::new(map.clone()).encode(),
            groups: map.iter().map(|partition| (partition.id(), partition.clone())).collect(),
            faults: 0,
            dead: None,
            lost: None,
            refusing: None,
            copy_time: Duration::from_millis(20),
            copies_begun: 0,
            replicas_min: map.iter().map(|partition| partition.replicas().len()).min().unwrap(),
            rng: Rng::from_seed(seed),
        })))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(crate) fn catalog(&self) -> Catalog {
        Catalog::decode(&self.state().catalog).unwrap()
    }

    pub(crate) fn wipe_catalog(&self, map: &PartitionMap) {
        self.state().catalog = Catalog::new(map.clone()).encode();
    }

    /// Asserts that the plan has ended and that the data is where the map says.
    pub(crate) fn assert_settled(&self) {
        let catalog = self.catalog();
        assert!(catalog.is_idle());
        assert_eq!(self.state().groups, catalog.map().iter().map(|part| (part.id(), part.clone())).collect());
    }

    /// Like a remote call: the request takes effect even if the caller has gone.
    async fn call<T: Send + 'static>(
        &self,
        effect: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> Result<T, BoxError> {
        let (lost, late, reply_lost, delay) = {
            let State { rng, faults, .. } = &mut *self.state();
            (rng.chance(*faults), rng.chance(*faults), rng.chance(*faults), rng.range(0..2000))
        };
        if lost {
            return Err("request lost".into());
        }
        let this = self.clone();
        let task = tokio::spawn(async move {
            sleep(Duration::from_millis(if late { delay } else { 1 })).await;
            effect(&mut this.state())
        });
        if late || reply_lost {
            return Err("no reply".into());
        }
        let result = task.await;
        sleep(Duration::from_millis(1)).await;
        Ok(result?)
    }

    /// Installs `new` unless its epoch is fenced.
    async fn step(
        &self,
        new: &Partition,
        also: impl FnOnce(&mut State, Partition) + Send + 'static,
    ) -> Result<(), BoxError> {
        if self.state().lost == Some(new.id()) {
            return Err("no majority".into());
        }
        let new = new.clone();
        self.call(move |state| {
            let Some(old) = state.groups.get(&new.id()).filter(|old| old.epoch() < new.epoch()).cloned()
            else {
                return;
            };
            assert!(new.replicas().len() >= state.replicas_min, "{new} has too few replicas");
            state.groups.insert(new.id(), new);
            also(state, old);
            let mut bounds = Vec::from_iter(state.groups.values().map(|group| (group.start(), group.end())));
            bounds.sort();
            assert!(bounds.windows(2).all(|pair| pair[0].1 == Some(pair[1].0)), "a key has no owner or two");
        })
        .await
    }
}

impl Cluster for Memory {
    async fn load(&self) -> Result<Catalog, BoxError> {
        self.call(|state| Catalog::decode(&state.catalog).unwrap()).await
    }

    async fn commit(&self, command: &Command) -> Result<bool, BoxError> {
        let command = Command::decode(&command.encode())?;
        self.call(move |state| {
            let mut catalog = Catalog::decode(&state.catalog).unwrap();
            let accepted = catalog.apply(&command).is_ok();
            state.catalog = catalog.encode();
            assert_eq!(Catalog::decode(&state.catalog), Ok(catalog));
            accepted
        })
        .await
    }

    async fn add_replica(&self, partition: &Partition, node: NodeId) -> Result<(), BoxError> {
        let new = partition.clone();
        self.step(partition, move |_, old| assert_eq!([old.replicas(), &[node]].concat(), new.replicas()))
            .await?;
        if self.state().dead == Some(node) {
            std::future::pending::<()>().await;
        }
        if self.state().refusing == Some(node) {
            return Err("connection refused".into());
        }
        self.state().copies_begun += 1;
        let copy_time = self.state().copy_time;
        sleep(copy_time).await;
        Ok(())
    }

    async fn remove_replica(&self, partition: &Partition, node: NodeId) -> Result<(), BoxError> {
        let new = partition.clone();
        self.step(partition, move |_, old| {
            assert!(old.replicas().iter().filter(|id| **id != node).eq(new.replicas()))
        })
        .await
    }

    async fn transfer_leadership(&self, partition: &Partition, _: NodeId) -> Result<(), BoxError> {
        self.step(partition, |_, _| {}).await
    }

    async fn split(&self, left: &Partition, right: &Partition) -> Result<(), BoxError> {
        let right = right.clone();
        self.step(left, |state, _| assert_eq!(state.groups.insert(right.id(), right), None)).await
    }

    async fn merge(&self, merged: &Partition, right: &Partition) -> Result<(), BoxError> {
        let right = right.clone();
        self.step(merged, |state, _| assert_eq!(state.groups.remove(&right.id()), Some(right))).await
    }
}
