//! Locks and elections on the paused clock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::Rng;
use quorate_raft::config::Draws;
use quorate_raft::coordination::{Coordinator, Lease, LockError, LockTable};
use quorate_raft::engine::BootId;
use quorate_raft::links::MemoryHub;
use quorate_raft::members::Change;
use quorate_raft::status::RoleKind;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node, ProposeError, ReadError};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Faults, Faulty};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use crate::driver::cluster::config_alone;

const TTL: Duration = Duration::from_secs(4);

struct Group {
    hub: MemoryHub,
    disks: BTreeMap<u64, Memory>,
    members: BTreeMap<u64, Coordinator>,
    boots: u64,
}

impl Group {
    async fn formed(seed: u64) -> Self {
        let disks = (1..=3).map(|id| (id, Memory::new(u128::from(id)))).collect();
        let mut group = Self { hub: MemoryHub::new(), disks, members: BTreeMap::new(), boots: seed * 1000 };
        for id in 1..=3 {
            group.start(id).await;
        }
        group.leader().await;
        group
    }

    async fn start(&mut self, id: u64) {
        self.boots += 1;
        let mut config = Config::new(id).members([(1, ""), (2, ""), (3, "")]);
        (config.snapshot_after_bytes, config.snapshot_keep_entries) = (2000, 2);
        config.snapshot_on_thread = false;
        self.members.insert(id, start(config, self.disks[&id].clone(), &self.hub, self.boots).await);
    }

    /// Stops a node without notifying the others, and drops its unsynced writes. It stays isolated.
    async fn crash(&mut self, id: u64) {
        self.hub.isolate(id);
        self.disks.insert(id, self.disks[&id].crash());
        self.members.remove(&id).expect("the node runs").node().shutdown().await;
    }

    async fn leader(&self) -> u64 {
        loop {
            let statuses = self.members.values().map(|member| member.node().status());
            match statuses.max_by_key(|status| (status.term, status.role == RoleKind::Leader)) {
                Some(status) if status.role == RoleKind::Leader => return status.node.get(),
                _ => sleep(Duration::from_millis(10)).await,
            }
        }
    }

    async fn lock(&self, id: u64) -> Lease {
        within(TTL * 3, self[id].lock("job", TTL)).await.expect("the lock is granted")
    }

    /// Returns once the candidate is in the queue.
    async fn campaign(&self, id: u64) -> JoinHandle<Lease> {
        let member = self[id].clone();
        let task =
            tokio::spawn(async move { member.campaign("job", &id.to_string(), TTL).await.expect("it wins") });
        sleep(Duration::from_millis(100)).await;
        task
    }
}

impl std::ops::Index<u64> for Group {
    type Output = Coordinator;

    fn index(&self, id: u64) -> &Coordinator {
        &self.members[&id]
    }
}

async fn start(config: Config, disk: Memory, hub: &MemoryHub, seed: u64) -> Coordinator {
    let (links, draws) = (Arc::new(hub.links(config.node)), Draws { boot: BootId::new(seed), seed });
    let node = Node::start_with(config, disk, LockTable::default(), links, draws).await;
    Coordinator::new(node.expect("the node starts"))
}

async fn within<T>(limit: Duration, future: impl Future<Output = T>) -> T {
    timeout(limit, future).await.expect("it ends in time")
}

async fn promptly<T>(future: impl Future<Output = T>) -> T {
    within(Duration::from_millis(100), future).await
}

