//! Small quotas through partitions, crashes and slow links, on few and many nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::Rng;
use quorate_resilience::distributed::{Config, DistributedLimiter, Handle, Limiters};
use quorate_resilience::rate_limit::Quota;
use quorate_transport::faulty::{Cut, Faulty};
use quorate_transport::{ClusterId, MemoryNetwork};
use tokio::time::{Instant, sleep};

use super::deployment::Deployment;
use super::{KEY, delay};
use crate::fixture::SECOND;

const LAN: Duration = Duration::from_millis(4);
const DAILY: u32 = 60;

struct Nodes {
    network: MemoryNetwork,
    links: Vec<Arc<Faulty>>,
    limiters: Vec<DistributedLimiter>,
    round_trip: Duration,
}

impl Nodes {
    async fn start(count: u64, quota: Quota, round_trip: Duration) -> Self {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let mut nodes = Self { network, links: Vec::new(), limiters: Vec::new(), round_trip };
        for node in 1..=count {
            nodes.launch(node, count, quota);
        }
        join_all(nodes.limiters.iter().map(|limiter| limiter.limiters().ready())).await;
        nodes
    }

    fn launch(&mut self, node: u64, count: u64, quota: Quota) {
        let link = Arc::new(Faulty::new(Arc::new(self.network.join(node.into())), node));
        link.set(delay(self.round_trip / 2));
        let limiter = Limiters::start(link.clone(), 1..=count).unwrap().limiter("api", quota).unwrap();
        self.limiters.insert(node as usize - 1, limiter);
        self.links.insert(node as usize - 1, link);
    }

    fn owner(&self) -> usize {
        self.limiters[0].owner(KEY).get() as usize - 1
    }

    fn set_cut(&self, one: usize, other: usize, cut: Cut) {
        let mut faults = delay(self.round_trip / 2);
        faults.cut = cut;
        self.links[one].set_peer((other as u64 + 1).into(), faults);
        self.links[other].set_peer((one as u64 + 1).into(), faults);
    }

    fn others(&self, index: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.links.len()).filter(move |other| *other != index)
    }

    fn isolate(&self, index: usize) {
        self.others(index).for_each(|other| self.set_cut(index, other, Cut::Outbound));
    }

    /// Heals a node's links, and the one to `last` after the others. Counts the checks that are admitted
    /// meanwhile and afterwards.
    async fn reconnect(&self, index: usize, last: usize) -> u32 {
        let heal = async {
            for other in self.others(index).filter(|other| *other != last) {
                self.set_cut(index, other, Cut::default());
            }
            sleep(SECOND * 7 / 10).await;
            self.set_cut(index, last, Cut::default());
        };
        tokio::join!(self.offer(5_000), heal).0
    }

    /// Makes checks on each node for this long, and counts the admitted ones.
    async fn offer(&self, millis: u64) -> u32 {
        let limiters = self.limiters.iter().flat_map(|limiter| [limiter; 2]);
        let checks = limiters.flat_map(|limiter| {
            (0..millis).step_by(50).map(move |at| async move {
                sleep(Duration::from_millis(at)).await;
                u32::from(limiter.check(KEY).await.is_ok())
            })
        });
        join_all(checks).await.into_iter().sum()
    }
}

fn daily() -> Quota {
    Quota::new(DAILY, 86_400 * SECOND, DAILY).unwrap()
}

/// The lengths of partitions, which end at different points between two probes.
const PARTITION_MILLIS: [u64; 2] = [3_250, 3_750];

