//! Generates pairs of types, and carries each pair through a restart or a new disk, a mixed cluster and a
//! rollback.
//!
//! Under an exact schema each result must be right or a clear refusal, and no legal change may be refused.
//! The types are described at run time, and their serde code does what a derived one would.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::RwLock;

use proptest::prelude::*;
use proptest::test_runner::{Config as Runs, RngAlgorithm, TestRng, TestRunner};
use quorate_raft::error::StartError;
use quorate_raft::state_machine::Schema;
use quorate_raft::{ApplyContext, Handle, Node, ProposeError, SerdeStateMachine};
use serde::de::{self, EnumAccess, IgnoredAny, MapAccess, VariantAccess, Visitor};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::pass;
use crate::group::Group;

type Name = &'static str;

const OLD: usize = 0;
const NEW: usize = 1;
/// The first two are the ones that the new program declares as removed.
const OLD_NAMES: [Name; 4] = ["gone", "past", "total", "limit"];
const NEW_NAMES: [Name; 4] = ["a", "b", "c", "d"];

#[derive(Clone, Debug)]
struct Field {
    /// Identifies the field in both programs.
    id: u8,
    name: Name,
    alias: Option<Name>,
    default: u8,
    /// Whether it has `skip_serializing_if` for its default.
    is_skipped: bool,
}

#[derive(Clone, Debug, Default)]
struct Types {
    fields: Vec<Field>,
    field_names: &'static [Name],
    variants: &'static [Name],
}

/// The types of the two programs in the running case.
static TYPES: RwLock<Vec<Types>> = RwLock::new(Vec::new());

fn types(program: usize) -> Types {
    TYPES.read().unwrap()[program].clone()
}

/// The values of a struct's fields, by ID.
#[derive(Debug)]
struct State<const PROGRAM: usize, const VERSION: u32>(BTreeMap<u8, u8>);

impl<const PROGRAM: usize, const VERSION: u32> Default for State<PROGRAM, VERSION> {
    fn default() -> Self {
        Self(types(PROGRAM).fields.iter().map(|field| (field.id, field.default)).collect())
    }
}

impl<const PROGRAM: usize, const VERSION: u32> Serialize for State<PROGRAM, VERSION> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = types(PROGRAM).fields;
        let mut out = serializer.serialize_struct("State", fields.len())?;
        for field in fields {
            match self.0[&field.id] {
                value if field.is_skipped && value == field.default => out.skip_field(field.name)?,
                value => out.serialize_field(field.name, &value)?,
            }
        }
        out.end()
    }
}

impl<'de, const PROGRAM: usize, const VERSION: u32> Deserialize<'de> for State<PROGRAM, VERSION> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("State", types(PROGRAM).field_names, Self::default())
    }
}

impl<'de, const PROGRAM: usize, const VERSION: u32> Visitor<'de> for State<PROGRAM, VERSION> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a struct")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        let fields = types(PROGRAM).fields;
        let mut seen = BTreeSet::new();
        while let Some(name) = map.next_key::<String>()? {
            match fields.iter().find(|field| field.name == name || field.alias == Some(&name)) {
                Some(field) if !seen.insert(field.id) => return Err(de::Error::duplicate_field(field.name)),
                Some(field) => _ = self.0.insert(field.id, map.next_value()?),
                None => _ = map.next_value::<IgnoredAny>()?,
            }
        }
        Ok(self)
    }
}

/// A newtype variant that changes one field.
#[derive(Default)]
struct Command<const PROGRAM: usize> {
    variant: Name,
    field_and_value: (u8, u8),
}

impl<const PROGRAM: usize> Serialize for Command<PROGRAM> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let index = types(PROGRAM).variants.iter().position(|name| *name == self.variant).unwrap();
        serializer.serialize_newtype_variant("Command", index as u32, self.variant, &self.field_and_value)
    }
}

impl<'de, const PROGRAM: usize> Deserialize<'de> for Command<PROGRAM> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_enum("Command", types(PROGRAM).variants, Self::default())
    }
}

impl<'de, const PROGRAM: usize> Visitor<'de> for Command<PROGRAM> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an enum")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<Self, A::Error> {
        let (name, content) = access.variant::<String>()?;
        let variants = types(PROGRAM).variants;
        let variant = variants.iter().find(|known| **known == name);
        let variant = variant.ok_or_else(|| de::Error::unknown_variant(&name, variants))?;
        Ok(Self { variant, field_and_value: content.newtype_variant()? })
    }
}

