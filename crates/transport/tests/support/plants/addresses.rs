//! Injected bugs for clauses 21 to 23.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use quorate_transport::error::{AddressError, Refusal};
use quorate_transport::{ClusterId, Handler, Incoming, NodeId, NodeIdentity, Transport};
use tokio::time::{Instant, sleep_until};

use super::super::broken::{End, Hooks, locked};
use super::{Plant, fresh, plant};

pub(crate) fn plants() -> Vec<Plant> {
    vec![
        plant(21, "denies that it has an address", fresh::<DeniesAddresses>),
        plant(21, "stores another address", fresh::<StoresAnotherAddress>),
        plant(22, "forgets the node that it has dialled", fresh::<ForgetsDialled>),
        plant(22, "never ends a failing dial", fresh::<DialsForever>),
        plant(22, "takes itself for another cluster", fresh::<DisownsItself>),
        plant(23, "takes 20 ms for each message", fresh::<OneAtATime>),
    ]
}

#[derive(Default)]
struct DeniesAddresses;

impl Hooks for DeniesAddresses {
    fn has_peer_address(&self, _: &End, _: NodeId) -> bool {
        false
    }
}

#[derive(Default)]
struct StoresAnotherAddress;

impl Hooks for StoresAnotherAddress {
    fn set_peer_address(&self, end: &End, peer: NodeId, _: &str) -> Result<(), AddressError> {
        end.inner.set_peer_address(peer, "memory:elsewhere")
    }
}

#[derive(Default)]
struct ForgetsDialled;

#[async_trait]
impl Hooks for ForgetsDialled {
    async fn dial(&self, end: &End, address: &str) -> Result<NodeId, AddressError> {
        let node = end.inner.dial(address).await?;
        end.inner.remove_peer_address(node);
        Ok(node)
    }
}

#[derive(Default)]
struct DialsForever;

#[async_trait]
impl Hooks for DialsForever {
    async fn dial(&self, end: &End, address: &str) -> Result<NodeId, AddressError> {
        match end.inner.dial(address).await {
            Ok(node) => Ok(node),
            Err(_) => std::future::pending().await,
        }
    }
}

#[derive(Default)]
struct DisownsItself;

#[async_trait]
impl Hooks for DisownsItself {
    async fn dial(&self, end: &End, address: &str) -> Result<NodeId, AddressError> {
        if end.inner.advertised_address().as_deref() == Some(address) {
            return Err(AddressError::refused(address, Refusal::WrongCluster { theirs: ClusterId::new(0) }));
        }
        end.inner.dial(address).await
    }
}

/// Has the time at which the latest message is delivered.
#[derive(Default)]
struct OneAtATime(Mutex<Option<Instant>>);

impl Hooks for OneAtATime {
    fn receive(&self, _: &End, handler: &Arc<dyn Handler>, from: NodeIdentity, message: Incoming) {
        let mut latest = locked(&self.0);
        let due = latest.unwrap_or_else(Instant::now).max(Instant::now()) + Duration::from_millis(20);
        *latest = Some(due);
        let handler = handler.clone();
        tokio::spawn(async move {
            sleep_until(due).await;
            handler.on_message(from, message);
        });
    }
}
