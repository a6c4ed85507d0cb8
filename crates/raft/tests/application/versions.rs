//! Rolling upgrades of the format and of the application.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_raft::error::{AdminError, Misconfiguration, Outcome, StartError};
use quorate_raft::members::Change;
use quorate_raft::status::StopReason;
use quorate_raft::storage::EntryId;
use quorate_raft::{ApplyContext, Config, Node, ProposeError, SerdeStateMachine};
use quorate_test_support::warnings::Warnings;
use quorate_transport::codec::{Bincode, Codec};
use serde::{Deserialize, Serialize};

use super::{pass, until};
use crate::conversion::{compact, convert, format_1_group};
use crate::driver::cluster::soon;
use crate::group::{Group, open};

#[derive(Default, Serialize, Deserialize)]
struct Old {
    balance: u64,
    count: u64,
}

#[derive(Serialize, Deserialize)]
enum OldCommand {
    Deposit(u64),
    Withdraw(u64),
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
enum OldReply {
    Balance(u64),
}

impl SerdeStateMachine for Old {
    type Command = OldCommand;
    type Response = OldReply;
    fn apply(&mut self, command: OldCommand, _: &ApplyContext) -> OldReply {
        self.count += 1;
        self.balance = match command {
            OldCommand::Deposit(amount) => self.balance + amount,
            OldCommand::Withdraw(amount) => self.balance - amount,
        };
        OldReply::Balance(self.balance)
    }
}

#[derive(Default, Serialize, Deserialize, Clone, PartialEq, Debug)]
struct New<const VERSION: u32> {
    #[serde(default)]
    migrations: Vec<(u32, u32, u64)>,
    count: u64,
    balance: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit(u64),
    Refund(u64),
    Withdraw(u64),
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
enum Reply {
    Refunded { version: u32 },
    Balance(u64),
}

impl<const VERSION: u32> SerdeStateMachine for New<VERSION> {
    type Command = Command;
    type Response = Reply;
    const APPLICATION_VERSION: u32 = VERSION;

    fn required_version(command: &Command) -> u32 {
        matches!(command, Command::Refund(_)).into()
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, _: &ApplyContext) {
        self.migrations.push((*versions.start(), *versions.end(), self.balance));
    }

