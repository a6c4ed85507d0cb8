//! Commands that only some members can decode.

use std::marker::PhantomData;

use quorate_raft::error::Outcome;
use quorate_raft::state_machine::Schema;
use quorate_raft::status::Availability;
use quorate_raft::{ApplyContext, Node, ProposeError, SerdeStateMachine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{pass, until};
use crate::group::Group;

/// Counts its commands, which are of type `C`.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Counter<C, const VERSION: u32 = 0, const IS_EXACT: bool = true> {
    count: u64,
    #[serde(skip)]
    commands: PhantomData<fn(C)>,
}

impl<C, const VERSION: u32, const IS_EXACT: bool> Default for Counter<C, VERSION, IS_EXACT> {
    fn default() -> Self {
        Self { count: 0, commands: PhantomData }
    }
}

impl<C: Serialize + DeserializeOwned + Send + 'static, const VERSION: u32, const IS_EXACT: bool>
    SerdeStateMachine for Counter<C, VERSION, IS_EXACT>
{
    type Command = C;
    type Response = u64;
    const APPLICATION_VERSION: u32 = VERSION;
    const SCHEMA: Schema = if IS_EXACT { Schema::exact() } else { Schema::lenient() };

    fn apply(&mut self, _: C, _: &ApplyContext) -> u64 {
        self.count += 1;
        self.count
    }
}

#[derive(Serialize, Deserialize)]
enum Old {
    Deposit { amount: u64 },
    Label(Vec<Option<OldLabel>>),
    Relabel(UserId, OldLabel),
    Pay { amount: u64, fee: u64 },
    Send { amount: u64 },
    Close,
}

#[derive(Serialize, Deserialize)]
struct UserId(u64);

#[derive(Serialize, Deserialize)]
enum OldLabel {
    Gold,
}

#[derive(Serialize, Deserialize)]
enum New {
    Refund(u64),
    Deposit {
        amount: u64,
        #[serde(default)]
        urgent: bool,
    },
    Label(Vec<Option<NewLabel>>),
    Relabel(UserId, NewLabel),
    Pay {
        amount: u64,
    },
    Send {
        #[serde(alias = "amount")]
        cents: u64,
    },
    Close {
        #[serde(default)]
        force: bool,
    },
}

#[derive(Serialize, Deserialize)]
enum NewLabel {
    Silver,
    Gold,
}

const DEPOSIT: New = New::Deposit { amount: 1, urgent: false };

async fn upgrade<T: SerdeStateMachine + Default>(
    group: &mut Group<impl SerdeStateMachine>,
    id: u64,
) -> Node<T> {
    group.stop(id).await;
    group.launch(id, T::default(), |_| {}).await.unwrap()
}

/// Restarts a node with a corrupt log, and waits until it has replaced the log and votes again.
async fn heal<T: SerdeStateMachine + Default>(group: &mut Group<impl SerdeStateMachine>, id: u64) -> Node<T> {
    group.stop(id).await;
    assert!(group.disks[&id].flip_bit("store", 100));
    group.heals = true;
    let node = group.launch(id, T::default(), |_| {}).await.unwrap();
    until(&node, |status| status.voter && status.availability == Availability::Ready).await;
    assert!(group.disks[&id].names().iter().any(|name| name.contains(".damaged-")));
    node
}

#[track_caller]
fn assert_incompatible(result: Result<u64, ProposeError>, name: &str, lacking: &[u64]) {
    let error = result.unwrap_err();
    let ProposeError::Incompatible { reason, members, .. } = &error else { panic!("{error}") };
    assert!(reason.contains(name), "{error}");
    assert_eq!(members.iter().map(|member| member.get()).collect::<Vec<_>>(), lacking);
    assert_eq!(error.outcome(), Outcome::NotDone);
}

