//! A cluster with two application versions meets restarts, slow links and load.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_raft::client::{Client, Server, ServerConfig};
use quorate_raft::error::Outcome;
use quorate_raft::members::Change;
use quorate_raft::{Config, Handle, Node};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Faults, Faulty};
use quorate_wal::SimulatedDisk;
use tokio::time::{Instant, sleep};

use super::{
    ADDRESSES, COUPON, HELD, New, NewTill, Old, OldTill, Priced, TEN, Till, assert_refused, assert_totals,
    forbid_transcoding, pass, ready, restart_edited, until, upgrade, with_canary,
};
use crate::group::{Group, open};

/// Both programs read it alike.
const PLAIN: New = New::Buy { price: 1, note: None, coupon: None };

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Three disks, and a network whose messages take 2 ms.
struct Site {
    network: MemoryNetwork,
    disks: [SimulatedDisk; 3],
}

struct Member<C: Priced, const VERSION: u32> {
    node: Node<Till<C, VERSION>>,
    transport: Arc<Faulty>,
    server: Server,
}

impl Site {
    fn new() -> Self {
        Self { network: MemoryNetwork::new(1.into()), disks: [1, 2, 3].map(SimulatedDisk::new) }
    }

    async fn start<C: Priced, const VERSION: u32>(&self, id: u64) -> Member<C, VERSION> {
        let mut config = Config::new(id).members((1_u64..).zip(ADDRESSES));
        config.snapshot_on_thread = false;
        let transport = Arc::new(Faulty::new(Arc::new(self.network.join(id.into())), id));
        transport.set(delayed(2));
        let log = open(&self.disks[id as usize - 1]);
        let node = Node::start(config, log, Till::default(), transport.clone()).await.unwrap();
        let server = Server::start(&node, ServerConfig::default()).unwrap();
        Member { node, transport, server }
    }

    async fn stop<C: Priced, const VERSION: u32>(&self, member: Member<C, VERSION>) {
        member.node.shutdown().await;
        drop(member.server);
        self.network.crash(member.node.id());
    }

    fn client<C: Priced, const VERSION: u32>(&self, id: u64) -> Client<Till<C, VERSION>> {
        Client::connect(Arc::new(self.network.join(id.into())), ADDRESSES.join(",").as_str()).unwrap()
    }

    /// Only node 1 runs the old program, and node 2 leads.
    async fn with_one_old(&self) -> (Member<Old, 0>, [Member<New, 1>; 2]) {
        let old = self.start(1).await;
        let new = [self.start(2).await, self.start(3).await];
        ready(&old.node).await;
        for member in &new {
            ready(&member.node).await;
        }
        new[0].node.transfer_leadership(2).await.unwrap();
        pass(1).await;
        (old, new)
    }
}

fn delayed(millis: u64) -> Faults {
    let mut faults = Faults::default();
    faults.delay = ms(millis);
    faults
}

