//! Leases on the paused clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use quorate_kv::error::Size;
use quorate_kv::{Error, Keys, Kv};
use quorate_transport::faulty::{Faults, LinkQueue};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::api::on_both;
use crate::cluster::{KvCluster, SECOND, config_alone};

#[tokio::test(start_paused = true)]
async fn an_expiry_deletes_the_keys_in_one_revision_and_on_time() {
    on_both(async |kv| {
        let _long = kv.grant(1000 * SECOND).await.unwrap();
        let lease = kv.grant(3 * SECOND).await.unwrap();
        for key in ["b", "a", "taken off"] {
            kv.put_with_lease(key, "", lease).await.unwrap();
        }
        kv.put("taken off", "").await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(kv.time_to_live(lease).await, Ok(SECOND));
        kv.renew(lease).await.unwrap();
        let (renewed, mut watch) = (Instant::now(), kv.watch(Keys::all()).await.unwrap());
        let changes = watch.next().await.unwrap();
        assert!((3 * SECOND..SECOND * 31 / 10).contains(&renewed.elapsed()), "{:?}", renewed.elapsed());
        assert_eq!(
            Vec::from_iter(changes.iter().map(|it| (&it.key[..], it.entry.is_none()))),
            [(&b"a"[..], true), (b"b", true)]
        );
        assert_eq!(
            [kv.renew(lease).await, kv.revoke(lease).await],
            [(); 2].map(|()| Err(Error::LeaseNotFound(lease)))
        );
        assert_eq!(kv.grant(SECOND / 100).await, Err(Error::InvalidTtl(SECOND / 100)));
        assert_eq!(kv.usage().await.map(|usage| (usage.keys, usage.leases)), Ok((1, 1)));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_renewed_lease_survives_frozen_leaders_and_ends_after_a_drop() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    let lease = kv.lease(3 * SECOND).await.unwrap();
    kv.put_with_lease("a", "", lease.id()).await.unwrap();
    for _ in 0..4 {
        cluster.freeze(cluster.leader().unwrap());
        assert!(timeout(10 * SECOND, lease.lost()).await.is_err());
        cluster.heal();
        cluster.settle().await;
    }
    assert!(kv.get("a").await.unwrap().is_some());
    drop(lease);
    sleep(4 * SECOND).await;
    assert_eq!(kv.get("a").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_is_cut_off_learns_of_the_loss_before_the_expiry() {
    let mut cluster = KvCluster::formed().await;
    let lease = cluster.client(100).lease(3 * SECOND).await.unwrap();
    let member = &cluster.members[&1];
    member.put_with_lease("a", "", lease.id()).await.unwrap();
    sleep(5 * SECOND).await;
    cluster.freeze(100);
    lease.lost().await;
    assert!(member.get("a").await.unwrap().is_some());
    sleep(SECOND).await;
    assert_eq!(member.get("a").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn leases_outlast_an_outage_and_expire_after_a_restart_from_snapshots() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    kv.put_with_lease("a", "", kv.grant(10 * SECOND).await.unwrap()).await.unwrap();
    for id in 1..=3 {
        cluster.members[&id].node().snapshot().await.unwrap();
    }
    (1..=3).for_each(|id| cluster.crash(id));
    sleep(100 * SECOND).await;
    for id in 1..=3 {
        cluster.start(id).await;
    }
    assert!(kv.get("a").await.unwrap().is_some());
    sleep(11 * SECOND).await;
    assert_eq!(kv.get("a").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn many_leases_that_end_at_once_all_expire() {
    let cluster = KvCluster::formed().await;
    let kv = &cluster.members[&1];
    for key in 0..20u8 {
        kv.put_with_lease([key], vec![0; 100_000], kv.grant(SECOND).await.unwrap()).await.unwrap();
    }
    sleep(SECOND * 3 / 2).await;
    assert_eq!(kv.usage().await.map(|usage| (usage.bytes, usage.revision)), Ok((0, 41)));
}

#[tokio::test(start_paused = true)]
async fn a_lease_takes_no_more_than_it_can_delete() {
    let cluster = KvCluster::formed().await;
    let (kv, value) = (&cluster.members[&1], vec![0; Size::Value.max() as usize]);
    let lease = kv.lease(SECOND).await.unwrap();
    for key in 0..31u8 {
        kv.put_with_lease([key], &value, lease.id()).await.unwrap();
    }
    assert!(matches!(
        kv.put_with_lease("a", &value, lease.id()).await,
        Err(Error::TooLarge { what: Size::Lease, .. })
    ));
    lease.revoke().await.unwrap();
    assert_eq!(kv.usage().await.unwrap().bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_has_survived_an_outage_resumes() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    let mut lease = kv.lease(10 * SECOND).await.unwrap();
    kv.put_with_lease("a", "", lease.id()).await.unwrap();
    tokio::join!(cluster.outage(12 * SECOND), async {
        lease.lost().await;
        lease.resume().await.unwrap();
    });
    assert!(timeout(60 * SECOND, lease.lost()).await.is_err());
    assert!(kv.get("a").await.unwrap().is_some());
    kv.revoke(lease.id()).await.unwrap();
    assert_eq!(lease.resume().await, Err(Error::LeaseNotFound(lease.id())));
}

#[tokio::test(start_paused = true)]
async fn a_distant_expiry_costs_few_entries_and_is_on_time() {
    let transport = std::sync::Arc::new(quorate_transport::MemoryNetwork::new(1.into()).join(1.into()));
    let mut config = config_alone(1);
    // Fewer timers make a long test quick.
    (config.heartbeat_interval, config.disk_stall_max) = (10 * SECOND, 60 * SECOND);
    (config.election_timeout_min, config.election_timeout_max) = (30 * SECOND, 60 * SECOND);
    config.divergence_check_interval = Some(600 * SECOND);
    let member = quorate_kv::Member::start(config, quorate_kv::raft::storage::Memory::new(1), transport)
        .await
        .unwrap();
    let hour = 3600 * SECOND;
    sleep(2 * hour).await;
    member.put_with_lease("far", "", member.grant(720 * hour).await.unwrap()).await.unwrap();
    sleep(SECOND).await;
    let before = member.node().status().commit;
    sleep(hour).await;
    assert_eq!(member.node().status().commit, before);

    member.put_with_lease("near", "", member.grant(hour).await.unwrap()).await.unwrap();
    sleep(hour - SECOND / 10).await;
    assert!(member.get("near").await.unwrap().is_some());
    sleep(SECOND / 5).await;
    assert_eq!(member.get("near").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn restarts_of_all_members_delay_a_long_lease_but_do_not_keep_it() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    kv.put_with_lease("a", "", kv.grant(200 * SECOND).await.unwrap()).await.unwrap();
    for _ in 0..5 {
        assert!(kv.get("a").await.unwrap().is_some());
        sleep(44 * SECOND).await;
        cluster.outage(SECOND).await;
        cluster.settle().await;
    }
    assert_eq!(kv.get("a").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn leases_are_listed_in_pages_with_their_first_keys() {
    on_both(async |kv| {
        let mut ids = Vec::new();
        for number in 0..7_u8 {
            let lease = kv.grant(60 * SECOND).await.unwrap();
            for key in 0..9 {
                kv.put_with_lease([&[number, key][..], &[0; 4000]].concat(), "", lease).await.unwrap();
            }
            ids.push(lease);
        }
        let leases = kv.leases().await.unwrap();
        assert_eq!(Vec::from_iter(leases.iter().map(|lease| lease.id)), ids);
        assert_eq!(
            Vec::from_iter(leases[6].keys.iter().map(|key| [key[0], key[1]])),
            Vec::from_iter((0..8).map(|key| [6, key]))
        );
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_delays_a_long_lease_by_at_most_a_64th() {
    let mut cluster = KvCluster::formed().await;
    sleep(20 * SECOND).await;
    let kv = cluster.client(100);
    let lease = kv.grant(640 * SECOND).await.unwrap();
    let granted = tokio::time::Instant::now();
    sleep(40 * SECOND).await;
    let leader = cluster.leader().unwrap();
    for id in (1..=3).filter(|id| *id != leader).chain([leader]) {
        quorate_kv::Handle::shutdown(&cluster.members[&id]).await;
        cluster.crash(id);
        cluster.start(id).await;
        cluster.settle().await;
        sleep(SECOND).await;
    }
    let lifetime = kv.time_to_live(lease).await.unwrap() + granted.elapsed();
    assert!((639 * SECOND..652 * SECOND).contains(&lifetime), "{lifetime:?}");
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn holders_keep_their_leases_while_300_clients_import_large_values() {
    let mut cluster = KvCluster::formed().await;
    // The 64 MiB of commands that a member takes need 16 s on these links.
    let mut faults = Faults::default();
    faults.bandwidth = Some(4 << 20);
    faults.queue = LinkQueue::ByLane;
    for transport in cluster.transports.values() {
        for peer in 1..=3_u64 {
            transport.set_peer(peer.into(), faults);
        }
    }
    let members = Vec::from_iter(cluster.members.values().map(|member| Kv::clone(member)));
    let mut holders = members.clone();
    holders.push(cluster.client(100));
    let mut leases = Vec::new();
    for holder in &holders {
        leases.push(holder.lease(10 * SECOND).await.unwrap());
    }

    // The members' own clients write too, so that two of them forward commands.
    let mut writers = Vec::from_iter((200..500).map(|id| cluster.client(id)));
    writers.extend(members.iter().cycle().take(150).cloned());
    let value = Bytes::from(vec![7; 256 << 10]);
    let written = Arc::new(AtomicUsize::new(0));
    let mut imports = JoinSet::new();
    for writer in writers {
        let value = value.clone();
        let written = Arc::clone(&written);
        imports.spawn(async move {
            loop {
                if writer.put("imported", value.clone()).await.is_ok() {
                    written.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
    }

    sleep(25 * SECOND).await;
    for (position, lease) in leases.iter().enumerate() {
        assert!(timeout(SECOND / 100, lease.lost()).await.is_err(), "holder {position} has lost its lease");
    }
    let written = written.load(Ordering::Relaxed);
    assert!(written >= 100, "only {written} values were imported");
}
