//! While members run different application versions, the cluster accepts a command only if the oldest program
//! reads it unchanged.

mod changes;
mod deploys;

use std::marker::PhantomData;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::Rng;
use quorate_driver::simulation::{self, DiskStall};
use quorate_raft::client::{Client, Queryable, Server, ServerConfig};
use quorate_raft::config::Draws;
use quorate_raft::engine::{BootId, Envelope};
use quorate_raft::error::{Misconfiguration, Outcome, StartError};
use quorate_raft::links::{Inbox, Links, MemoryLinks};
use quorate_raft::members::Change;
use quorate_raft::status::Availability;
use quorate_raft::storage::Memory;
use quorate_raft::{ApplyContext, Config, Node, NodeId, ProposeError, SerdeStateMachine};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Faults, Faulty};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{pass, until};
use crate::group::{Group, open};

/// Adds up the prices of its commands, which are of type `C`.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Till<C, const VERSION: u32> {
    total: u64,
    #[serde(skip)]
    commands: PhantomData<fn(C)>,
}

type OldTill = Till<Old, 0>;
type NewTill = Till<New, 1>;

trait Priced: Serialize + DeserializeOwned + Send + 'static {
    fn price(&self) -> u64;

    fn required_version(&self) -> u32 {
        0
    }
}

impl<C, const VERSION: u32> Default for Till<C, VERSION> {
    fn default() -> Self {
        Self { total: 0, commands: PhantomData }
    }
}

impl<C: Priced, const VERSION: u32> SerdeStateMachine for Till<C, VERSION> {
    type Command = C;
    type Response = u64;
    const APPLICATION_VERSION: u32 = VERSION;

    fn required_version(command: &C) -> u32 {
        command.required_version()
    }

    fn apply(&mut self, command: C, _: &ApplyContext) -> u64 {
        self.total += command.price();
        self.total
    }
}

impl<C: Priced, const VERSION: u32> Queryable for Till<C, VERSION> {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.total
    }
}

#[derive(Serialize, Deserialize)]
enum Old {
    Buy {
        price: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    },
    Set(Ipv4Addr, OldStatus),
    Tagged(Tagged<OldStatus>),
    Name(String),
    Closed(OldClosed),
    Tip {
        #[serde(default)]
        amount: u64,
    },
    Panic(Fragile),
}

#[derive(Serialize, Deserialize)]
enum New {
    Buy {
        price: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        coupon: Option<u64>,
    },
    Set(Ipv4Addr, NewStatus),
    Tagged(Tagged<NewStatus>),
    Name(Option<String>),
    Closed(NewClosed),
    Tip {
        #[serde(alias = "amount")]
        cents: u64,
    },
    Panic(u8),
}

#[derive(Serialize, Deserialize)]
enum OldStatus {
    Open,
}

