//! What is the same for all providers, and the suite's own tests.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use quorate_discovery::conformance::{self, Fault, Harness};
use quorate_discovery::handle::SourceEvent;
use quorate_discovery::provider::{Lease, Publisher, Renewal};
use quorate_discovery::{Discovery, Error, Handle, Health, Instance, Provider, Static};
use tokio::time::{Instant, sleep};

use crate::support::{TTL, expect, expect_no_change, ids, instance, until};

struct Lists(Static);

#[async_trait]
impl Harness for Lists {
    async fn watcher(&mut self) -> Arc<dyn Provider> {
        Arc::new(self.0.clone())
    }

    async fn set(&mut self, service: &str, addresses: &[SocketAddr]) {
        self.0.set(service, addresses.iter().map(|at| Instance::new(at.to_string(), at))).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn static_lists_conform() {
    assert!(!conformance::run(&mut Lists(Static::new())).await.unwrap().contains(&"watch_follows_changes"));
}

#[tokio::test(start_paused = true)]
async fn bad_input_names_the_field_and_keeps_the_list() {
    let lists = Static::new();
    let discovery = Discovery::new(lists.clone());
    let good = ["db:1", "db_1.example.:65535", "10.0.0.1:80", "[::1]:80", "[fe80::1%2]:80"];
    lists.set("s", good.map(|address| Instance::new(address, address))).unwrap();
    let mut watch = discovery.watch("s").unwrap();
    assert_eq!(watch.next().await.unwrap().instances().len(), good.len());

    let addresses = ["", "db", "db:", ":80", "db:0", "db:70000", "db:+80", "db:80\n", " db:80", "::1:80"];
    let more = ["0.0.0.0:80", "[::]:80", "http://db:80", "user@db:80", "db/x:80"];
    let mut bad: Vec<_> =
        addresses.iter().chain(&more).map(|at| ("address", Instance::new("a", at))).collect();
    bad.push(("id", instance("")));
    bad.push(("id", instance(&"x".repeat(256))));
    bad.push(("zone", instance("a").with_zone("")));
    bad.push(("metadata", instance("a").with_metadata("k", "v".repeat(4096))));
    for (wanted, instance) in bad {
        let registered = discovery.register("s", instance.clone(), TTL).await.map(drop);
        for result in [registered, lists.set("s", [instance.clone()])] {
            assert!(matches!(result, Err(Error::Invalid { field, .. }) if field == wanted), "{instance:?}");
        }
    }
    let repeated = lists.set("s", [instance("a"), instance("a")]).unwrap_err();
    assert_eq!(repeated.to_string(), r#"invalid id "a": must be unique within the service"#);
    for ttl in [Duration::ZERO, Duration::MAX] {
        let result = discovery.register("s", instance("a"), ttl).await;
        assert!(matches!(result, Err(Error::Invalid { field: "ttl", .. })));
    }
    assert!(matches!(discovery.watch(""), Err(Error::Invalid { field: "service", .. })));
    assert!(matches!(discovery.register("s", instance("a"), TTL).await, Err(Error::ReadOnly)));
    expect_no_change(&mut watch, TTL).await;
}

#[tokio::test(start_paused = true)]
async fn iteration_yields_the_healthy_instances_of_the_best_priority() {
    let lists = Static::new();
    let mut watch = Discovery::new(lists.clone()).watch("s").unwrap();
    for (health, wanted) in [(Health::Healthy, "main"), (Health::Draining, "backup")] {
        lists.set("s", [instance("main").with_health(health), instance("backup").with_priority(1)]).unwrap();
        let snapshot = watch.next().await.unwrap();
        assert_eq!(ids(&snapshot), ["backup", "main"]);
        assert_eq!(Vec::from_iter(snapshot.into_iter().map(|instance| instance.id)), [wanted]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_healthy_once_it_has_a_list_and_reports_each_outage_once() {
    let provider = Arc::new(Model { unreachable: true.into(), ..Model::default() });
    let mut watch = Discovery::from(provider.clone() as Arc<dyn Provider>).watch("s").unwrap();
    let mut events = watch.events();
    for has_list in [false, true] {
        provider.unreachable.store(true, Ordering::Relaxed);
        expect_no_change(&mut watch, TTL).await;
        assert_eq!((watch.health().is_ok(), watch.status().error.is_some()), (has_list, true));
        provider.unreachable.store(false, Ordering::Relaxed);
        assert!(matches!(events.next().await, Some(Ok(SourceEvent::Failed(_)))));
        assert!(matches!(events.next().await, Some(Ok(SourceEvent::Recovered))));
        assert_eq!(watch.health(), Ok(()));
        if !has_list {
            expect(&mut watch, &[]).await;
        }
    }
    expect_no_change(&mut watch, TTL).await;
}

#[tokio::test(start_paused = true)]
async fn a_registration_is_unhealthy_while_it_stands_by_and_a_shutdown_removes_it() {
    fn is_unwind_safe(_: &(impl std::panic::UnwindSafe + std::panic::RefUnwindSafe)) {}

    let provider = Arc::new(Model::default());
    let discovery = Discovery::from(provider.clone() as Arc<dyn Provider>);
    let first = discovery.register("s", instance("a"), TTL).await.unwrap();
    is_unwind_safe(&first);
    let mut events = first.events();
    let second = discovery.register("s", instance("a"), TTL).await.unwrap();
    assert!(matches!(events.next().await, Some(Ok(SourceEvent::Failed(Error::Refused(_))))));
    assert!(first.health().is_err_and(|why| !why.is_stopped()) && second.health().is_ok());

    second.shutdown().await;
    assert_eq!(provider.list("s"), []);
    assert!(matches!(events.next().await, Some(Ok(SourceEvent::Recovered))));
    assert_eq!((first.health(), provider.list("s").len()), (Ok(()), 1));
}

#[tokio::test(start_paused = true)]
async fn the_last_clone_of_a_watch_ends_its_task() {
    let provider = Arc::new(Model::default());
    let mut watch = Discovery::from(provider.clone() as Arc<dyn Provider>).watch("s").unwrap();
    expect(&mut watch, &[]).await;
    let mut clone = watch.clone();
    drop(watch);
    expect(&mut clone, &[]).await;
    provider.put(&Lease::new("s", instance("a"), TTL).unwrap()).await.unwrap();
    expect(&mut clone, &["a"]).await;
    drop(clone);
    until(|| Arc::strong_count(&provider) == 1).await;
}

#[tokio::test(start_paused = true)]
async fn registering_with_a_silent_source_fails_in_bounded_time() {
    let started = Instant::now();
    let discovery = Discovery::new(Model { bug: Some(Bug::Hangs), ..Model::default() });
    assert!(matches!(discovery.register("s", instance("a"), TTL).await, Err(Error::Unavailable(_))));
    assert!(started.elapsed() < Duration::from_secs(16));
}

#[tokio::test(start_paused = true)]
async fn the_suite_catches_injected_bugs() {
    let run = async |bug| conformance::run(&mut Shared(Arc::new(Model { bug, ..Model::default() }))).await;
    assert_eq!(run(None).await.unwrap(), [""; 0]);
    for (bug, check) in [
        (Bug::IgnoresRenewals, "watch_follows_changes"),
        (Bug::EmptiesWhenUnreachable, "unreachable_source_keeps_the_last_good_list"),
        (Bug::StopsAfterCompaction, "compacted_watch_resynchronises"),
        (Bug::DropsMetadata, "fields_and_health_reach_the_watch"),
        (Bug::JoinsNames, "names_are_data"),
        (Bug::NeverExpires, "lost_lease_expires_and_registers_again"),
        (Bug::HidesLostLeases, "lost_lease_expires_and_registers_again"),
        (Bug::RevokesAnyLease, "later_registration_takes_the_id"),
        (Bug::NewLeaderExpiresAll, "leader_change_expires_no_live_instance"),
    ] {
        assert_eq!(run(Some(bug)).await.map_err(|failure| failure.check), Err(check), "{bug:?}");
    }
}

#[cfg(feature = "balance")]
#[tokio::test(start_paused = true)]
async fn a_balancer_follows_a_watch() {
    let lists = Static::new();
    let balancer = quorate_balance::Balancer::new(quorate_balance::Policy::RoundRobin).unwrap();
    balancer.follow_with(Discovery::new(lists.clone()).watch("s").unwrap(), |address| address + "/api");
    let (a, b) = (Instance::new("a", "a:80").with_weight(3).with_zone("z"), Instance::new("b", "b:80"));
    lists.set("s", [a.clone(), b.clone()]).unwrap();
    until(|| balancer.status().len() == 2).await;
    let status = balancer.status().into_iter().find(|backend| backend.name == "a:80").unwrap();
    assert_eq!((status.weight, status.zone.as_deref()), (3, Some("z")));

    lists.set("s", [a.with_health(Health::Draining), b]).unwrap();
    until(|| balancer.status().len() == 1).await;
    assert_eq!(balancer.pick().unwrap().value(), "b:80/api");
}

/// A provider in memory.
#[derive(Default)]
struct Model {
    bug: Option<Bug>,
    leases: Mutex<BTreeMap<String, (Lease, Instant)>>,
    unreachable: AtomicBool,
    compacted: AtomicBool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Bug {
    Hangs,
    IgnoresRenewals,
    EmptiesWhenUnreachable,
    StopsAfterCompaction,
    DropsMetadata,
    JoinsNames,
    NeverExpires,
    HidesLostLeases,
    RevokesAnyLease,
    NewLeaderExpiresAll,
}

impl Model {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn key(&self, lease: &Lease) -> String {
        let (service, id) = (&lease.service, &lease.instance.id);
        if self.has(Bug::JoinsNames) { format!("{service}/{id}") } else { format!("{service:?}{id:?}") }
    }

    fn list(&self, service: &str) -> Vec<Instance> {
        let mut leases = self.leases.lock().unwrap();
        leases.retain(|_, (lease, renewed)| renewed.elapsed() < lease.ttl || self.has(Bug::NeverExpires));
        let listed = leases.values().filter(|(lease, _)| lease.service == service);
        listed.map(|(lease, _)| lease.instance.clone()).collect()
    }
}

#[async_trait]
impl Provider for Model {
    async fn follow(&self, service: &str, publisher: &Publisher) -> Result<(), Error> {
        while !self.unreachable.load(Ordering::Relaxed) {
            if !(self.has(Bug::StopsAfterCompaction) && self.compacted.load(Ordering::Relaxed)) {
                publisher.publish(self.list(service));
            }
            sleep(Duration::from_millis(10)).await;
        }
        if self.has(Bug::EmptiesWhenUnreachable) {
            publisher.publish([]);
        }
        Err(Error::unavailable("unreachable"))
    }

    async fn put(&self, lease: &Lease) -> Result<(), Error> {
        let mut lease = lease.clone();
        match self.bug {
            Some(Bug::Hangs) => std::future::pending().await,
            Some(Bug::DropsMetadata) => lease.instance.metadata.clear(),
            _ => {}
        }
        self.leases.lock().unwrap().insert(self.key(&lease), (lease, Instant::now()));
        Ok(())
    }

    async fn renew(&self, lease: &Lease) -> Result<Renewal, Error> {
        let mut leases = self.leases.lock().unwrap();
        let Some((stored, renewed)) = leases.get_mut(&self.key(lease)) else {
            return Ok(if self.has(Bug::HidesLostLeases) { Renewal::Current } else { Renewal::Outdated });
        };
        if stored.token == lease.token && !self.has(Bug::IgnoresRenewals) {
            *renewed = Instant::now();
        }
        Ok(lease.compare(Some((stored.token, &stored.instance))))
    }

    async fn revoke(&self, lease: &Lease) -> Result<(), Error> {
        self.leases.lock().unwrap().retain(|key, (stored, _)| {
            stored.token != lease.token && !(self.has(Bug::RevokesAnyLease) && *key == self.key(lease))
        });
        Ok(())
    }
}

struct Shared(Arc<Model>);

#[async_trait]
impl Harness for Shared {
    async fn watcher(&mut self) -> Arc<dyn Provider> {
        self.0.clone()
    }

    async fn registrar(&mut self) -> Option<Arc<dyn Provider>> {
        Some(self.0.clone())
    }

    async fn inject(&mut self, fault: Fault) -> bool {
        let model = &self.0;
        match fault {
            Fault::Disconnect | Fault::Reconnect => {
                model.unreachable.store(fault == Fault::Disconnect, Ordering::Relaxed)
            }
            Fault::Compact => {
                model.compacted.store(model.unreachable.load(Ordering::Relaxed), Ordering::Relaxed)
            }
            Fault::ChangeLeader if model.has(Bug::NewLeaderExpiresAll) => {
                model.leases.lock().unwrap().clear()
            }
            _ => {}
        }
        true
    }
}