#[tokio::test(start_paused = true)]
async fn a_node_that_returns_from_a_partition_renews_no_quota() {
    for (count, millis) in [2, 3, 5].into_iter().flat_map(|count| PARTITION_MILLIS.map(|it| (count, it))) {
        for offset in 1..count as usize {
            let nodes = Nodes::start(count, daily(), LAN).await;
            // No other node hears that the quota is used up.
            while nodes.limiters[nodes.owner()].check(KEY).await.is_ok() {}
            let other = (nodes.owner() + offset) % count as usize;
            nodes.isolate(other);
            assert!(nodes.offer(millis).await <= DAILY / count as u32, "{count} nodes, {millis} ms");
            assert_eq!(nodes.reconnect(other, nodes.owner()).await, 0, "{count} nodes, {millis} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_returns_from_a_partition_renews_no_quota() {
    for (count, millis) in [3, 5].into_iter().flat_map(|count| PARTITION_MILLIS.map(|it| (count, it))) {
        for offset in 1..count as usize {
            let nodes = Nodes::start(count, daily(), LAN).await;
            sleep(2 * SECOND).await;
            nodes.isolate(nodes.owner());
            assert!(nodes.offer(millis).await >= DAILY);
            let last = (nodes.owner() + offset) % count as usize;
            assert_eq!(nodes.reconnect(nodes.owner(), last).await, 0, "{count} nodes, {millis} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_are_ready_after_a_partition_admit_each_new_key_once() {
    let once_a_day = Quota::new(1, 86_400 * SECOND, 1).unwrap();
    for (count, millis) in [2, 3, 5].into_iter().flat_map(|count| PARTITION_MILLIS.map(|it| (count, it))) {
        for (isolated, is_idle) in (0..count as usize).flat_map(|index| [(index, false), (index, true)]) {
            let case = format!("{count} nodes, {millis} ms, node {isolated} isolated, idle: {is_idle}");
            let nodes = Nodes::start(count, once_a_day, LAN).await;
            sleep(2 * SECOND).await;
            nodes.isolate(isolated);
            let busy = (0..count as usize).filter(|index| *index != isolated || !is_idle);
            let keys = busy.flat_map(|index| (0..20).map(move |key| (index, format!("during {key}"))));
            let limiters = &nodes.limiters;
            join_all(keys.map(|(index, key)| async move { limiters[index].check(key.as_str()).await })).await;
            sleep(Duration::from_millis(millis)).await;

            nodes.others(isolated).for_each(|other| nodes.set_cut(isolated, other, Cut::default()));
            for limiter in limiters {
                limiter.limiters().ready().await;
            }
            for key in 0..20 {
                let user = format!("after {key}");
                let mut admitted = 0;
                for index in key..key + limiters.len() {
                    admitted +=
                        u32::from(limiters[index % limiters.len()].check(user.as_str()).await.is_ok());
                }
                assert_eq!(admitted, 1, "{case}, key {key}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn ready_waits_one_deadline_for_a_member_that_stays_silent() {
    let nodes = Nodes::start(3, daily(), LAN).await;
    nodes.isolate(nodes.owner());
    nodes.offer(3_250).await;
    let limiters = nodes.limiters[(nodes.owner() + 1) % 3].limiters();
    for _ in 0..30 {
        let began = Instant::now();
        limiters.ready().await;
        assert!(began.elapsed() <= Config::new(daily()).deadline);
        assert_eq!(limiters.status().problems.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_all_links_adds_only_the_shares() {
    for (count, millis) in [2, 3, 5].into_iter().flat_map(|count| PARTITION_MILLIS.map(|it| (count, it))) {
        let nodes = Nodes::start(count, daily(), LAN).await;
        nodes.limiters[0].check(KEY).await.unwrap();
        sleep(2 * SECOND).await;
        (0..count as usize).for_each(|index| nodes.isolate(index));
        let during = nodes.offer(millis).await;
        for index in 0..count as usize {
            nodes.others(index).for_each(|other| nodes.set_cut(index, other, Cut::default()));
        }
        let admitted = during + nodes.offer(4_000).await;
        assert!(admitted < 2 * DAILY, "{admitted} on {count} nodes, {millis} ms");
        assert!(nodes.limiters.iter().all(|limiter| limiter.limiters().status().problems.is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn the_restart_of_one_of_two_nodes_after_a_crash_renews_no_quota_of_the_other() {
    let mut nodes = Nodes::start(2, daily(), LAN).await;
    while nodes.limiters[nodes.owner()].check(KEY).await.is_ok() {}
    let other = 1 - nodes.owner();
    nodes.network.crash((other as u64 + 1).into());
    nodes.limiters.remove(other);
    nodes.links.remove(other);
    assert!(nodes.offer(3_000).await <= DAILY / 2);
    nodes.launch(other as u64 + 1, 2, daily());
    nodes.limiters[other].limiters().ready().await;
    assert_eq!(nodes.offer(3_000).await, 0);
}

/// Each node sees pauses in which its share refills.
#[tokio::test(start_paused = true)]
async fn late_answers_add_nothing_to_the_rate_of_a_rarely_checked_key() {
    let nodes = Nodes::start(5, Quota::new(10, 60 * SECOND, 10).unwrap(), Duration::from_millis(150)).await;
    let mut rng = Rng::from_seed(1);
    let mut checks = Vec::new();
    for _ in 0..1_200 {
        let limiter = nodes.limiters[rng.index(5)].clone();
        // Other keys come and go.
        let other_key = rng.next_u64();
        checks
            .push(tokio::spawn(async move { tokio::join!(limiter.check(KEY), limiter.check(&other_key)).0 }));
        sleep(SECOND).await;
    }
    let admitted = join_all(checks).await.into_iter().flatten().flatten().count();
    assert!((200..=220).contains(&admitted), "{admitted} in 20 minutes");
}

#[tokio::test(start_paused = true)]
async fn two_nodes_keep_the_quota_through_rolling_restarts() {
    let deployment = Deployment::new(2, daily()).await;
    let mut admitted = 0;
    for node in [1, 2, 1, 2] {
        deployment.stop(node).await;
        sleep(3 * SECOND).await;
        for _ in 0..20 {
            admitted += u32::from(deployment.limiter(3 - node).check(KEY).await.is_ok());
        }
        deployment.start(node, daily()).await;
    }
    assert_eq!(admitted, DAILY);
}
