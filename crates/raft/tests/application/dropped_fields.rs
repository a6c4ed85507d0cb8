//! Changes of the state's types: none loses data silently, and the allowed ones raise no alarm.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_raft::client::{Admin, ClientConfig, Server, Servers};
use quorate_raft::error::StartError;
use quorate_raft::recovery::{Backup, RecoveryError};
use quorate_raft::state_machine::Schema;
use quorate_raft::status::Event;
use quorate_raft::{ApplyContext, Config, Handle, Node, SerdeStateMachine, StateMachine};
use quorate_transport::MemoryNetwork;
use quorate_wal::SimulatedDisk;
use quorate_wal::disk::{Disk, File, Open};
use serde::{Deserialize, Serialize};

use super::{drain, pass};
use crate::driver::cluster::soon;
use crate::group::{Group, open};

type Map = BTreeMap<String, u64>;

/// Defines a state that counts its commands by key.
macro_rules! program {
    ($name:ident $fields:tt, $entries:expr $(, { $($items:tt)* })?) => {
        #[derive(Default, Debug, Serialize, Deserialize)]
        #[serde(default)]
        struct $name $fields
        program!(@impl $name, $entries $(, { $($items)* })?);
    };
    (@impl $name:ident, $entries:expr $(, { $($items:tt)* })?) => {
        impl SerdeStateMachine for $name {
            type Command = String;
            type Response = usize;

            fn apply(&mut self, key: String, _: &ApplyContext) -> usize {
                let entries: fn(&mut Self) -> &mut Map = $entries;
                *entries(self).entry(key).or_default() += 1;
                entries(self).len()
            }

            $($($items)*)?
        }
    };
}

#[derive(Default, Debug, Serialize, Deserialize)]
enum Mode {
    #[default]
    Normal,
}

program!(Named { entries: Map }, |it| &mut it.entries, {
    const SCHEMA: Schema = Schema::lenient();
});
program!(Exact { entries: Map }, |it| &mut it.entries);
program!(Renamed { items: Map }, |it| &mut it.items, {
    const SCHEMA: Schema = Schema::lenient();
});

/// Each node has 50 keys in a snapshot.
async fn filled<S: StateMachine<Command: From<String>> + Default>(tune: fn(&mut Config)) -> Group<S> {
    let group = Group::new(tune, |_| S::default()).await;
    group[1].propose_batch((0..50).map(|key| key.to_string())).await;
    for node in group.nodes.values() {
        node.snapshot().await.unwrap();
    }
    group
}

async fn deploy<T: StateMachine + Default>(
    group: &mut Group<impl StateMachine>,
    id: u64,
) -> Result<Node<T>, StartError> {
    if group.nodes.contains_key(&id) {
        group.stop(id).await;
    }
    group.launch(id, T::default(), |_| {}).await
}

/// Has a canary write a snapshot of its own, and stops it.
async fn try_out<T: StateMachine<Command: From<String>> + Default>(group: &mut Group<impl StateMachine>) {
    let canary = deploy::<T>(group, 3).await.unwrap();
    canary.propose("0".to_owned()).await.unwrap();
    canary.snapshot().await.unwrap();
    canary.shutdown().await;
}

