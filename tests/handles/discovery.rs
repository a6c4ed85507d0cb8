//! The registry's server, a watch and a registration.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use quorate_balance::{Balancer, Policy};
use quorate_discovery::provider::{Lease, Publisher, Renewal};
use quorate_discovery::registry::{Client, Config, Memory, Server};
use quorate_discovery::{Discovery, Error, Instance, Provider};
use quorate_driver::handle::{Handle, Stop};
use quorate_transport::MemoryNetwork;
use tokio::sync::watch;
use tokio::time::sleep;

use super::contract::{check, check_closed_transport, check_lag, check_stop};
use super::recorder::with_metrics;

const TTL: Duration = Duration::from_secs(10);

fn instance(id: &str) -> Instance {
    Instance::new(id, "host:1")
}

#[tokio::test(start_paused = true)]
async fn server() {
    with_metrics("discovery", async {
        let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
        let config = Config::new(1).members([(1, "memory:1")]);
        let server = Server::start(config, Memory::new(1), transport).await.unwrap();
        let client = server.client();
        let put = async |id| client.put(&Lease::new("s", instance(id), TTL).unwrap()).await.unwrap();
        check_lag(&server, || put("a")).await;
        check(&server, || put("b")).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn watch() {
    with_metrics("discovery", async {
        let source = Source::default();
        let watch = Discovery::new(source.clone()).watch("s").unwrap();
        check_lag(&watch, || source.outage()).await;
        check(&watch, || source.outage()).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn registration() {
    with_metrics("discovery", async {
        let source = Source::default();
        let registration = Discovery::new(source.clone()).register("s", instance("a"), TTL).await.unwrap();
        check_lag(&registration, || source.outage()).await;
        check(&registration, || source.outage()).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_closed_transport_needs_a_restart() {
    let network = MemoryNetwork::new(1.into());
    let config = Config::new(1).members([(1, "memory:1")]);
    let server = Server::start(config, Memory::new(1), Arc::new(network.join(1.into()))).await.unwrap();
    check_closed_transport(&server, async || network.crash(1.into())).await;
}

#[tokio::test(start_paused = true)]
async fn a_registry_client_stops_with_its_transport_or_its_local_server() {
    let (network, servers) = (MemoryNetwork::new(1.into()), [(1, "memory:1")]);
    let config = Config::new(1).members(servers);
    let server = Server::start(config, Memory::new(1), Arc::new(network.join(1.into()))).await.unwrap();
    let remote =
        |node: u64| Discovery::new(Client::new(Arc::new(network.join(node.into())), servers).unwrap());

    let watch = remote(2).watch("s").unwrap();
    assert!(matches!(check_stop(&watch, async || network.crash(2.into())).await, Stop::Failed(_)));
    let registration = remote(3).register("s", instance("a"), TTL).await.unwrap();
    assert!(matches!(check_stop(&registration, async || network.crash(3.into())).await, Stop::Failed(_)));

    let (local, other) = (Discovery::new(server.client()).watch("s").unwrap(), remote(4).watch("s").unwrap());
    let stop_the_server = async || drop(Handle::shutdown(&server).await);
    assert!(matches!(check_stop(&local, stop_the_server).await, Stop::Failed(_)));
    assert_eq!(other.health(), Ok(()), "a remote server may come back");
}

#[tokio::test(start_paused = true)]
async fn a_stopped_source_stops_its_watch_and_registration() {
    let source = Source::default();
    let watch = Discovery::new(source.clone()).watch("s").unwrap();
    assert!(matches!(check_stop(&watch, async || source.stop()).await, Stop::Failed(_)));

    let source = Source::default();
    let registration = Discovery::new(source.clone()).register("s", instance("a"), TTL).await.unwrap();
    assert!(matches!(check_stop(&registration, async || source.stop()).await, Stop::Failed(_)));
}

#[tokio::test(start_paused = true)]
async fn a_stopped_source_makes_its_balancer_unready_until_it_follows_another() {
    let (source, balancer) = (Source::default(), Balancer::<&str>::new(Policy::RoundRobin).unwrap());
    let watch = Discovery::new(source.clone()).watch("s").unwrap();
    balancer.follow_source_with(watch.clone(), watch.map(|_| ["a"]), |name: &'static str| name);
    sleep(TTL).await;
    source.outage().await;
    assert_eq!(balancer.health(), Ok(()));

    source.stop();
    sleep(TTL).await;
    assert!(balancer.health().is_err() && Handle::status(&balancer).has_source_stopped);
    assert_eq!(*balancer.pick().unwrap(), "a");

    // A stream that ends is a fixed list.
    balancer.follow(stream::iter([["b"]]));
    sleep(TTL).await;
    assert_eq!(balancer.health(), Ok(()));
}

/// Has no instances, and accepts each lease unless it is down.
#[derive(Clone, Default)]
struct Source {
    is_down: watch::Sender<bool>,
    is_stopped: watch::Sender<bool>,
}

impl Source {
    async fn outage(&self) {
        for is_down in [true, false] {
            self.is_down.send_replace(is_down);
            sleep(TTL).await;
        }
    }

    fn stop(&self) {
        self.is_stopped.send_replace(true);
    }

    fn answer(&self) -> Result<(), Error> {
        if *self.is_down.borrow() { Err(Error::unavailable("down")) } else { Ok(()) }
    }
}

#[async_trait]
impl Provider for Source {
    async fn follow(&self, _: &str, publisher: &Publisher) -> Result<(), Error> {
        let mut changes = self.is_down.subscribe();
        loop {
            self.answer()?;
            publisher.publish([]);
            changes.changed().await.unwrap();
        }
    }

    async fn source_stopped(&self) -> Error {
        self.is_stopped.subscribe().wait_for(|is_stopped| *is_stopped).await.unwrap();
        Error::unavailable("stopped")
    }

    async fn put(&self, _: &Lease) -> Result<(), Error> {
        self.answer()
    }

    async fn renew(&self, _: &Lease) -> Result<Renewal, Error> {
        self.answer().map(|()| Renewal::Current)
    }

    async fn revoke(&self, _: &Lease) -> Result<(), Error> {
        self.answer()
    }
}