#[tokio::test(start_paused = true)]
async fn candidates_lead_in_order_and_are_observed() {
    let group = Group::formed(1).await;
    let mut observer = group[1].observe("job");
    assert_eq!(observer.next().await, Ok(None));
    let mut candidates = Vec::new();
    for id in [2, 3, 1, 2] {
        candidates.push((id, group.campaign(id).await));
    }
    sleep(TTL * 5).await;
    let mut last = 0;
    for (id, candidate) in candidates {
        let lease = promptly(candidate).await.unwrap();
        let leader = promptly(observer.next()).await.unwrap().unwrap();
        assert_eq!((&leader.value, leader.token), (&id.to_string(), lease.token()));
        assert_eq!(group[3].holder("job").await, Ok(Some(leader)));
        assert!(lease.is_held() && lease.token() > last);
        assert!(group[id].try_lock("job", TTL).await.unwrap().is_none());
        assert!(timeout(TTL, observer.next()).await.is_err(), "renewals are no changes");
        last = lease.token();
        lease.resign().await.unwrap();
    }
    assert_eq!(promptly(observer.next()).await, Ok(None));
    group[1].shutdown().await;
    assert_eq!(promptly(observer.next()).await, Err(ReadError::Stopped.into()));
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_holder_is_notified_before_the_lock_moves() {
    for holder in 1..=3 {
        let group = Group::formed(2).await;
        let lease = group.lock(holder).await;
        let next = group.campaign(holder % 3 + 1).await;
        sleep(TTL).await;
        group.hub.isolate(holder);
        within(TTL * 4 / 5, lease.lost()).await;
        let told = Instant::now();
        let next = within(TTL, next).await.unwrap();
        assert!(told.elapsed() >= TTL / 5, "{:?}", told.elapsed());
        assert!(next.token() > lease.token());
        assert!(matches!(group[holder].try_lock("other", TTL).await, Err(LockError::Propose(_))));
        group.hub.heal();
        sleep(TTL).await;
        assert!(!lease.is_held());
        lease.release().await.unwrap();
        assert_eq!(group[holder].holder("job").await.unwrap().unwrap().token, next.token());
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_without_a_quorum_returns_soon_and_continues() {
    let (group, ttl) = (Group::formed(3).await, Duration::from_secs(3600));
    let lease = group[2].lock("job", ttl).await.unwrap();
    group.hub.isolate(2);
    assert_eq!(within(TTL * 2, lease.release()).await, Err(ProposeError::TimedOut.into()));
    group.hub.heal();
    assert!(within(TTL * 5, group[1].lock("job", ttl)).await.unwrap().is_held());
}

#[tokio::test(start_paused = true)]
async fn observers_on_a_removed_member_fail() {
    let group = Group::formed(4).await;
    let leader = group.leader().await;
    let removed = leader % 3 + 1;
    let mut observer = group[removed].observe("job");
    assert_eq!(observer.next().await, Ok(None));
    group[leader].node().change_members(Change::new().remove(removed)).await.unwrap();
    for mut observer in [observer, group[removed].observe("job")] {
        let error = within(TTL * 10, observer.next()).await.unwrap_err();
        assert!(matches!(error, LockError::Propose(ProposeError::Misconfigured(_))), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_survives_changes_of_the_raft_leader() {
    let mut group = Group::formed(3).await;
    let holder = group.leader().await % 3 + 1;
    let lease = group.lock(holder).await;
    for _ in 0..5 {
        let victim = holder % 3 + 1;
        group[holder].node().transfer_leadership(victim).await.unwrap();
        group.crash(victim).await;
        assert!(timeout(TTL * 2, lease.lost()).await.is_err());
        group.hub.heal();
        group.start(victim).await;
        sleep(TTL).await;
    }
    assert!(lease.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_crashed_holder_expires_although_nobody_waits_and_leaders_change() {
    let mut group = Group::formed(4).await;
    let lease = group[1].lock("job", TTL * 5).await.unwrap();
    group.crash(1).await;
    promptly(lease.lost()).await;
    for to in [2, 3].repeat(5) {
        sleep(TTL).await;
        group[2].node().transfer_leadership(to).await.unwrap();
    }
    assert_eq!(group[2].holder("job").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_lease_or_a_cancelled_call_frees_the_lock_at_once() {
    let group = Group::formed(5).await;
    for id in 1..=3 {
        for turns in 0..40 {
            let member = group[id].clone();
            let call = tokio::spawn(async move { member.lock("job", TTL).await.map(drop) });
            for _ in 0..turns {
                tokio::task::yield_now().await;
            }
            call.abort();
            drop(promptly(group.lock(id % 3 + 1)).await);
        }
    }
    let lease = group.lock(1).await;
    assert!(timeout(TTL, group[2].lock("job", TTL)).await.is_err());
    drop(lease);
    group[1].shutdown().await;
    drop(promptly(group.lock(3)).await);
    assert_eq!(group[1].lock("job", TTL).await.unwrap_err(), ProposeError::NotRunning.into());
}

#[tokio::test(start_paused = true)]
async fn tokens_grow_across_a_restart_from_snapshots_and_a_restore() {
    let mut group = Group::formed(6).await;
    let backup = group[1].node().backup().await.unwrap();
    for _ in 0..50 {
        group.lock(1).await.release().await.unwrap();
    }
    let before = group.lock(1).await;
    for id in 1..=3 {
        assert!(group[id].node().status().snapshot.index > 0);
        group.crash(id).await;
    }
    group.hub.heal();
    for id in 1..=3 {
        group.start(id).await;
    }
    assert!(group[1].try_lock("job", TTL).await.unwrap().is_none(), "the old lease has to expire");
    let after = group.lock(2).await;
    assert!(after.token() > before.token());

    let disk = Memory::new(9);
    backup.restore(disk.clone(), 1).unwrap();
    let restored = start(Config::new(1), disk, &MemoryHub::new(), 9).await;
    assert!(restored.lock("job", TTL).await.unwrap().token() > after.token());
}

#[tokio::test(start_paused = true)]
async fn bad_arguments_are_refused() {
    let member = start(config_alone(1), Memory::new(1), &MemoryHub::new(), 1).await;
    let long = "x".repeat(5000);
    for (name, value, ttl, expected) in [
        ("job", "", Duration::ZERO, "ttl must be from 100 ms to 24 hours, but is 0ns"),
        ("job", "", Duration::MAX, "ttl must be from"),
        (&long, "", TTL, "name must have at most 1024 bytes, but has 5000"),
        ("job", &long, TTL, "value must have at most 4096 bytes, but has 5000"),
    ] {
        let error = member.campaign(name, value, ttl).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_campaign_waits_for_a_new_cluster_to_form() {
    let (hub, members) = (MemoryHub::new(), [(1, "a:1"), (2, "b:1")]);
    let first = start(Config::new(1).members(members), Memory::new(1), &hub, 1).await;
    let mut observer = first.observe("other");
    let observed = tokio::spawn(async move { observer.next().await });
    let call = tokio::spawn(async move { first.lock("job", TTL * 10).await });
    sleep(TTL * 15).await;
    let _second = start(Config::new(2).members(members), Memory::new(2), &hub, 2).await;
    assert!(within(TTL, call).await.unwrap().unwrap().is_held());
    assert_eq!(within(TTL, observed).await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_ttl_too_short_for_a_slow_link_is_an_error_and_blocks_nobody() {
    let (network, mut members, mut faults) = (MemoryNetwork::new(1.into()), Vec::new(), Faults::default());
    faults.delay = Duration::from_millis(40);
    for id in 1..=2 {
        let transport = Arc::new(Faulty::new(Arc::new(network.join(id.into())), id));
        transport.set(faults);
        let config = Config::new(id).members([(1, ""), (2, "")]);
        members.push(Coordinator::start(config, Memory::new(u128::from(id)), transport).await.unwrap());
    }
    for member in &members {
        let refused = within(TTL * 5, member.lock("job", Duration::from_millis(100))).await;
        assert!(matches!(refused, Err(LockError::TtlTooShort { .. })), "{refused:?}");
        let lease = within(TTL, member.lock("job", Duration::from_secs(1))).await.unwrap();
        assert!(timeout(TTL, lease.lost()).await.is_err());
    }
}

#[derive(Default)]
struct Grants {
    holder: Option<Arc<Lease>>,
    token: u64,
    count: u64,
}

/// Takes the lock again and again, and checks each grant against the one before.
async fn contend(member: Coordinator, mut rng: Rng, last: Arc<Mutex<Grants>>) {
    while let Ok(lease) = member.lock("job", TTL / 2).await {
        let lease = Arc::new(lease);
        {
            let Grants { holder, token, count } = &mut *last.lock().expect("no check has failed");
            assert!(holder.as_ref().is_none_or(|holder| !holder.is_held()), "two holders");
            assert!(lease.token() > *token, "the token did not grow");
            (*holder, *token, *count) = (Some(lease.clone()), lease.token(), *count + 1);
        }
        let _ = timeout(Duration::from_millis(rng.next_u64() % 6000), lease.lost()).await;
        last.lock().expect("no check has failed").holder.take_if(|holder| Arc::ptr_eq(holder, &lease));
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "simulation")]
async fn holders_never_overlap_under_partitions_crashes_and_transfers() {
    for seed in 0..8 {
        println!("seed {seed}");
        let (mut group, mut rng) = (Group::formed(seed).await, Rng::from_seed(seed));
        let (last, mut clients) = (Arc::new(Mutex::new(Grants::default())), JoinSet::new());
        for id in [1, 1, 2, 2, 3, 3] {
            clients.spawn(contend(group[id].clone(), rng.fork(), last.clone()));
        }
        for _ in 0..30 {
            let id = rng.next_u64() % 3 + 1;
            match rng.next_u64() % 6 {
                0 => group.hub.isolate(id),
                1 => group.hub.cut(id, id % 3 + 1),
                2 => _ = group[id].node().transfer_leadership(id).await,
                3 => {
                    group.crash(id).await;
                    group.hub.heal();
                    group.start(id).await;
                    clients.spawn(contend(group[id].clone(), rng.fork(), last.clone()));
                }
                _ => group.hub.heal(),
            }
            sleep(Duration::from_millis(rng.next_u64() % 4000)).await;
        }
        group.hub.heal();
        let during_faults = last.lock().unwrap().count;
        sleep(TTL * 4).await;
        assert!(during_faults >= 5 && last.lock().unwrap().count > during_faults, "{during_faults} grants");
        for id in 1..=3 {
            group[id].shutdown().await;
        }
        within(TTL, clients.join_all()).await;
    }
}
