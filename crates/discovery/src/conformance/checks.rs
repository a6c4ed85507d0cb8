use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;

use super::Fault;
use super::scene::{Scene, Step, expect_no_change, instance};
use crate::provider::{Lease, Provider, Publisher, Renewal};
use crate::{Discovery, Error, Health, Instance, Watch};

pub(super) async fn watch_follows_changes(scene: &mut Scene<'_>) -> Step {
    let mut watch = scene.watch()?;
    for hosts in [&[1][..], &[1, 2, 3], &[2]] {
        scene.set(hosts).await?;
        scene.expect(&mut watch, hosts).await?;
    }
    scene.expect(&mut scene.watch()?, &[2]).await?;
    expect_no_change(&mut watch, scene.harness.ttl() * 3 / 2).await
}

pub(super) async fn unreachable_source_keeps_the_last_good_list(scene: &mut Scene<'_>) -> Step {
    let mut watch = disconnected_watch(scene).await?;
    expect_no_change(&mut watch, scene.harness.ttl() * 3 / 2).await?;
    scene.set(&[2, 3]).await?;
    scene.inject(Fault::Reconnect).await?;
    scene.expect(&mut watch, &[2, 3]).await?;
    scene.until("the watch's error to clear", || watch.error().is_none()).await
}

pub(super) async fn compacted_watch_resynchronises(scene: &mut Scene<'_>) -> Step {
    scene.inject(Fault::Compact).await?;
    let mut watch = disconnected_watch(scene).await?;
    scene.set(&[2, 3]).await?;
    scene.inject(Fault::Compact).await?;
    scene.inject(Fault::Reconnect).await?;
    scene.expect(&mut watch, &[2, 3]).await?;
    scene.set(&[3]).await?;
    scene.expect(&mut watch, &[3]).await
}

async fn disconnected_watch(scene: &mut Scene<'_>) -> Step<Watch> {
    let mut watch = scene.watch()?;
    scene.set(&[1, 2]).await?;
    scene.expect(&mut watch, &[1, 2]).await?;
    scene.inject(Fault::Disconnect).await?;
    scene.until("the watch to report an error", || watch.error().is_some()).await?;
    Ok(watch)
}

pub(super) async fn fields_and_health_reach_the_watch(scene: &mut Scene<'_>) -> Step {
    let mut watch = scene.watch()?;
    let service = scene.service.clone();
    let first = instance(1).with_weight(7).with_priority(2).with_zone("z").with_metadata("k\"", "v\n");
    let first = first.with_health(Health::Unhealthy);
    let registration = scene.register(&service, first.clone()).await?;
    scene.expect_only(&mut watch, &first).await?;
    for health in [Health::Healthy, Health::Draining] {
        registration.set_health(health);
        scene.expect_only(&mut watch, &first.clone().with_health(health)).await?;
    }
    drop(registration);
    scene.expect(&mut watch, &[]).await
}

pub(super) async fn names_are_data(scene: &mut Scene<'_>) -> Step {
    let names = [("a", "b/c"), ("a/b", "c"), ("a%2Fb", "c"), ("ab", "../a/x"), ("A", "%41"), ("* é\0", "\n")];
    let mut registered = Vec::new();
    for (host, (service, id)) in (1..).zip(names) {
        let instance = Instance { id: id.to_owned(), ..instance(host) };
        registered.push((service, instance.clone(), scene.register(service, instance).await?));
    }
    for (service, instance, _) in &registered {
        scene.expect_only(&mut scene.watcher.watch(service)?, instance).await?;
    }
    Ok(())
}

pub(super) async fn lost_lease_expires_and_registers_again(scene: &mut Scene<'_>) -> Step {
    let link = Arc::new(Breakable { provider: scene.registrar()?, broken: AtomicBool::new(false) });
    let mut watch = scene.watch()?;
    let ttl = scene.harness.ttl();
    let registrar = Discovery::from(link.clone() as Arc<dyn Provider>);
    let registration = registrar.register(&scene.service, instance(1), ttl).await?;
    scene.expect(&mut watch, &[1]).await?;
    link.broken.store(true, Ordering::Relaxed);
    expect_no_change(&mut watch, ttl / 3).await?;
    scene.expect(&mut watch, &[]).await?;
    registration.set_health(Health::Draining);
    link.broken.store(false, Ordering::Relaxed);
    scene.expect_only(&mut watch, &instance(1).with_health(Health::Draining)).await
}

pub(super) async fn later_registration_takes_the_id(scene: &mut Scene<'_>) -> Step {
    let mut watch = scene.watch()?;
    let service = scene.service.clone();
    let ttl = scene.harness.ttl();
    let mut registrations = Vec::new();
    for host in 1..=3 {
        registrations
            .push(scene.register(&service, Instance { id: "same".to_owned(), ..instance(host) }).await?);
        scene.expect(&mut watch, &[host]).await?;
    }
    // The process that was replaced first shuts down, which must not affect its successor.
    let first = registrations.remove(0);
    first.set_health(Health::Draining);
    scene.until("a replaced registration to report an error", || first.error().is_some()).await?;
    first.deregister().await?;
    expect_no_change(&mut watch, ttl * 3 / 2).await?;
    registrations.remove(1).deregister().await?;
    scene.expect(&mut watch, &[2]).await
}

pub(super) async fn leader_change_expires_no_live_instance(scene: &mut Scene<'_>) -> Step {
    let mut watch = scene.watch()?;
    let registrar = scene.registrar()?;
    let ttl = scene.harness.ttl();
    scene.set(&[1, 2]).await?;
    scene.expect(&mut watch, &[1, 2]).await?;
    // After this, a replica that has seen only the registrations considers them expired.
    expect_no_change(&mut watch, ttl).await?;
    scene.inject(Fault::ChangeLeader).await?;
    expect_no_change(&mut watch, ttl * 3).await?;
    // The new leader still expires a lease that is not renewed.
    registrar.put(&Lease::new(&scene.service, instance(3), ttl)?).await?;
    scene.expect(&mut watch, &[1, 2, 3]).await?;
    scene.expect(&mut watch, &[1, 2]).await
}

/// A provider whose renewals can be made to fail.
struct Breakable {
    provider: Arc<dyn Provider>,
    broken: AtomicBool,
}

#[async_trait]
impl Provider for Breakable {
    async fn follow(&self, service: &str, publisher: &Publisher) -> Result<(), Error> {
        self.provider.follow(service, publisher).await
    }

    async fn put(&self, lease: &Lease) -> Result<(), Error> {
        self.provider.put(lease).await
    }

    async fn renew(&self, lease: &Lease) -> Result<Renewal, Error> {
        if self.broken.load(Ordering::Relaxed) {
            return Err(Error::unavailable("the suite dropped the renewal"));
        }
        self.provider.renew(lease).await
    }

    async fn revoke(&self, lease: &Lease) -> Result<(), Error> {
        self.provider.revoke(lease).await
    }
}