#[tokio::test(start_paused = true)]
async fn a_variant_is_refused_until_each_member_can_decode_it() {
    type Next = Counter<New, 0, false>;
    let mut group = Group::new(|_| {}, |_| Counter::<Old, 0, false>::default()).await;
    let canary = upgrade::<Next>(&mut group, 3).await;
    assert_incompatible(canary.propose(New::Refund(1)).await, "`Refund`", &[1, 2]);

    // The other commands of a batch get their own results.
    let silver = New::Label(vec![None, Some(NewLabel::Gold), Some(NewLabel::Silver)]);
    let mut results = canary.propose_batch([DEPOSIT, silver, DEPOSIT]).await;
    assert_incompatible(results.remove(1), "`Silver`", &[1, 2]);
    assert_eq!(results, [Ok(1), Ok(2)]);

    canary.transfer_leadership(3).await.unwrap();
    assert_incompatible(canary.propose(New::Refund(1)).await, "`Refund`", &[1, 2]);
    let second = upgrade::<Next>(&mut group, 2).await;
    assert_incompatible(second.propose(New::Refund(1)).await, "`Refund`", &[1]);
    assert_eq!(group[1].propose(Old::Deposit { amount: 1 }).await, Ok(3));
    let third = upgrade::<Next>(&mut group, 1).await;
    assert_eq!(third.propose(New::Refund(1)).await, Ok(4));
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_has_replaced_its_log_has_its_commands_checked() {
    let mut group = Group::new(|_| {}, |_| Counter::<Old>::default()).await;
    let canary = heal::<Counter<New>>(&mut group, 3).await;
    assert_incompatible(canary.propose(New::Refund(1)).await, "`Refund`", &[1, 2]);
    assert_eq!(canary.propose(New::Label(Vec::new())).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_replaced_its_log_checks_commands() {
    let mut group = Group::new(|_| {}, |_| Counter::<Old>::default()).await;
    let canary = heal::<Counter<New>>(&mut group, 3).await;
    canary.transfer_leadership(3).await.unwrap();
    assert_incompatible(canary.propose(New::Refund(1)).await, "`Refund`", &[1, 2]);
    assert_eq!(group[1].propose(Old::Close).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn an_older_member_that_has_replaced_its_log_holds_a_command_back() {
    let mut group = Group::new(|_| {}, |_| Counter::<Old>::default()).await;
    let _older = heal::<Counter<Old>>(&mut group, 2).await;
    let canary = upgrade::<Counter<New>>(&mut group, 3).await;
    pass(2).await;
    canary.transfer_leadership(3).await.unwrap();
    assert_incompatible(canary.propose(New::Refund(1)).await, "`Refund`", &[1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_down_holds_no_command_back() {
    let mut group = Group::new(|_| {}, |_| Counter::<Old>::default()).await;
    let (second, third) =
        (upgrade::<Counter<New>>(&mut group, 2).await, upgrade::<Counter<New>>(&mut group, 3).await);
    pass(2).await;
    third.transfer_leadership(3).await.unwrap();
    group.stop(1).await;
    pass(5).await;
    assert_eq!(second.propose(New::Refund(1)).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_tagged_enum_is_checked_and_an_other_variant_accepts_any_name() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Closed {
        Deposit { amount: u64 },
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Open {
        Deposit {
            amount: u64,
        },
        #[serde(other)]
        Unknown,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Extended {
        Deposit { amount: u64, note: Option<String> },
        Refund,
    }
    let mut group = Group::new(|_| {}, |_| Counter::<Closed>::default()).await;
    let canary = upgrade::<Counter<Extended, 1>>(&mut group, 3).await;
    assert_incompatible(canary.propose(Extended::Refund).await, "`Refund`", &[1, 2]);
    assert_eq!(canary.propose(Extended::Deposit { amount: 1, note: None }).await, Ok(1));
    assert_eq!(group[2].read(|it| it.count).await, Ok(1));

    let mut group = Group::new(|_| {}, |_| Counter::<Open>::default()).await;
    let canary = upgrade::<Counter<Extended>>(&mut group, 3).await;
    assert_eq!(canary.propose(Extended::Refund).await, Ok(1));
    canary.shutdown().await;

    // With a higher version, the log would get `Unknown`, which the canary lacks.
    let canary = group.launch(3, Counter::<Extended, 1>::default(), |_| {}).await.unwrap();
    assert_incompatible(canary.propose(Extended::Refund).await, "`Unknown`", &[1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_new_field_that_is_no_option_needs_a_higher_version() {
    let mut group = Group::new(|_| {}, |_| Counter::<Old>::default()).await;
    let unversioned = upgrade::<Counter<New>>(&mut group, 3).await;
    assert_incompatible(unversioned.propose(DEPOSIT).await, "`urgent`", &[1, 2]);
    unversioned.shutdown().await;

    let versioned = group.launch(3, Counter::<New, 1>::default(), |_| {}).await.unwrap();
    assert_eq!(versioned.propose(DEPOSIT).await, Ok(1));
    assert_eq!(group[2].read(|it| it.count).await, Ok(1));
    assert_eq!(group[2].dropped_fields(), [""; 0]);
    versioned.shutdown().await;

    group.start(3, Counter::default()).await.unwrap();
    assert_eq!(group[3].read(|it| it.count).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn the_comparison_of_names_refuses_a_value_in_a_new_field_but_not_none() {
    #[derive(Serialize, Deserialize)]
    enum Optional {
        Deposit { amount: u64, percent: Option<u8> },
    }
    async fn check<const VERSION: u32, const IS_EXACT: bool>() {
        let deposit = |percent| Optional::Deposit { amount: 1, percent };
        let mut group = Group::new(|_| {}, |_| Counter::<Old>::default()).await;
        let canary = upgrade::<Counter<Optional, VERSION, IS_EXACT>>(&mut group, 3).await;
        assert_incompatible(canary.propose(deposit(Some(25))).await, "`percent`", &[1, 2]);
        assert_eq!(canary.propose(deposit(None)).await, Ok(1));
        assert_eq!(group[2].read(|it| it.count).await, Ok(1));
    }
    // Neither an unversioned program nor a lenient one has its commands transcoded.
    check::<0, true>().await;
    check::<1, false>().await;
}

#[tokio::test(start_paused = true)]
async fn each_change_that_would_stop_an_older_member_is_refused() {
    let mut group = Group::new(|_| {}, |_| Counter::<Old>::default()).await;
    let canary = upgrade::<Counter<New, 1>>(&mut group, 3).await;
    for (command, name) in [
        (New::Relabel(UserId(7), NewLabel::Silver), "`Silver`"),
        (New::Pay { amount: 1 }, "`fee`"),
        (New::Send { cents: 1 }, "`amount`"),
        (New::Close { force: true }, "`Close`"),
    ] {
        assert_incompatible(canary.propose(command).await, name, &[1, 2]);
    }
    assert_eq!(canary.propose(New::Relabel(UserId(7), NewLabel::Gold)).await, Ok(1));
    assert_eq!(group[2].propose(Old::Send { amount: 1 }).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn the_oldest_of_three_versions_reads_a_command() {
    let mut group = Group::new(|_| {}, |_| Counter::<Old>::default()).await;
    let second = upgrade::<Counter<Old, 1>>(&mut group, 2).await;
    let third = upgrade::<Counter<New, 2>>(&mut group, 3).await;
    pass(2).await;
    assert_eq!(third.propose(DEPOSIT).await, Ok(1));
    assert_incompatible(third.propose(New::Refund(1)).await, "`Refund`", &[1]);
    assert_eq!(second.read(|it| it.count).await, Ok(1));

    // The next version takes over while the oldest is down.
    third.transfer_leadership(3).await.unwrap();
    group.stop(1).await;
    assert_eq!(third.propose(DEPOSIT).await, Ok(2));
    assert_incompatible(third.propose(New::Refund(1)).await, "`Refund`", &[2]);
    group.start(1, Counter::default()).await.unwrap();
    assert_eq!(group[1].read(|it| it.count).await, Ok(2));
}

#[derive(Serialize, Deserialize)]
struct Deposit<T> {
    amount: T,
}

/// Node 3 has another command type at the same version. Its command is refused, and no node stops.
async fn assert_canary_is_refused<Before, After>(_: Before, command: After, reason: &str)
where
    Before: Serialize + DeserializeOwned + Send + 'static,
    After: Serialize + DeserializeOwned + Send + 'static,
{
    let mut group = Group::new(|_| {}, |_| Counter::<Before>::default()).await;
    let canary = upgrade::<Counter<After>>(&mut group, 3).await;
    assert_incompatible(canary.propose(command).await, reason, &[1, 2]);
    assert_eq!(group[2].read(|counter| counter.count).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_value_that_would_stop_the_majority_is_refused_at_the_same_version() {
    #[derive(Serialize, Deserialize)]
    struct Nothing {}
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Hidden {
        Text(String),
    }

    let old = || Deposit { amount: 1_u32 };
    assert_canary_is_refused(old(), Deposit { amount: "1".to_owned() }, "`amount` has another type").await;
    assert_canary_is_refused(old(), Deposit { amount: None::<u32> }, "`amount` has another type").await;
    assert_canary_is_refused(old(), Deposit { amount: u64::MAX }, "`amount` has another type").await;
    assert_canary_is_refused(old(), Deposit { amount: vec![1_u32] }, "`amount` has another type").await;
    assert_canary_is_refused(old(), Nothing {}, "needs the field `amount`").await;
    assert_canary_is_refused(
        old(),
        Deposit { amount: Hidden::Text("1".to_owned()) },
        "`amount` has another type",
    )
    .await;
    assert_canary_is_refused((1_u8, 2_u8, 3_u8), (1_u8, 2_u8), "their commands have another type").await;
    assert_canary_is_refused(1_u64, "1".to_owned(), "their commands have another type").await;
    assert_canary_is_refused(1_u64, -1_i64, "their commands have another type").await;
}

#[tokio::test(start_paused = true)]
async fn a_canary_with_a_wider_type_proposes_the_values_that_fit() {
    let mut group = Group::new(|_| {}, |_| Counter::<Deposit<u32>>::default()).await;
    let canary = upgrade::<Counter<Deposit<Option<u64>>>>(&mut group, 3).await;
    assert_eq!(canary.propose(Deposit { amount: Some(u32::MAX.into()) }).await, Ok(1));
    canary.transfer_leadership(3).await.unwrap();
    assert_incompatible(canary.propose(Deposit { amount: None }).await, "`amount`", &[1, 2]);
    assert_eq!(group[1].propose(Deposit { amount: 1 }).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_canary_that_cannot_read_a_command_stops_unless_the_quorum_needs_it() {
    let mut group = Group::new(|_| {}, |_| Counter::<Deposit<u32>>::default()).await;
    let canary = upgrade::<Counter<Deposit<String>>>(&mut group, 3).await;
    group.stop(2).await;
    pass(2).await;
    group[1].transfer_leadership(1).await.unwrap();
    assert_incompatible(group[1].propose(Deposit { amount: 1 }).await, "`amount`", &[3]);

    group.start(2, Counter::default()).await.unwrap();
    pass(2).await;
    assert_eq!(group[1].propose(Deposit { amount: 1 }).await, Ok(1));
    canary.stopped().await;
    assert_eq!(group[2].propose(Deposit { amount: 1 }).await, Ok(2));
}
