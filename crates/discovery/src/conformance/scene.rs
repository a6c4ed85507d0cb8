//! The steps that the checks share.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{Fault, Harness};
use crate::{Discovery, Error, Instance, Provider, Registration, Snapshot, Watch};

pub(super) enum Stop {
    Skipped,
    Failed(String),
}

pub(super) type Step<T = ()> = Result<T, Stop>;

pub(super) struct Scene<'a> {
    pub(super) harness: &'a mut dyn Harness,
    pub(super) service: String,
    pub(super) watcher: Discovery,
    registrar: Option<Arc<dyn Provider>>,
    registered: BTreeMap<u8, Registration>,
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl<'a> Scene<'a> {
    pub(super) async fn new(harness: &'a mut dyn Harness, word: &str) -> Self {
        let watcher = harness.watcher().await.into();
        let registrar = harness.registrar().await;
        Self { service: harness.service(word), harness, watcher, registrar, registered: BTreeMap::new() }
    }

    pub(super) fn watch(&self) -> Step<Watch> {
        Ok(self.watcher.watch(&self.service)?)
    }

    pub(super) fn registrar(&self) -> Step<Arc<dyn Provider>> {
        self.registrar.clone().ok_or(Stop::Skipped)
    }

    pub(super) async fn register(&mut self, service: &str, instance: Instance) -> Step<Registration> {
        let registrar = Discovery::from(self.registrar()?);
        let ttl = self.harness.ttl();
        Ok(registrar.register(service, instance, ttl).await?)
    }

    pub(super) async fn inject(&mut self, fault: Fault) -> Step {
        if self.harness.inject(fault).await { Ok(()) } else { Err(Stop::Skipped) }
    }

    /// Makes the service consist of these hosts, whether or not the provider is read-only.
    pub(super) async fn set(&mut self, hosts: &[u8]) -> Step {
        let service = self.service.clone();
        if self.registrar.is_none() {
            self.harness.set(&service, &Vec::from_iter(hosts.iter().copied().map(address))).await;
            return Ok(());
        }
        for (host, registration) in std::mem::take(&mut self.registered) {
            if hosts.contains(&host) {
                self.registered.insert(host, registration);
            } else {
                registration.deregister().await?;
            }
        }
        for &host in hosts {
            if !self.registered.contains_key(&host) {
                let registration = self.register(&service, instance(host)).await?;
                self.registered.insert(host, registration);
            }
        }
        Ok(())
    }

    /// Waits for a snapshot with exactly these hosts' addresses.
    pub(super) async fn expect(&mut self, watch: &mut Watch, hosts: &[u8]) -> Step {
        let wanted: Vec<_> = hosts.iter().map(|host| address(*host).to_string()).collect();
        self.wait(watch, &format!("{wanted:?}"), |snapshot| {
            let mut addresses: Vec<_> =
                snapshot.instances().iter().map(|found| found.address.clone()).collect();
            addresses.sort();
            addresses == wanted
        })
        .await
    }

    /// Waits for a snapshot of exactly this instance.
    pub(super) async fn expect_only(&mut self, watch: &mut Watch, wanted: &Instance) -> Step {
        self.wait(watch, &format!("{wanted:?}"), |snapshot| {
            snapshot.instances() == std::slice::from_ref(wanted)
        })
        .await
    }

    async fn wait(&mut self, watch: &mut Watch, wanted: &str, matches: impl Fn(&Snapshot) -> bool) -> Step {
        let limit = self.harness.delay_max();
        let found = timeout(limit, async {
            while !matches(&watch.next().await?) {}
            Some(())
        });
        let found = found.await.ok().flatten();
        found.ok_or_else(|| Stop::Failed(format!("expected {wanted} within {limit:?}, but have {watch:?}")))
    }

    pub(super) async fn until(&mut self, wanted: &str, holds: impl Fn() -> bool) -> Step {
        let limit = self.harness.delay_max();
        let wait = timeout(limit, async {
            while !holds() {
                sleep(Duration::from_millis(20)).await;
            }
        });
        wait.await.map_err(|_| Stop::Failed(format!("expected {wanted} within {limit:?}")))
    }
}

pub(super) async fn expect_no_change(watch: &mut Watch, during: Duration) -> Step {
    match timeout(during, watch.next()).await {
        Ok(snapshot) => Err(Stop::Failed(format!("expected no change, but got {snapshot:?}"))),
        Err(_) => Ok(()),
    }
}

pub(super) fn instance(host: u8) -> Instance {
    Instance::new(format!("instance-{host}"), address(host))
}

/// An address in the range that RFC 5737 reserves for documentation.
fn address(host: u8) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, host], 80))
}