#[tokio::test(start_paused = true)]
async fn no_call_of_a_node_or_client_fails_during_an_upgrade() {
    for is_old_leading in [false, true] {
        let site = Site::new();
        let old = [site.start::<Old, 0>(1).await, site.start(2).await];
        let canary = site.start::<New, 1>(3).await;
        ready(&canary.node).await;
        let old_client = site.client::<Old, 0>(101);
        let new_client = site.client::<New, 1>(102);
        let is_done = Cell::new(false);
        let load = async |kind| {
            let mut count = 0;
            while !is_done.get() {
                match kind {
                    0 => _ = canary.node.propose(PLAIN).await.unwrap(),
                    1 => _ = old_client.propose(Old::Buy { price: 1, note: None }).await.unwrap(),
                    _ => _ = new_client.propose(PLAIN).await.unwrap(),
                }
                count += 1;
                sleep(ms(40)).await;
            }
            count
        };
        let deploy = async {
            let mut new = Vec::new();
            for member in old {
                let id = member.node.id().get();
                canary.node.transfer_leadership(if is_old_leading { id } else { 3 }).await.unwrap();
                sleep(ms(300)).await;
                site.stop(member).await;
                sleep(ms(1500)).await;
                let member = site.start::<New, 1>(id).await;
                ready(&member.node).await;
                new.push(member);
            }
            until(&canary.node, |status| status.application_version == 1).await;
            is_done.set(true);
            new
        };
        let (counts, new) = tokio::join!(join_all((0..3).map(&load)), deploy);
        assert_eq!(new[1].node.read(|till| till.total).await, Ok(counts.iter().sum()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_oldest_member_only_slows_the_commands() {
    let site = Site::new();
    let (old, new) = site.with_one_old().await;
    // Its replies take longer and longer, and never pause for an election timeout.
    for millis in (250..=3000).step_by(250) {
        old.transport.set(delayed(millis));
        sleep(ms(300)).await;
    }
    pass(3).await;
    for (member, total) in new.iter().zip([10, 20]) {
        let start = Instant::now();
        let (bought, held) = tokio::join!(member.node.propose(TEN), member.node.propose(HELD));
        assert_eq!(bought, Ok(total));
        assert_refused(held, "`Held`", &[1]);
        assert!(start.elapsed() < ms(3500), "{:?}", start.elapsed());
    }
    let call = async |number: u64| {
        sleep(ms(100 * number)).await;
        new[number as usize % 2].node.propose(TEN).await.unwrap()
    };
    assert_eq!(join_all((0..60).map(call)).await.into_iter().max(), Some(620));
}

#[tokio::test(start_paused = true)]
async fn an_oldest_member_that_is_slower_than_a_proposal_is_named_until_it_stops() {
    let site = Site::new();
    let (old, new) = site.with_one_old().await;
    for millis in (250..=6000).step_by(250) {
        old.transport.set(delayed(millis));
        sleep(ms(300)).await;
    }
    pass(6).await;
    let leader = &new[0].node;
    let error = leader.propose(TEN).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::NotDone);
    assert!(error.to_string().contains("oldest application version"), "{error}");
    let (result, health) = tokio::join!(leader.propose(TEN), async {
        pass(1).await;
        leader.health()
    });
    assert!(result.is_err() && health.is_err(), "{result:?}, {health:?}");
    site.stop(old).await;
    pass(7).await;
    assert_eq!(leader.propose(PLAIN).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn each_command_is_applied_once_although_messages_are_repeated_and_reordered() {
    let site = Site::new();
    let (old, new) = site.with_one_old().await;
    let mut faults = delayed(2);
    faults.duplication = 300_000;
    faults.reordering = 200_000;
    old.transport.set(faults);
    let calls = async |member: &Member<New, 1>, number: u64| {
        sleep(ms(number)).await;
        member.node.propose(TEN).await.unwrap();
    };
    join_all((0..60).map(|number| calls(&new[number as usize % 2], number))).await;
    old.transport.set(delayed(2));
    assert_eq!(old.node.read(|till| till.total).await, Ok(600));
}

#[tokio::test(start_paused = true)]
async fn large_commands_cross_a_transport() {
    let site = Site::new();
    let (old, new) = site.with_one_old().await;
    let large = || New::Buy { price: 10, note: Some("x".repeat(250_000)), coupon: None };
    for member in &new {
        let results = member.node.propose_batch((0..10).map(|_| large())).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    }
    assert_eq!(old.node.read(|till| till.total).await, Ok(200));
}

#[tokio::test(start_paused = true)]
async fn a_canary_that_leads_finishes_its_calls_before_it_stops() {
    let site = Site::new();
    let _old = [site.start::<Old, 0>(1).await, site.start(2).await];
    let canary = site.start::<New, 1>(3).await;
    ready(&canary.node).await;
    canary.node.transfer_leadership(3).await.unwrap();
    pass(1).await;
    let stop = async {
        sleep(ms(1)).await;
        canary.node.shutdown().await
    };
    let (result, _) = tokio::join!(canary.node.propose(TEN), stop);
    assert_eq!(result, Ok(10));
}

#[tokio::test(start_paused = true)]
async fn a_canary_is_checked_while_one_old_member_restarts_and_the_other_pauses() {
    for leader in [2, 3] {
        let (mut group, canary) = with_canary(leader).await;
        group.stop(1).await;
        pass(2).await;
        assert_refused(canary.propose(HELD).await, "`Held`", &[2]);
        group.hub.isolate(2);
        let heal = async {
            sleep(ms(800)).await;
            group.hub.heal();
        };
        let (held, ()) = tokio::join!(canary.propose(HELD), heal);
        assert!(held.is_err());
        group.start(1, OldTill::default()).await.unwrap();
        ready(&group[1]).await;
        assert_eq!(canary.propose(TEN).await, Ok(10));
        assert_totals(&group, &canary, 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_canary_that_joins_with_an_empty_disk_is_checked_at_once() {
    let mut group = Group::new(|_| {}, |_| OldTill::default()).await;
    let canary = group.launch(4, NewTill::default(), |_| {}).await.unwrap();
    let add = group[1].change_members(Change::new().add_learner(4, ""));
    let (held, bought, added) = tokio::join!(canary.propose(HELD), canary.propose(TEN), add);
    added.unwrap();
    assert_refused(held, "`Held`", &[1, 2, 3]);
    assert_eq!(bought, Ok(10));
    assert_totals(&group, &canary, 10).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_rolled_back_reads_the_commands_again() {
    let mut group = Group::new(|config| config.manual_version_commit = true, |_| OldTill::default()).await;
    let mut new = Vec::new();
    for id in 1..=3 {
        new.push(upgrade::<NewTill>(&mut group, id).await);
    }
    new[1].transfer_leadership(2).await.unwrap();
    assert_eq!(new[2].propose(PLAIN).await, Ok(1));
    new[0].shutdown().await;
    group.start(1, OldTill::default()).await.unwrap();
    ready(&group[1]).await;
    for node in &new[1..] {
        assert_refused(node.propose(HELD).await, "`Held`", &[1]);
    }
    assert_eq!(new[2].propose(TEN).await, Ok(11));
    assert_totals(&group, &new[1], 11).await;
}

#[tokio::test(start_paused = true)]
async fn equal_versions_transcode_nothing_before_their_commit() {
    let mut group = Group::new(|_| {}, |_| OldTill::default()).await;
    let mut new = Vec::new();
    for id in 1..=3 {
        new.push(restart_edited::<NewTill>(&mut group, id, forbid_transcoding).await);
    }
    for (node, total) in new.iter().zip([7, 14, 21]) {
        assert_eq!(node.propose(COUPON).await, Ok(total));
        assert_eq!(node.status().application_version, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_that_has_slept_asks_its_oldest_member() {
    let mut group = Group::new(|config| config.sleep_after = Some(ms(300)), |_| OldTill::default()).await;
    let new = [upgrade::<NewTill>(&mut group, 2).await, upgrade(&mut group, 3).await];
    new[0].transfer_leadership(2).await.unwrap();
    for node in &new {
        pass(10).await;
        let before = group.hub.sent();
        pass(2).await;
        assert_eq!(group.hub.sent(), before, "the group is awake");
        assert_refused(node.propose(HELD).await, "`Held`", &[1]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_oldest_member_is_asked_across_a_quick_restart() {
    let site = Site::new();
    let (old, new) = site.with_one_old().await;
    site.stop(old).await;
    let restart = async {
        sleep(ms(300)).await;
        site.start::<Old, 0>(1).await
    };
    let (on_leader, on_follower, old) =
        tokio::join!(new[0].node.propose(HELD), new[1].node.propose(HELD), restart);
    assert_refused(on_leader, "`Held`", &[1]);
    assert_refused(on_follower, "`Held`", &[1]);
    assert_eq!(old.node.read(|till| till.total).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_command_outlasts_the_loss_of_the_leader_that_should_transcode_it() {
    let (group, canary) = with_canary(1).await;
    assert_eq!(canary.propose(TEN).await, Ok(10));
    group.hub.isolate(1);
    let (bought, refused) = tokio::join!(canary.propose(TEN), canary.propose(COUPON));
    assert_eq!((bought, refused.unwrap_err().outcome()), (Ok(20), Outcome::NotDone));
    group.hub.heal();
    assert_totals(&group, &canary, 20).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_transfer_during_the_last_restart_fails_no_command() {
    let site = Site::new();
    let (old, new) = site.with_one_old().await;
    site.stop(old).await;
    let transfer = async {
        sleep(ms(10)).await;
        new[0].node.transfer_leadership(3).await
    };
    let (first, second, moved) =
        tokio::join!(new[0].node.propose(PLAIN), new[1].node.propose(PLAIN), transfer);
    moved.unwrap();
    assert_eq!(first.unwrap() + second.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_asks_a_distant_oldest_member() {
    let site = Site::new();
    let (old, new) = site.with_one_old().await;
    old.transport.set(delayed(200));
    pass(1).await;
    new[0].node.transfer_leadership(3).await.unwrap();
    let (on_follower, on_leader) = tokio::join!(new[0].node.propose(HELD), new[1].node.propose(HELD));
    assert_refused(on_follower, "`Held`", &[1]);
    assert_refused(on_leader, "`Held`", &[1]);
}

#[tokio::test(start_paused = true)]
async fn a_canary_keeps_up_with_a_large_batch_over_a_long_round_trip() {
    let site = Site::new();
    let (old, new) = site.with_one_old().await;
    old.transport.set(delayed(80));
    let calls = async |number: u64| {
        sleep(ms(number)).await;
        new[1].node.propose(TEN).await.unwrap()
    };
    assert_eq!(join_all((0..400).map(calls)).await.into_iter().max(), Some(4000));
}

#[tokio::test(start_paused = true)]
async fn a_transcoded_command_reaches_a_new_leader() {
    let mut group = Group::new(|_| {}, |_| OldTill::default()).await;
    let _old = restart_edited::<OldTill>(&mut group, 1, |_, _| {}).await;
    let canary = restart_edited::<NewTill>(&mut group, 3, |_, _| {}).await;
    canary.transfer_leadership(3).await.unwrap();
    pass(1).await;

    // The transfer waits for node 1, while node 2 transcodes the command.
    group.hub.cut(1, 3);
    let call = async {
        sleep(ms(10)).await;
        group.hub.heal();
        canary.propose(TEN).await
    };
    let (moved, result) = tokio::join!(canary.transfer_leadership(1), call);
    moved.unwrap();
    assert_eq!(result, Ok(10));
    assert_totals(&group, &canary, 10).await;
}