    fn apply(&mut self, command: Command, context: &ApplyContext) -> Reply {
        self.count += 1;
        match command {
            Command::Deposit(amount) => self.balance += amount,
            Command::Withdraw(amount) => self.balance -= amount,
            Command::Refund(amount) => {
                self.balance += amount;
                return Reply::Refunded { version: context.application_version() };
            }
        }
        Reply::Balance(self.balance)
    }
}

async fn funded(tune: fn(&mut Config)) -> Group<Old> {
    let group = Group::new(tune, |_| Old::default()).await;
    group[2].propose(OldCommand::Deposit(100)).await.unwrap();
    group
}

async fn upgrade<const VERSION: u32>(group: &mut Group<Old>, id: u64) -> Node<New<VERSION>> {
    group.stop(id).await;
    group.launch(id, New::default(), |_| {}).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_inserted_variant_and_a_new_field_need_no_version() {
    let mut group = funded(|_| {}).await;
    group[3].read(|_| ()).await.unwrap();
    group[3].snapshot().await.unwrap();
    let new = upgrade::<0>(&mut group, 3).await;
    let mut events = new.events();
    assert_eq!(new.propose(Command::Withdraw(20)).await, Ok(Reply::Balance(80)));
    assert_eq!(group[2].propose(OldCommand::Withdraw(10)).await, Ok(OldReply::Balance(70)));
    assert_eq!(new.read(|account| (account.balance, account.count)).await, Ok((70, 3)));
    pass(10).await;
    assert!(
        !super::drain(&mut events)
            .iter()
            .any(|event| matches!(event, quorate_raft::status::Event::Diverged { .. }))
    );
}

#[tokio::test(start_paused = true)]
async fn a_pending_manual_commit_is_named_and_the_commit_and_the_migration_are_logged() {
    let log = Warnings::capture_from(tracing::Level::INFO);
    let mut group = funded(|config| {
        config.manual_version_commit = true;
        *config = config.clone().of_service("bank");
    })
    .await;
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(upgrade::<1>(&mut group, id).await);
    }
    pass(2).await;
    for node in &nodes {
        let error = node.propose(Command::Refund(5)).await.unwrap_err().to_string();
        assert!(error.contains("commit-version 1") && !error.contains("older members"), "{error}");
    }
    assert!(!log.contains("version is committed") && !log.contains("migrated"));
    nodes[0].commit_version(1).await.unwrap();
    pass(1).await;
    for id in 1..=3 {
        log.assert_has(&format!("version is committed;service=\"bank\";group=0;node={id};version=1;"));
        log.assert_has(&format!("migrated the state;service=\"bank\";group=0;node={id};from=0;to=1;"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_command_waits_for_all_members_and_the_state_is_migrated_once() {
    let mut group = funded(|_| {}).await;
    let (one, two) = (upgrade::<3>(&mut group, 1).await, upgrade::<2>(&mut group, 2).await);
    pass(2).await;
    for node in [one.propose(Command::Refund(5)).await, two.propose(Command::Refund(5)).await] {
        let error = node.unwrap_err();
        assert!(matches!(error, ProposeError::VersionRequired { required: 1, current: 0, .. }), "{error}");
        assert_eq!(error.outcome(), Outcome::NotDone);
    }
    let members = two.members().await.unwrap();
    assert!(members.to_string().ends_with("application_version=0"), "{members}");
    let versions: Vec<_> = members.nodes.iter().map(|member| member.application_version).collect();
    assert_eq!((members.application_version, versions), (0, vec![Some(3), Some(2), Some(0)]));

    let three = upgrade::<3>(&mut group, 3).await;
    until(&three, |status| status.application_version == 2).await;
    assert_eq!(three.propose(Command::Refund(5)).await, Ok(Reply::Refunded { version: 2 }));
    for snapshot in [false, true] {
        if snapshot {
            one.snapshot().await.unwrap();
        }
        three.shutdown().await;
        let again = group.launch(3, New::<3>::default(), |_| {}).await.unwrap();
        // A node that has not heard of its leader must not refuse the command.
        assert_eq!(again.propose(Command::Refund(0)).await, Ok(Reply::Refunded { version: 2 }));
        assert_eq!(again.read(New::clone).await, one.read(New::clone).await);
        again.snapshot().await.unwrap();
        again.shutdown().await;
    }
    assert_eq!(one.read(|account| account.migrations.clone()).await, Ok(vec![(1, 2, 100)]));
}

#[tokio::test(start_paused = true)]
async fn a_node_can_go_back_only_until_the_version_is_committed() {
    let mut group = funded(|_| {}).await;
    upgrade::<1>(&mut group, 3).await.shutdown().await;
    group.start(3, Old::default()).await.unwrap();
    let (one, _two) = (upgrade::<1>(&mut group, 1).await, upgrade::<1>(&mut group, 2).await);
    pass(5).await;
    assert_eq!(one.status().application_version, 0);

    let three = upgrade::<1>(&mut group, 3).await;
    until(&three, |status| status.application_version == 1).await;
    three.shutdown().await;
    let too_old = |problem| matches!(problem, Misconfiguration::ApplicationTooOld { own: 0, cluster: 1, .. });
    assert!(
        matches!(group.start(3, Old::default()).await, Err(StartError::Misconfigured(it)) if too_old(it.clone()))
    );

    group.start(4, Old::default()).await.unwrap();
    let refused = one.change_members(Change::new().add_voter(4, "")).await.unwrap_err();
    assert!(matches!(refused, AdminError::ApplicationTooOld { version: 0, required: 1, .. }), "{refused}");
    group.stop(4).await;
    pass(1).await;
    one.change_members(Change::new().add_learner(4, "")).await.unwrap();
    group.start(4, Old::default()).await.unwrap();
    assert!(matches!(soon(group[4].stopped()).await, StopReason::Misconfigured(it) if too_old(it.clone())));
    assert_eq!(one.propose(Command::Refund(1)).await, Ok(Reply::Refunded { version: 1 }));
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_takes_its_newest_command_at_once() {
    let group = Group::new(|_| {}, |_| New::<2>::default()).await;
    assert_eq!(group[3].propose(Command::Refund(5)).await, Ok(Reply::Refunded { version: 2 }));
    assert_eq!(group[3].read(|account| account.migrations.clone()).await, Ok(vec![(1, 2, 0)]));
    assert!(!group[3].status().has_bincode_data);
}

#[tokio::test(start_paused = true)]
async fn a_backup_keeps_its_version() {
    let mut group = Group::new(|_| {}, |_| New::<2>::default()).await;
    let backup = group[1].backup().await.unwrap();
    for id in 1..=3 {
        group.stop(id).await;
    }
    backup.restore(open(group.disks.entry(4).or_insert(quorate_wal::SimulatedDisk::new(4))), 4).unwrap();
    let older = group.launch(4, New::<1>::default(), |_| {}).await;
    assert!(matches!(older, Err(StartError::Misconfigured(Misconfiguration::ApplicationTooOld { .. }))));
    let newer = group.launch(4, New::<3>::default(), |_| {}).await.unwrap();
    assert_eq!(newer.propose(Command::Refund(5)).await, Ok(Reply::Refunded { version: 3 }));
    assert_eq!(newer.read(|account| account.migrations.clone()).await, Ok(vec![(1, 2, 0), (3, 3, 0)]));
}

/// A converted group that has not started. Its snapshots and the command after them are in bincode.
fn with_bincode_data() -> Group<Old> {
    let encoded = |command| (1, Bincode::default().encode(&command).expect("it encodes"));
    let log = vec![encoded(OldCommand::Deposit(100)), encoded(OldCommand::Withdraw(30))];
    let group = format_1_group(0, [log.clone(), log.clone(), log]);
    let state = Bincode::default().encode(&Old { balance: 100, count: 1 }).expect("it encodes");
    for disk in group.disks.values() {
        compact(disk, EntryId::new(1, 2), state.clone());
    }
    convert(&group, &[1, 2, 3]).expect("all members are present");
    group
}

#[tokio::test(start_paused = true)]
async fn bincode_data_is_converted_even_while_a_member_is_down() {
    let mut group = with_bincode_data();
    for id in [3, 2] {
        group.start(id, Old::default()).await.unwrap();
        assert!(group[id].status().has_bincode_data);
    }
    let session = group[2].open_session().await.unwrap();
    group[2].propose_once(session, 1, OldCommand::Deposit(0)).await.unwrap();
    group.start(1, Old::default()).await.unwrap();
    for id in 1..=3 {
        assert_eq!(until(&group[id], |status| !status.has_bincode_data).await.format_revision, 1);
    }
    let nodes =
        [upgrade::<0>(&mut group, 1).await, upgrade(&mut group, 2).await, upgrade(&mut group, 3).await];
    for node in &nodes {
        assert_eq!(node.read(|account| account.balance).await, Ok(70));
        assert!(!node.status().has_bincode_data);
        assert_eq!(node.propose_once(session, 1, Command::Deposit(0)).await, Ok(Reply::Balance(70)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_that_the_data_does_not_fit_is_an_error_that_names_the_field() {
    #[derive(Default, Serialize, Deserialize)]
    struct Strict {
        limit: u64,
    }

    impl SerdeStateMachine for Strict {
        type Command = Command;
        type Response = ();
        fn apply(&mut self, _: Command, _: &ApplyContext) {}
    }

    let mut group = funded(|_| {}).await;
    group[2].snapshot().await.unwrap();
    group.stop(2).await;
    let error = group.launch(2, Strict::default(), |_| {}).await.unwrap_err().to_string();
    assert!(error.contains("missing field `limit`"), "{error}");
    group.start(2, Old::default()).await.unwrap();
    assert_eq!(group[2].read(|account| account.balance).await, Ok(100));
}

#[tokio::test(start_paused = true)]
async fn a_program_that_cannot_replay_the_log_does_not_lock_out_the_one_that_can() {
    #[derive(Default, Serialize, Deserialize)]
    struct Renamed;

    #[derive(Serialize, Deserialize)]
    enum Command {
        Credit(u64),
    }

    impl SerdeStateMachine for Renamed {
        type Command = Command;
        type Response = ();
        const APPLICATION_VERSION: u32 = 1;
        fn apply(&mut self, _: Command, _: &ApplyContext) {}
    }

    let (mut group, mut nodes) = (funded(|_| {}).await, Vec::new());
    for id in 1..=3 {
        group.stop(id).await;
    }
    for id in 1..=3 {
        nodes.push(group.launch(id, Renamed, |_| {}).await.unwrap());
    }
    pass(5).await;
    for (id, node) in (1..).zip(nodes) {
        node.shutdown().await;
        group.start(id, Old::default()).await.unwrap();
    }
    assert_eq!(group[1].read(|account| account.balance).await, Ok(100));
}

#[tokio::test(start_paused = true)]
async fn bincode_that_decodes_as_a_newer_command_stops_the_node() {
    let encoded = |command| (1, Bincode::default().encode(&command).unwrap());
    let log = vec![encoded(OldCommand::Deposit(100)), encoded(OldCommand::Withdraw(30))];
    let mut group = format_1_group(0, [log.clone(), log.clone(), log]);
    convert(&group, &[1, 2, 3]).unwrap();
    for id in [1, 3] {
        group.start(id, Old::default()).await.unwrap();
    }
    let newer = group.launch(2, New::<1>::default(), |_| {}).await.unwrap();
    let reason = soon(newer.stopped()).await.to_string();
    drop(newer);
    assert!(reason.contains("has_bincode_data"), "{reason}");
    group.start(2, Old::default()).await.unwrap();
    assert_eq!(group[2].read(|account| account.balance).await, Ok(70));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_right_after_a_restart_covers_the_log() {
    let mut group = funded(|_| {}).await;
    group.stop(2).await;
    group.start(2, Old::default()).await.unwrap();
    assert_eq!(group[2].snapshot().await, Ok(group[1].status().last));
}

#[tokio::test(start_paused = true)]
async fn a_group_that_falls_asleep_during_the_last_replay_raises_its_version() {
    static REPLAY: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    #[derive(Default, Serialize, Deserialize)]
    struct Blocked;

    impl SerdeStateMachine for Blocked {
        type Command = Command;
        type Response = ();
        const APPLICATION_VERSION: u32 = 1;
        fn apply(&mut self, _: Command, _: &ApplyContext) {
            drop(REPLAY.blocking_lock());
        }
    }

    // A paused clock does not advance by itself while a thread is blocked.
    async fn advance(seconds: u64) {
        for _ in 0..seconds * 100 {
            tokio::time::advance(Duration::from_millis(10)).await;
        }
    }

    // The disks must run on this thread, or `advance` would outrun their writes.
    let _simulation = quorate_driver::simulation::enter(1);
    for leader in [1, 3] {
        let mut group = funded(|config| {
            config.sleep_after = Some(Duration::from_millis(200));
            // A digest that waits behind the replay would also wake the group.
            config.divergence_check_interval = None;
        })
        .await;
        let (one, _two) = (upgrade::<1>(&mut group, 1).await, upgrade::<1>(&mut group, 2).await);
        group.stop(3).await;
        one.read(|_| ()).await.unwrap();
        let replay = REPLAY.lock().await;
        let three = group.launch(3, Blocked, |config| config.apply_on_thread = true).await.unwrap();
        advance(2).await;
        tokio::join!(one.transfer_leadership(leader), advance(8)).0.unwrap();
        let sent = group.hub.sent();
        advance(1).await;
        assert_eq!((group.hub.sent(), one.status().application_version), (sent, 0), "the group sleeps");
        drop(replay);
        until(&one, |status| status.application_version == 1).await;
        until(&three, |status| status.application_version == 1).await;
    }
}