#[track_caller]
fn assert_refused<S: StateMachine>(started: Result<Node<S>, StartError>, words: &str) {
    let error = started.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_newtype_gains_a_field_only_with_the_marker() {
    #[derive(Default, Serialize, Deserialize)]
    struct Newtype(Map);
    program!(@impl Newtype, |it| &mut it.0);
    program!(
        Marked { #[serde(rename = "(newtype)")] entries: Map, #[serde(skip_serializing_if = "Option::is_none")] writes: Option<u64> },
        |it| &mut it.entries
    );
    let mut group = filled::<Newtype>(|_| {}).await;
    assert_refused(deploy::<Named>(&mut group, 3).await, "the stored value is a map");
    try_out::<Marked>(&mut group).await;
    assert_eq!(
        deploy::<Newtype>(&mut group, 3).await.unwrap().read(|it| (it.0.len(), it.0["0"])).await,
        Ok((50, 2))
    );
}

#[tokio::test(start_paused = true)]
async fn a_dropped_field_is_reported_and_its_snapshot_is_kept_as_a_backup() {
    let mut group = filled::<Named>(|config| {
        config.snapshot_part_bytes = 100;
        // The majority would otherwise rebuild the canary after its first loss.
        config.divergence_check_interval = None;
    })
    .await;
    let index = group[3].status().snapshot.index;
    let canary = deploy::<Renamed>(&mut group, 3).await.unwrap();
    assert_eq!(canary.dropped_fields(), ["entries"]);
    canary.shutdown().await;
    // Later drops, in both directions, do not displace the first backup.
    for _ in 0..6 {
        try_out::<Renamed>(&mut group).await;
        try_out::<Named>(&mut group).await;
    }
    assert_eq!(deploy::<Named>(&mut group, 3).await.unwrap().dropped_fields(), ["entries", "items"]);
    let disk = &group.disks[&3];
    assert_eq!(disk.list().unwrap().iter().filter(|name| name.starts_with("raft-dropped-")).count(), 8);
    let file = disk.open(&format!("raft-dropped-0-{index}+entries.backup"), Open::Existing).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    assert_eq!(file.read_at(&mut bytes, 0).unwrap(), bytes.len());
    assert_eq!(Backup::from_bytes(bytes).unwrap().check(Named::default()).unwrap().entries.len(), 50);
}

#[tokio::test(start_paused = true)]
async fn an_exact_program_drops_only_declared_fields() {
    program!(Undeclared { items: Map }, |it| &mut it.items, {
        const SCHEMA: Schema = Schema::exact();
    });
    program!(Declared { items: Map }, |it| &mut it.items, {
        const SCHEMA: Schema = Schema::exact().removed(&["entries"]);
    });
    let mut group = filled::<Exact>(|_| {}).await;
    assert_refused(deploy::<Undeclared>(&mut group, 3).await, "lacks the stored field `entries`");
    let backup = group[1].backup().await.unwrap();
    assert!(
        matches!(backup.check(Renamed::default()), Err(RecoveryError::Incompatible(why)) if why.contains("`entries`"))
    );
    backup.check(Declared::default()).unwrap();
    assert!(deploy::<Declared>(&mut group, 3).await.unwrap().dropped_fields().is_empty());
    assert!(group.disks[&3].list().unwrap().iter().any(|name| name.ends_with(".backup")));
}

#[tokio::test(start_paused = true)]
async fn by_default_a_renamed_optional_field_stops_the_node_and_the_error_gives_the_declaration() {
    program!(Account { entries: Map, balance: Option<u64> }, |it| &mut it.entries, { const SCHEMA: Schema = Schema::lenient(); });
    program!(Funds { entries: Map, funds: Option<u64> }, |it| &mut it.entries);
    program!(Removed { entries: Map }, |it| &mut it.entries, {
        const SCHEMA: Schema = Schema::exact().removed(&["Removed.balance"]);
    });
    let mut group = filled::<Account>(|_| {}).await;
    assert_refused(deploy::<Funds>(&mut group, 3).await, r#"Schema::exact().removed(&["Funds.balance"])"#);
    assert_eq!(deploy::<Removed>(&mut group, 3).await.unwrap().read(|it| it.entries.len()).await, Ok(50));
}

#[tokio::test(start_paused = true)]
async fn a_field_that_only_the_migration_reads_is_refused() {
    program!(
        Legacy {
            #[serde(skip_serializing)]
            entries: Map,
            items: Map,
            mode: Mode
        },
        |it| &mut it.items,
        {
            const APPLICATION_VERSION: u32 = 1;
            const SCHEMA: Schema = Schema::exact();
        }
    );
    assert_refused(deploy::<Legacy>(&mut filled::<Exact>(|_| {}).await, 3).await, "`entries`");
}

#[tokio::test(start_paused = true)]
async fn a_canarys_snapshot_is_read_on_a_new_disk_and_after_a_forced_recovery() {
    program!(Old { #[serde(alias = "map")] entries: Map, #[serde(skip_serializing_if = "Option::is_none")] note: Option<u8> }, |it| &mut it.entries, {
        const SCHEMA: Schema = Schema::exact();
    });
    program!(Added { entries: Map, #[serde(skip_serializing_if = "Option::is_none")] note: Option<u8>, mode: Mode }, |it| &mut it.entries, {
        const APPLICATION_VERSION: u32 = 1;
    });
    let mut group = filled::<Old>(|_| {}).await;
    try_out::<Added>(&mut group).await;
    let back = deploy::<Old>(&mut group, 3).await.unwrap();
    pass(3).await;
    back.transfer_leadership(3).await.unwrap();
    group.stop(2).await;
    group.disks.insert(2, quorate_wal::SimulatedDisk::new(9));
    let replaced = deploy::<Old>(&mut group, 2).await.unwrap();
    pass(15).await;
    assert_eq!(
        (replaced.read(|it| it.entries.len()).await, replaced.dropped_fields()),
        (Ok(50), vec!["mode".into()])
    );

    tokio::join!(back.shutdown(), replaced.shutdown(), group.stop(1));
    quorate_raft::recovery::force_recover(crate::group::open(&group.disks[&3]), 3).unwrap();
    deploy::<Old>(&mut group, 3).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_retry_gets_no_response_that_has_lost_a_field() {
    macro_rules! tickets {
        ($name:ident, $field:ident) => {
            #[derive(Default, Debug, PartialEq, Serialize, Deserialize)]
            struct $name {
                #[serde(skip_serializing_if = "Option::is_none")]
                $field: Option<u64>,
            }
            impl SerdeStateMachine for $name {
                type Command = u64;
                type Response = Self;
                const SCHEMA: Schema = Schema::exact();
                fn apply(&mut self, number: u64, _: &ApplyContext) -> Self {
                    Self { $field: Some(number) }
                }
            }
        };
    }
    tickets!(Old, ticket);
    tickets!(New, number);
    let mut group = Group::new(|_| {}, |_| Old::default()).await;
    let session = group[3].open_session().await.unwrap();
    group[3].propose_once(session, 1, 7).await.unwrap();
    group[3].snapshot().await.unwrap();
    let retried = deploy::<New>(&mut group, 3).await.unwrap().propose_once(session, 1, 7).await;
    assert_eq!(retried, Err(quorate_raft::ProposeError::ResponseLost));
}

#[tokio::test(start_paused = true)]
async fn an_exact_program_rolls_back_a_versioned_addition_but_no_rename() {
    program!(Added { entries: Map, mode: Mode }, |it| &mut it.entries, {
        const APPLICATION_VERSION: u32 = 1;
        const SCHEMA: Schema = Schema::exact();
    });
    program!(Unversioned { entries: Map, mode: Mode }, |it| &mut it.entries, {
        const SCHEMA: Schema = Schema::exact();
    });
    program!(
        Aliased {
            #[serde(alias = "entries")]
            items: Map
        },
        |it| &mut it.items,
        {
            const APPLICATION_VERSION: u32 = 1;
        }
    );
    let mut group = filled::<Exact>(|_| {}).await;
    try_out::<Added>(&mut group).await;
    try_out::<Exact>(&mut group).await;
    try_out::<Aliased>(&mut group).await;
    assert_refused(deploy::<Exact>(&mut group, 3).await, "has removed or renamed `entries`");

    let mut group = filled::<Exact>(|_| {}).await;
    try_out::<Unversioned>(&mut group).await;
    assert_refused(deploy::<Exact>(&mut group, 3).await, "`mode`");
}

#[tokio::test(start_paused = true)]
async fn a_field_of_a_logged_command_is_not_dropped_silently() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Add {
        amount: u64,
    }
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Increase {
        by: u64,
    }
    #[derive(Default, Serialize, Deserialize)]
    #[serde(bound = "")]
    struct Sink<C, const IS_EXACT: bool>(std::marker::PhantomData<fn(C)>);
    impl<C: Serialize + serde::de::DeserializeOwned + Send + 'static, const IS_EXACT: bool> SerdeStateMachine
        for Sink<C, IS_EXACT>
    {
        type Command = C;
        type Response = ();
        const SCHEMA: Schema = if IS_EXACT { Schema::exact() } else { Schema::lenient() };
        fn apply(&mut self, _: C, _: &ApplyContext) {}
    }
    let mut group = Group::new(|_| {}, |_| Sink::<Add, false>::default()).await;
    group[3].propose(Add { amount: 5 }).await.unwrap();
    let reason =
        soon(deploy::<Sink<Increase, true>>(&mut group, 3).await.unwrap().stopped()).await.to_string();
    assert!(reason.contains("entry") && reason.contains("`amount`"), "{reason}");
    let lenient = deploy::<Sink<Increase, false>>(&mut group, 3).await.unwrap();
    let mut events = lenient.events();
    pass(2).await;
    group[1].propose(Add { amount: 5 }).await.unwrap();
    pass(2).await;
    let reports = drain(&mut events).into_iter().filter(|event| matches!(event, Event::FieldsDropped { .. }));
    assert_eq!((reports.count(), lenient.dropped_fields()), (1, vec!["amount".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn allowed_changes_raise_no_alarm() {
    async fn upgrade<Old, New>()
    where
        Old: StateMachine<Command: From<String>> + Default,
        New: StateMachine<Command: From<String>> + Default,
    {
        let (mut group, mut upgraded) = (filled::<Old>(|_| {}).await, Vec::new());
        let mut events = Vec::from_iter(group.nodes.values().map(Node::events));
        for id in [3, 1, 2] {
            group.stop(id).await;
            // Two programs must also get along without the third node.
            pass(8).await;
            assert!(upgraded.iter().all(|node: &Node<New>| node.health().is_ok()));
            let node = deploy::<New>(&mut group, id).await.unwrap();
            events.push(node.events());
            node.propose("key".to_owned()).await.unwrap();
            pass(8).await;
            upgraded.push(node);
        }
        let is_alarm = |event: &Event| matches!(event, Event::Diverged { .. } | Event::Quarantined { .. });
        assert_eq!(events.iter_mut().flat_map(drain).find(is_alarm), None);
    }
    program!(Wrapped { entries: Option<Map> }, |it| it.entries.get_or_insert_default());
    program!(WithMode { entries: Map, mode: Mode }, |it| &mut it.entries);
    program!(
        Flat {
            #[serde(flatten)]
            inner: Named
        },
        |it| &mut it.inner.entries
    );
    program!(
        FlatWithMode {
            #[serde(flatten)]
            inner: WithMode
        },
        |it| &mut it.inner.entries,
        {
            const APPLICATION_VERSION: u32 = 1;
        }
    );
    upgrade::<Named, Wrapped>().await;
    upgrade::<Named, WithMode>().await;
    upgrade::<WithMode, Named>().await;
    upgrade::<Flat, FlatWithMode>().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_disk_refuses_what_the_old_disk_refuses() {
    async fn replace_host<Old, New>()
    where
        Old: StateMachine<Command: From<String>> + Default,
        New: StateMachine + Default,
    {
        let mut group = filled::<Old>(|config| config.snapshot_keep_entries = 0).await;
        group.stop(3).await;
        group.disks.insert(3, quorate_wal::SimulatedDisk::new(9));
        let reason = soon(deploy::<New>(&mut group, 3).await.unwrap().stopped()).await.to_string();
        assert!(reason.contains("lacks the stored field `entries`"), "{reason}");
        assert_refused(deploy::<New>(&mut group, 3).await, "`entries`");
    }
    // The old field's value does not fit the new field, so the change does not look like a rename.
    program!(ExactList { list: Vec<String>, #[serde(skip)] map: Map }, |it| &mut it.map, {
        const SCHEMA: Schema = Schema::exact();
    });
    replace_host::<Exact, ExactList>().await;
}

#[tokio::test(start_paused = true)]
async fn a_rollback_tells_a_skipped_field_from_a_renamed_one() {
    fn seven() -> u64 {
        7
    }
    program!(Old { entries: Map, #[serde(skip_serializing_if = "Option::is_none")] limit: Option<u64> }, |it| &mut it.entries, {
        const SCHEMA: Schema = Schema::exact();
    });
    program!(
        Added { entries: Map, #[serde(skip_serializing_if = "Option::is_none")] limit: Option<u64>, #[serde(default = "seven")] retries: u64 },
        |it| &mut it.entries,
        {
            const APPLICATION_VERSION: u32 = 1;
        }
    );
    program!(
        Aliased {
            entries: Map,
            #[serde(alias = "limit", default = "seven")]
            retries: u64
        },
        |it| &mut it.entries,
        {
            const APPLICATION_VERSION: u32 = 1;
        }
    );
    let mut group = filled::<Old>(|_| {}).await;
    try_out::<Added>(&mut group).await;
    try_out::<Old>(&mut group).await;
    try_out::<Aliased>(&mut group).await;
    assert_refused(deploy::<Old>(&mut group, 3).await, "has removed or renamed `limit`");
}

#[tokio::test(start_paused = true)]
async fn the_rollback_of_a_versioned_addition_is_listed_but_is_no_error() {
    program!(Old { entries: Map }, |it| &mut it.entries, {
        const SCHEMA: Schema = Schema::exact();
    });
    program!(New { entries: Map, mode: Mode }, |it| &mut it.entries, {
        const APPLICATION_VERSION: u32 = 1;
        const SCHEMA: Schema = Schema::exact();
    });
    let mut group = filled::<Old>(|_| {}).await;
    try_out::<New>(&mut group).await;
    let log = quorate_test_support::warnings::Warnings::capture_from(tracing::Level::INFO);
    let rolled_back = deploy::<Old>(&mut group, 3).await.unwrap();
    pass(2).await;
    assert!(log.contains("ignored the fields that a newer program has added"));
    assert_eq!(log.count(tracing::Level::ERROR), 0);
    // A program still finds the fields, for as long as their backup is kept.
    assert_eq!(rolled_back.dropped_fields(), ["mode"]);
    rolled_back.shutdown().await;
    let upgraded = deploy::<New>(&mut group, 3).await.unwrap();
    assert_eq!(upgraded.dropped_fields(), ["mode"]);
}

#[tokio::test(start_paused = true)]
async fn an_operators_health_omits_the_fields_of_a_canary_also_after_a_restart() {
    program!(Old { entries: Map }, |it| &mut it.entries, {
        const SCHEMA: Schema = Schema::exact();
    });
    program!(New { entries: Map, mode: Mode }, |it| &mut it.entries, {
        const APPLICATION_VERSION: u32 = 1;
        const SCHEMA: Schema = Schema::exact();
    });
    async fn run<S: StateMachine<Command: From<String>> + Default>(disk: &SimulatedDisk, dropped: &[&str]) {
        let network = MemoryNetwork::new(1.into());
        let mut config = Config::new(1).members([(1, "memory:1")]);
        config.manual_version_commit = true;
        let transport = Arc::new(network.join(1.into()));
        let node = Node::start(config, open(disk), S::default(), transport).await.unwrap();
        let _server = Server::admin_only(&node).unwrap();
        pass(5).await;
        node.propose("0".to_owned()).await.unwrap();
        node.snapshot().await.unwrap();
        let servers = Servers::from_seed(Arc::new(network.join(9.into())), "memory:1").unwrap();
        let health = Admin::connect(servers, ClientConfig::default()).unwrap().health().await.unwrap();
        assert!(health[0].dropped_fields.is_empty(), "{health:?}");
        assert_eq!(node.dropped_fields(), dropped);
        node.shutdown().await;
    }
    let disk = SimulatedDisk::new(1);
    run::<Old>(&disk, &[]).await;
    run::<New>(&disk, &[]).await;
    run::<Old>(&disk, &["mode"]).await;
    run::<New>(&disk, &["mode"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_field_is_removed_in_two_steps_that_can_each_be_rolled_back() {
    program!(Used { entries: Map, flag: bool }, |it| &mut it.entries, {
        const SCHEMA: Schema = Schema::exact();
    });
    program!(Unused { entries: Map, flag: bool }, |it| &mut it.entries, {
        const SCHEMA: Schema = Schema::exact().removed(&["flag"]);
    });
    program!(Deleted { entries: Map }, |it| &mut it.entries, {
        const APPLICATION_VERSION: u32 = 1;
        const SCHEMA: Schema = Schema::exact().removed(&["flag"]);
    });
    let mut group = filled::<Used>(|_| {}).await;
    try_out::<Unused>(&mut group).await;
    try_out::<Used>(&mut group).await;
    try_out::<Deleted>(&mut group).await;
    assert_refused(deploy::<Used>(&mut group, 3).await, "has removed or renamed `flag`");
    try_out::<Unused>(&mut group).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_on_its_own_disk_refuses_an_unversioned_addition() {
    program!(Added { entries: Map, mode: Mode }, |it| &mut it.entries);
    let mut group = filled::<Exact>(|config| config.snapshot_keep_entries = 0).await;
    let canary = deploy::<Added>(&mut group, 3).await.unwrap();
    pass(2).await;
    canary.transfer_leadership(3).await.unwrap();
    group.stop(2).await;
    pass(120).await;
    canary.propose_batch((50..100).map(|key| key.to_string())).await;
    canary.snapshot().await.unwrap();
    let reason = soon(deploy::<Exact>(&mut group, 2).await.unwrap().stopped()).await.to_string();
    assert!(reason.contains("lacks the stored field `mode`"), "{reason}");
}