#[derive(Serialize, Deserialize)]
enum NewStatus {
    Held,
    Open,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<S> {
    Set { status: S },
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct OldClosed {
    id: u64,
}

#[derive(Serialize, Deserialize)]
struct NewClosed {
    id: u64,
    reason: Option<String>,
}

/// Its decoder panics at 13.
#[derive(Serialize, Deserialize)]
#[serde(from = "u8")]
struct Fragile(u8);

impl From<u8> for Fragile {
    fn from(number: u8) -> Self {
        assert_ne!(number, 13, "an unlucky number");
        Self(number)
    }
}

impl Priced for Old {
    fn price(&self) -> u64 {
        if let Self::Buy { price, .. } = self { *price } else { 0 }
    }
}

impl Priced for New {
    fn price(&self) -> u64 {
        if let Self::Buy { price, coupon, .. } = self { price - coupon.unwrap_or(0) } else { 0 }
    }

    /// Only a coupon for the whole price has one.
    fn required_version(&self) -> u32 {
        matches!(self, Self::Buy { price, coupon, .. } if *coupon == Some(*price)).into()
    }
}

impl Priced for u8 {
    fn price(&self) -> u64 {
        (*self).into()
    }
}

impl Priced for u64 {
    fn price(&self) -> u64 {
        *self
    }
}

const TEN: New = New::Buy { price: 10, note: None, coupon: None };
/// It would cost 10 as the old program reads it, instead of 7.
const COUPON: New = New::Buy { price: 10, note: None, coupon: Some(3) };
const HELD: New = New::Set(Ipv4Addr::LOCALHOST, NewStatus::Held);

async fn ready(node: &Node<impl SerdeStateMachine>) {
    until(node, |status| status.availability == Availability::Ready).await;
}

async fn upgrade<T: SerdeStateMachine + Default>(
    group: &mut Group<impl SerdeStateMachine>,
    id: u64,
) -> Node<T> {
    group.stop(id).await;
    let node = group.launch(id, T::default(), |_| {}).await.unwrap();
    ready(&node).await;
    node
}

/// Nodes 1 and 2 run the old program.
async fn with_canary(leader: u64) -> (Group<OldTill>, Node<NewTill>) {
    let mut group = Group::new(|_| {}, |_| OldTill::default()).await;
    let canary = upgrade::<NewTill>(&mut group, 3).await;
    canary.transfer_leadership(leader).await.unwrap();
    (group, canary)
}

async fn assert_totals(group: &Group<OldTill>, newer: &Node<NewTill>, total: u64) {
    assert_eq!(newer.read(|till| till.total).await, Ok(total));
    for node in group.nodes.values() {
        assert_eq!(node.read(|till| till.total).await, Ok(total));
    }
}

#[track_caller]
fn assert_refused(result: Result<u64, ProposeError>, cause: &str, to_upgrade: &[u64]) {
    let error = result.unwrap_err();
    let ProposeError::Incompatible { reason, members, .. } = &error else { panic!("{error}") };
    assert!(reason.contains(cause), "{error}");
    assert_eq!(Vec::from_iter(members.iter().map(|member| member.get())), to_upgrade);
    assert_eq!(error.outcome(), Outcome::NotDone);
}

#[tokio::test(start_paused = true)]
async fn a_command_that_the_oldest_program_cannot_read_is_refused() {
    for leader in [1, 3] {
        let (group, canary) = with_canary(leader).await;
        for (command, cause) in [
            (HELD, "`Held`"),
            (New::Tagged(Tagged::Set { status: NewStatus::Held }), "`Held`"),
            (New::Name(None), "expected a string"),
            (New::Closed(NewClosed { id: 1, reason: None }), "`reason`"),
            (New::Tip { cents: 5 }, "`cents`"),
            (New::Panic(13), "an unlucky number"),
        ] {
            assert_refused(canary.propose(command).await, cause, &[1, 2]);
        }
        for command in [
            New::Set(Ipv4Addr::LOCALHOST, NewStatus::Open),
            New::Tagged(Tagged::Set { status: NewStatus::Open }),
            New::Name(Some("Ada".to_owned())),
        ] {
            assert_eq!(canary.propose(command).await, Ok(0));
        }
        assert_totals(&group, &canary, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_with_a_value_in_a_new_field_is_refused() {
    for leader in [1, 3] {
        let (mut group, canary) = with_canary(leader).await;
        assert_eq!(canary.propose(New::Buy { price: 11, note: None, coupon: None }).await, Ok(11));
        assert_refused(canary.propose(COUPON).await, "`coupon`", &[1, 2]);
        assert_eq!(canary.propose(TEN).await, Ok(21));
        assert_totals(&group, &canary, 21).await;

        canary.shutdown().await;
        group.start(3, OldTill::default()).await.unwrap();
        assert_eq!(group[3].read(|till| till.total).await, Ok(21));
        assert!(group.nodes.values().all(|node| node.dropped_fields().is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_without_names_is_read_too() {
    let mut group = Group::new(|_| {}, |_| Till::<u8, 0>::default()).await;
    let canary = upgrade::<Till<u64, 1>>(&mut group, 3).await;
    assert_refused(canary.propose(256).await, "256", &[1, 2]);
    assert_eq!(canary.propose(255).await, Ok(255));
}

#[tokio::test(start_paused = true)]
async fn each_command_of_a_large_batch_gets_its_own_result() {
    for leader in [1, 3] {
        let mut group = Group::new(|config| config.append_bytes_max = 1024, |_| OldTill::default()).await;
        let canary = upgrade::<NewTill>(&mut group, 3).await;
        canary.transfer_leadership(leader).await.unwrap();
        // A refusal is longer than its command, so a reply has no room for all results.
        let results =
            canary.propose_batch((0..200).map(|number| if number % 2 == 0 { HELD } else { TEN })).await;
        for (result, number) in results.into_iter().zip(0..) {
            if number % 2 == 0 {
                assert_refused(result, "`Held`", &[1, 2]);
            } else {
                assert_eq!(result, Ok(5 * (number + 1)));
            }
        }
        assert_totals(&group, &canary, 1000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_through_another_program_is_applied_once() {
    let (group, canary) = with_canary(1).await;
    let session = canary.open_session().await.unwrap();
    assert_refused(canary.propose_once(session, 1, HELD).await, "`Held`", &[1, 2]);
    assert_eq!(canary.propose_once(session, 2, TEN).await, Ok(10));
    canary.transfer_leadership(3).await.unwrap();
    assert_eq!(canary.propose_once(session, 2, TEN).await, Ok(10));
    assert_eq!(group[2].propose_once(session, 2, Old::Buy { price: 10, note: None }).await, Ok(10));
    assert_totals(&group, &canary, 10).await;
}

#[tokio::test(start_paused = true)]
async fn the_last_restart_of_an_upgrade_refuses_nothing() {
    for leader in [2, 3] {
        let (mut group, third) = with_canary(1).await;
        let second = upgrade::<NewTill>(&mut group, 2).await;
        second.transfer_leadership(leader).await.unwrap();
        assert_refused(third.propose(HELD).await, "`Held`", &[1]);
        assert_eq!(third.propose(TEN).await, Ok(10));

        group.stop(1).await;
        let start = Instant::now();
        assert_eq!(third.propose(New::Buy { price: 1, note: None, coupon: None }).await, Ok(11));
        assert!(start.elapsed() < Duration::from_millis(1200), "{:?}", start.elapsed());
        let first = group.launch(1, NewTill::default(), |_| {}).await.unwrap();
        until(&first, |status| status.application_version == 1).await;
        assert_eq!(third.propose(COUPON).await, Ok(18));
        assert_eq!(third.propose(HELD).await, Ok(18));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_returns_with_the_old_program_applies_no_part_of_a_command() {
    let (mut group, third) = with_canary(1).await;
    let second = upgrade::<NewTill>(&mut group, 2).await;
    second.transfer_leadership(2).await.unwrap();
    group.stop(1).await;
    pass(3).await;
    assert_eq!(third.propose(TEN).await, Ok(10));
    group.start(1, OldTill::default()).await.unwrap();
    assert_eq!(group[1].read(|till| till.total).await, Ok(10));

    group.stop(1).await;
    pass(3).await;
    assert_eq!(third.propose(COUPON).await, Ok(17));
    group.start(1, OldTill::default()).await.unwrap();
    let stop = tokio::time::timeout(Duration::from_secs(10), group[1].stopped()).await.unwrap();
    assert!(stop.to_string().contains("`coupon`"), "{stop}");
}

#[tokio::test(start_paused = true)]
async fn the_default_schema_runs_beside_a_lenient_one_whose_commands_have_no_names() {
    #[derive(Default, Serialize, Deserialize)]
    struct Lenient {
        total: u64,
    }
    impl SerdeStateMachine for Lenient {
        type Command = u64;
        type Response = u64;
        const SCHEMA: quorate_core::Schema = quorate_core::Schema::lenient();

        fn apply(&mut self, price: u64, _: &ApplyContext) -> u64 {
            self.total += price;
            self.total
        }
    }
    for leader in [1, 3] {
        let mut group = Group::new(|_| {}, |_| Lenient::default()).await;
        let exact = upgrade::<Till<u64, 0>>(&mut group, 3).await;
        exact.transfer_leadership(leader).await.unwrap();
        assert_eq!(exact.propose(1).await, Ok(1));
        assert_eq!(group[2].propose(2).await, Ok(3));
    }
}

#[tokio::test(start_paused = true)]
async fn the_restart_of_one_of_two_oldest_members_delays_nothing() {
    let (mut group, canary) = with_canary(3).await;
    group.stop(1).await;
    let start = Instant::now();
    assert_eq!(canary.propose(TEN).await, Ok(10));
    assert!(start.elapsed() < Duration::from_millis(100), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_oldest_learner_reads_commands_until_it_is_removed() {
    let mut group = Group::new(|config| config.manual_version_commit = true, |_| OldTill::default()).await;
    group.start(4, OldTill::default()).await.unwrap();
    group[1].change_members(Change::new().add_learner(4, "")).await.unwrap();
    let mut voters = Vec::new();
    for id in 1..=3 {
        voters.push(upgrade::<NewTill>(&mut group, id).await);
    }
    for (voter, total) in voters.iter().zip([10, 20, 30]) {
        assert_refused(voter.propose(HELD).await, "`Held`", &[4]);
        assert_eq!(voter.propose(TEN).await, Ok(total));
    }
    assert_totals(&group, &voters[0], 30).await;

    voters[0].change_members(Change::new().remove(4)).await.unwrap();
    pass(1).await;
    for voter in &voters {
        assert_eq!(voter.propose(HELD).await, Ok(30));
    }
}

#[tokio::test(start_paused = true)]
async fn an_oldest_member_whose_disk_has_stalled_still_reads_commands() {
    let _simulation = simulation::enter(1);
    let stall = DiskStall::default();
    let (mut group, third) = with_canary(2).await;
    group.stop(1).await;
    stall.scope(group.start(1, OldTill::default())).await.unwrap();
    ready(&group[1]).await;
    let second = upgrade::<NewTill>(&mut group, 2).await;
    second.transfer_leadership(2).await.unwrap();

    stall.set(true);
    assert_eq!(third.propose(TEN).await, Ok(10));
    until(&group[1], |status| status.availability == Availability::DiskStalled).await;
    assert_eq!(third.propose(TEN).await, Ok(20));
    assert_refused(second.propose(HELD).await, "`Held`", &[1]);
    stall.set(false);
    ready(&group[1]).await;
    assert_totals(&group, &third, 20).await;
}

#[tokio::test(start_paused = true)]
async fn a_canary_that_leads_appends_nothing_while_it_is_cut_off() {
    for millis in (500..=1200).step_by(100) {
        let (group, canary) = with_canary(3).await;
        group.hub.isolate(3);
        let last = canary.status().last;
        let heal = async {
            sleep(Duration::from_millis(millis)).await;
            assert_eq!(canary.status().last, last);
            group.hub.heal();
        };
        let (result, ()) = tokio::join!(canary.propose(HELD), heal);
        assert_refused(result, "`Held`", &[1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_proposer_that_cannot_reach_the_oldest_member_gives_up() {
    let (mut group, third) = with_canary(1).await;
    let second = upgrade::<NewTill>(&mut group, 2).await;
    second.transfer_leadership(2).await.unwrap();
    group.hub.cut(3, 1);
    let error = third.propose(TEN).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::NotDone);
    assert!(error.to_string().contains("oldest application version"), "{error}");
    group.hub.heal();
    assert_eq!(third.propose(TEN).await, Ok(10));
}

#[tokio::test(start_paused = true)]
async fn replicas_stay_equal_through_leader_changes_and_partitions() {
    for seed in 0..4 {
        let (group, canary) = with_canary(1).await;
        let mut rng = Rng::from_seed(seed);
        let mut session = canary.session().await.unwrap();
        let calls = async {
            for count in 1..=30 {
                let (bought, held) = tokio::join!(session.propose(TEN), canary.propose(HELD));
                assert_eq!(bought, Ok(10 * count), "seed {seed}");
                assert!(held.is_err(), "seed {seed}");
                sleep(Duration::from_millis(170)).await;
            }
        };
        let faults = async {
            for _ in 0..8 {
                // The target may still be behind.
                let _ = canary.transfer_leadership(rng.range(1..4)).await;
                group.hub.isolate(rng.range(1..4));
                sleep(Duration::from_millis(rng.range(0..1500))).await;
                group.hub.heal();
                sleep(Duration::from_millis(500)).await;
            }
        };
        tokio::join!(calls, faults);
        assert_totals(&group, &canary, 300).await;
    }
}

/// Passes each control message that a node sends through `edit`.
struct EditedLinks {
    links: MemoryLinks,
    edit: Edit,
}

/// Gets the receiver, and the message from the byte of its kind on.
type Edit = fn(NodeId, &mut [u8]);

impl Links for EditedLinks {
    fn start(&self, inbox: Inbox) -> Result<(), StartError> {
        self.links.start(inbox)
    }

    fn send(&self, to: NodeId, mut envelope: Envelope) -> Result<(), Box<Envelope>> {
        if envelope.message().is_none() {
            let mut bytes = envelope.encode_parts().0.to_vec();
            let has_receiver = bytes[11] == 1;
            let kind_at = if has_receiver { 74 } else { 58 };
            (self.edit)(to, &mut bytes[kind_at..]);
            envelope = Envelope::decode(bytes.into()).unwrap();
        }
        self.links.send(to, envelope)
    }

    fn stop(&self) {
        self.links.stop();
    }
}

fn forbid_transcoding(_: NodeId, message: &mut [u8]) {
    assert_ne!(message[0], 42, "a step of a transcoding was sent");
}

/// Gives a hello the format of an older protocol.
fn with_hello_format<const FORMAT: u8>(_: NodeId, message: &mut [u8]) {
    if matches!(message[0], 1 | 11) {
        assert_eq!(message[2], 5);
        message[2] = FORMAT;
    }
}

/// Restarts a node with [`EditedLinks`]. No version is committed.
async fn restart_edited<T: SerdeStateMachine + Default>(
    group: &mut Group<OldTill>,
    id: u64,
    edit: Edit,
) -> Node<T> {
    let node = start_edited(group, id, edit).await;
    ready(&node).await;
    node
}

async fn start_edited<T: SerdeStateMachine + Default>(
    group: &mut Group<OldTill>,
    id: u64,
    edit: Edit,
) -> Node<T> {
    group.stop(id).await;
    let mut config = Config::new(id);
    config.manual_version_commit = true;
    let links = Arc::new(EditedLinks { links: group.hub.links(id), edit });
    let draws = Draws { boot: BootId::new(1000 + id), seed: id };
    Node::start_with(config, open(&group.disks[&id]), T::default(), links, draws).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_peer_with_an_older_hello_is_refused_until_it_is_upgraded() {
    for edit in [with_hello_format::<2>, with_hello_format::<4>] {
        let mut group = Group::new(|_| {}, |_| OldTill::default()).await;
        group.stop(3).await;
        let older: Node<OldTill> = start_edited(&mut group, 2, edit).await;
        pass(5).await;
        let Err(ProposeError::Misconfigured(problem)) = group[1].reset_time().await else {
            panic!("the older peer counts for a quorum");
        };
        assert!(matches!(problem, Misconfiguration::PeerTooOld { peer, .. } if peer.get() == 2));
        assert!(problem.to_string().contains("first run release 0.1.5"), "{problem}");

        older.shutdown().await;
        group.start(2, OldTill::default()).await.unwrap();
        group[1].reset_time().await.unwrap();
    }
}

const ADDRESSES: [&str; 3] = ["memory:1", "memory:2", "memory:3"];
const ONE_WAY: Duration = Duration::from_millis(20);

/// Starts a node with a server, on a slow network.
async fn serve<C: Priced, const VERSION: u32>(
    network: &MemoryNetwork,
    id: u64,
) -> (Node<Till<C, VERSION>>, Server) {
    let mut config = Config::new(id).members((1_u64..).zip(ADDRESSES));
    config.snapshot_on_thread = false;
    config.manual_version_commit = true;
    let transport = Faulty::new(Arc::new(network.join(id.into())), id);
    let mut faults = Faults::default();
    faults.delay = ONE_WAY;
    transport.set(faults);
    let node =
        Node::start(config, Memory::new(u128::from(id)), Till::default(), Arc::new(transport)).await.unwrap();
    let server = Server::start(&node, ServerConfig::default()).unwrap();
    (node, server)
}

#[tokio::test(start_paused = true)]
async fn a_newer_client_gets_the_same_result_from_each_server() {
    let network = MemoryNetwork::new(1.into());
    let _old = [serve::<Old, 0>(&network, 1).await, serve::<Old, 0>(&network, 2).await];
    let (canary, _server) = serve::<New, 1>(&network, 3).await;
    ready(&canary).await;
    for leader in 1..=3 {
        canary.transfer_leadership(leader).await.unwrap();
        let transport = Arc::new(network.join((100 + leader).into()));
        let client = Client::<NewTill>::connect(transport, ADDRESSES[leader as usize - 1]).unwrap();
        assert_eq!(client.propose(TEN).await.unwrap(), 10 * leader);
        let free = New::Buy { price: 10, note: None, coupon: Some(10) };
        for (command, cause) in
            [(HELD, "`Held`"), (COUPON, "`coupon`"), (New::Tip { cents: 5 }, "`cents`"), (free, "version 1")]
        {
            let error = client.propose(command).await.unwrap_err();
            assert_eq!(error.outcome(), Outcome::NotDone);
            assert!(error.to_string().contains(cause), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_costs_one_more_round_trip_and_only_while_the_versions_differ() {
    /// The round trips of a batch on node 3, as the leader and as a follower.
    async fn round_trips<const OTHERS: u32>() -> Vec<u128> {
        let network = MemoryNetwork::new(1.into());
        let _others = [serve::<New, OTHERS>(&network, 1).await, serve::<New, OTHERS>(&network, 2).await];
        let (node, _server) = serve::<New, 1>(&network, 3).await;
        ready(&node).await;
        let mut round_trips = Vec::new();
        for leader in [3, 1] {
            node.transfer_leadership(leader).await.unwrap();
            node.propose(TEN).await.unwrap();
            pass(1).await;
            let start = Instant::now();
            assert!(node.propose_batch([TEN; 20]).await.iter().all(Result::is_ok));
            round_trips.push(start.elapsed().as_millis() / (2 * ONE_WAY.as_millis()));
        }
        round_trips
    }
    assert_eq!(round_trips::<1>().await, [1, 2]);
    assert_eq!(round_trips::<0>().await, [2, 3]);
}