fn apply(values: &mut BTreeMap<u8, u8>, variant: Name, (field, value): (u8, u8)) {
    if let Some(stored) = values.get_mut(&field) {
        *stored = if variant == "Set" { value } else { (*stored + value) % 3 };
    }
}

impl<const PROGRAM: usize, const VERSION: u32> SerdeStateMachine for State<PROGRAM, VERSION> {
    type Command = Command<PROGRAM>;
    type Response = ();
    const APPLICATION_VERSION: u32 = VERSION;
    const SCHEMA: Schema =
        if PROGRAM == NEW { Schema::exact().removed(&["gone", "past"]) } else { Schema::exact() };

    fn apply(&mut self, command: Self::Command, _: &ApplyContext) {
        apply(&mut self.0, command.variant, command.field_and_value);
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Change {
    Keep,
    Remove,
    Rename,
    RenameWithAlias,
}

#[derive(Clone, Debug)]
struct Case {
    old: Vec<Field>,
    /// What happens to each old field.
    changes: Vec<Change>,
    new: Vec<Field>,
    new_variants: Vec<Name>,
    /// The commands before the upgrade, and those through the upgraded node.
    commands: [Vec<(Name, (u8, u8))>; 2],
    is_versioned: bool,
    has_new_disk: bool,
}

impl Case {
    /// The old fields that the new program does not read and has not declared.
    fn lost_names(&self) -> Vec<Name> {
        let is_lost = |(field, change): &(&Field, &Change)| {
            matches!(change, Change::Remove | Change::Rename) && !OLD_NAMES[..2].contains(&field.name)
        };
        self.old.iter().zip(&self.changes).filter(is_lost).map(|(field, _)| field.name).collect()
    }

    fn keeps_all_fields(&self) -> bool {
        self.changes.iter().all(|change| *change == Change::Keep)
    }
}

fn cases() -> impl Strategy<Value = Case> {
    let settings = || (0..3_u8, any::<bool>());
    let change = prop_oneof![7 => Just(Change::Keep), 1 => Just(Change::Remove), 1 => Just(Change::Rename), 1 => Just(Change::RenameWithAlias)];
    let command = || (prop::sample::select(vec!["Set", "Add"]), (0..4_u8, 0..3_u8));
    let variants = prop_oneof![Just(vec!["Set", "Add"]), Just(vec!["Set", "Add", "Refund"])].prop_shuffle();
    (
        prop::collection::vec((settings(), change), 4),
        prop::collection::vec(settings(), 0..3),
        variants,
        [prop::collection::vec(command(), 0..6), prop::collection::vec(command(), 1..4)],
        any::<[bool; 3]>(),
    )
        .prop_map(
            |(fields, additions, new_variants, commands, [is_versioned, has_new_disk, is_reversed])| {
                let (mut old, mut changes, mut new) = (Vec::new(), Vec::new(), Vec::new());
                for (index, ((default, is_skipped), change)) in fields.into_iter().enumerate() {
                    let field =
                        Field { id: index as u8, name: OLD_NAMES[index], alias: None, default, is_skipped };
                    let name = NEW_NAMES[index];
                    new.extend(match change {
                        Change::Keep => Some(field.clone()),
                        Change::Remove => None,
                        // Without an alias, it is another field.
                        Change::Rename => Some(Field { id: 10 + field.id, name, ..field.clone() }),
                        Change::RenameWithAlias => {
                            Some(Field { name, alias: Some(field.name), ..field.clone() })
                        }
                    });
                    old.push(field);
                    changes.push(change);
                }
                for (index, (default, is_skipped)) in additions.into_iter().enumerate() {
                    new.push(Field {
                        id: 20 + index as u8,
                        name: ["x", "y"][index],
                        alias: None,
                        default,
                        is_skipped,
                    });
                }
                if is_reversed {
                    new.reverse();
                }
                Case { old, changes, new, new_variants, commands, is_versioned, has_new_disk }
            },
        )
}

fn describe(fields: &[Field], variants: &[Name]) -> Types {
    let names = fields.iter().flat_map(|field| field.alias.into_iter().chain([field.name]));
    Types {
        fields: fields.to_vec(),
        field_names: Vec::from_iter(names).leak(),
        variants: variants.to_vec().leak(),
    }
}

/// The node once it has caught up, or its refusal.
async fn running<S: SerdeStateMachine>(started: Result<Node<S>, StartError>) -> Result<Node<S>, String> {
    let node = started.map_err(|error| error.to_string())?;
    pass(4).await;
    match node.health() {
        Ok(()) => Ok(node),
        Err(why) if why.is_stopped() => Err(node.stopped().await.to_string()),
        Err(why) => panic!("it neither serves nor refuses: {why}"),
    }
}

/// How far a case has come.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum End {
    UpgradeRefused,
    RollbackRefused,
    RolledBack,
}

async fn run<const VERSION: u32>(case: &Case) -> End {
    let mut group =
        Group::new(|config| config.snapshot_keep_entries = 0, |_| State::<OLD, 0>::default()).await;
    let mut expected = State::<OLD, 0>::default().0;
    for &(variant, field_and_value) in &case.commands[0] {
        group[1].propose(Command { variant, field_and_value }).await.unwrap();
        apply(&mut expected, variant, field_and_value);
    }
    pass(1).await;
    for node in group.nodes.values() {
        node.snapshot().await.unwrap();
    }
    let is_stored = |field: &&Field| !field.is_skipped || expected[&field.id] != field.default;
    let stored = Vec::from_iter(case.old.iter().filter(is_stored).map(|field| field.name));
    let lost = Vec::from_iter(case.lost_names().into_iter().filter(|name| stored.contains(name)));

    group.stop(3).await;
    if case.has_new_disk {
        group.disks.insert(3, quorate_wal::SimulatedDisk::new(9));
    }
    let canary = match running(group.launch(3, State::<NEW, VERSION>::default(), |_| {}).await).await {
        Ok(canary) => canary,
        Err(refusal) => {
            assert!(lost.iter().any(|name| refusal.contains(&format!("`{name}`"))), "{refusal}");
            return End::UpgradeRefused;
        }
    };
    assert_eq!(lost, [""; 0], "the new program has dropped these fields");

    if case.new_variants.contains(&"Refund") {
        let refund = canary.propose(Command { variant: "Refund", field_and_value: (0, 1) }).await;
        assert!(matches!(refund, Err(ProposeError::Incompatible { .. })), "{refund:?}");
    }
    for &(variant, field_and_value) in &case.commands[1] {
        canary.propose(Command { variant, field_and_value }).await.unwrap();
        apply(&mut expected, variant, field_and_value);
    }
    assert_eq!(group[2].read(|state| state.0.clone()).await.unwrap(), expected);
    let values = canary.read(|state| state.0.clone()).await.unwrap();
    for field in &case.new {
        assert_eq!(values[&field.id], *expected.get(&field.id).unwrap_or(&field.default), "{field:?}");
    }

    canary.snapshot().await.unwrap();
    canary.shutdown().await;
    match running(group.launch(3, State::<OLD, 0>::default(), |_| {}).await).await {
        Ok(old) => {
            // Nothing tells a rollback from an upgrade that adds a field, if neither a version nor a
            // declaration records the removal.
            if case.is_versioned || case.lost_names().is_empty() {
                assert_eq!(old.read(|state| state.0.clone()).await.unwrap(), expected);
            }
            End::RolledBack
        }
        Err(refusal) => {
            let has_additions = case.new.len() > case.old.len();
            assert!(!case.keeps_all_fields() || (has_additions && !case.is_versioned), "{refusal}");
            let mut names = case.old.iter().chain(&case.new).map(|field| field.name);
            assert!(names.any(|name| refusal.contains(&format!("`{name}`"))), "{refusal}");
            End::RollbackRefused
        }
    }
}

/// `PROPTEST_CASES` runs more cases.
#[test]
fn each_result_is_right_or_a_clear_refusal() {
    let mut runs = Runs { failure_persistence: None, max_shrink_iters: 64, ..Runs::default() };
    if std::env::var_os("PROPTEST_CASES").is_none() {
        runs.cases = 64;
    }
    let ends = RwLock::new(std::collections::BTreeSet::new());
    let mut runner = TestRunner::new_with_rng(runs, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let result = runner.run(&cases(), |case| {
        *TYPES.write().unwrap() =
            vec![describe(&case.old, &["Set", "Add"]), describe(&case.new, &case.new_variants)];
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let end = if case.is_versioned {
            runtime.block_on(run::<1>(&case))
        } else {
            runtime.block_on(run::<0>(&case))
        };
        ends.write().unwrap().insert(end);
        Ok(())
    });
    result.unwrap();
    assert_eq!(ends.into_inner().unwrap().len(), 3, "the cases must reach each end");
}
