//! Transactions: conditions, and the operations to run if they hold or fail.

use bytes::Bytes;
use quorate_raft::feed::Keys;

use crate::types::error::{Refusal, Size};
use crate::types::wire::{Reader, Wire, wire_enum, wire_struct};
use crate::{Entry, LeaseId, Revision};

/// An atomic if-then-else over any keys, for [`Kv::txn`](crate::Kv::txn).
///
/// The operations of a branch run in order, and a read sees the writes before it. They share one revision.
///
/// ```
/// use quorate_kv::{Condition, Error, Kv, Op, Txn};
///
/// /// Returns false if another writer came first.
/// async fn rename(kv: &Kv, from: &str, to: &str) -> Result<bool, Error> {
///     let Some(entry) = kv.get(from).await? else { return Ok(false) };
///     let txn = Txn::new()
///         .when(Condition::unchanged(&entry))
///         .when(Condition::absent(to))
///         .then(Op::put(to, &entry.value))
///         .then(Op::delete(from));
///     Ok(kv.txn(txn).await?.succeeded)
/// }
/// ```
#[derive(Clone, PartialEq, Debug, Default)]
#[must_use = "pass it to `Kv::txn`"]
#[doc(alias = "transaction")]
pub struct Txn {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) then: Vec<Op>,
    pub(crate) otherwise: Vec<Op>,
}

wire_struct!(Txn { conditions, then, otherwise });

impl Txn {
    /// A transaction without conditions, which succeeds.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a condition. All must hold.
    pub fn when(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    /// Adds an operation to run if the conditions hold.
    pub fn then(mut self, op: Op) -> Self {
        self.then.push(op);
        self
    }

    /// Adds an operation to run if a condition fails.
    pub fn otherwise(mut self, op: Op) -> Self {
        self.otherwise.push(op);
        self
    }

    /// The keys of the conditions and of both branches.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Keys> {
        let operations = self.then.iter().chain(&self.otherwise).map(|op| match &op.kind {
            Kind::Get(keys) | Kind::Delete(keys) => keys.clone(),
            Kind::Put { key, .. } => Keys::one(key),
        });
        self.conditions.iter().map(|condition| Keys::one(&condition.key)).chain(operations)
    }

    /// Applies the rules that need no state, to both branches.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        Size::Operations.check(self.conditions.len().max(self.then.len()).max(self.otherwise.len()) as u64)?;
        let mut bytes = 0;
        let mut count = |size: Size, field: &[u8]| {
            bytes += field.len() as u64;
            size.check(field.len() as u64)
        };
        for Condition { key, target, .. } in &self.conditions {
            count(Size::Key, key)?;
            if let Target::Value(value) = target {
                count(Size::Value, value)?;
            }
        }
        for branch in [&self.then, &self.otherwise] {
            for (at, Op { kind }) in branch.iter().enumerate() {
                match kind {
                    Kind::Get(keys) | Kind::Delete(keys) => {
                        count(Size::Key, keys.start())?;
                        // The end of a range may have one byte more than a key.
                        count(Size::Key, keys.end().and_then(|end| end.get(1..)).unwrap_or_default())?;
                    }
                    Kind::Put { key, .. } if key.is_empty() => return Err(Refusal::EmptyKey),
                    Kind::Put { key, value, .. } => {
                        count(Size::Key, key)?;
                        count(Size::Value, value)?;
                        if branch.iter().enumerate().any(|(other, op)| other != at && op.changes(key)) {
                            return Err(Refusal::DuplicateKey(key.clone()));
                        }
                    }
                }
            }
        }
        Size::Transaction.check(bytes)
    }

    /// What [`check`](Self::check) says of a transaction that only puts this key.
    pub(crate) fn check_put(key: &[u8], value: &[u8]) -> Result<(), Refusal> {
        if key.is_empty() {
            return Err(Refusal::EmptyKey);
        }
        Size::Key.check(key.len() as u64)?;
        Size::Value.check(value.len() as u64)
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.then.iter().chain(&self.otherwise).all(|op| matches!(op.kind, Kind::Get(_)))
    }

    /// Whether it may be part of a batch. Replicas replay their logs with this rule, so it cannot change.
    pub(crate) fn is_small_put(&self) -> bool {
        self.key_of_small_put().is_some()
    }

    pub(crate) fn key_of_small_put(&self) -> Option<&[u8]> {
        let ([Op { kind: Kind::Put { key, value, .. } }], []) = (&self.then[..], &self.otherwise[..]) else {
            return None;
        };
        let compared = self.conditions.iter().map(|Condition { key, target, .. }| match target {
            Target::Value(value) => key.len() + value.len(),
            _ => key.len(),
        });
        (key.len() + value.len() + compared.sum::<usize>() <= SMALL_PUT_BYTES).then_some(&key[..])
    }
}

/// A transaction that [only reads](Txn::is_read_only). No other decodes as one.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ReadOnlyTxn(pub(crate) Txn);

impl Wire for ReadOnlyTxn {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn read(reader: &mut Reader) -> Result<Self, quorate_core::wire::Error> {
        let txn = Txn::read(reader)?;
        if txn.is_read_only() { Ok(Self(txn)) } else { Err(quorate_core::wire::Error::Field("operation")) }
    }
}

/// A test of one key, in a [`Txn`]. An absent key has version, revisions and lease 0, and fails each test of
/// its value.
#[derive(Clone, PartialEq, Debug)]
pub struct Condition {
    pub(crate) key: Bytes,
    target: Target,
    compare: Compare,
}

wire_struct!(Condition { key, target, compare });

#[derive(Clone, PartialEq, Debug)]
enum Target {
    Value(Bytes),
    Version(u64),
    CreateRevision(Revision),
    ModRevision(Revision),
    Lease(Option<LeaseId>),
}

wire_enum!(Target {
    0 => Value(value), 1 => Version(version), 2 => CreateRevision(revision), 3 => ModRevision(revision),
    4 => Lease(lease),
});

/// How the stored field relates to the given one. Values compare bytewise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Compare {
    /// They are equal.
    Equal,
    /// They differ.
    NotEqual,
    /// The stored one is less.
    Less,
    /// The stored one is greater.
    Greater,
}

wire_enum!(Compare { 0 => Equal, 1 => NotEqual, 2 => Less, 3 => Greater, });

impl Condition {
    /// The key exists.
    pub fn exists(key: impl AsRef<[u8]>) -> Self {
        Self::version(key, Compare::Greater, 0)
    }

    /// The key does not exist.
    pub fn absent(key: impl AsRef<[u8]>) -> Self {
        Self::version(key, Compare::Equal, 0)
    }

    /// The entry's key has not been put or deleted since the entry was read.
    pub fn unchanged(entry: &Entry) -> Self {
        Self::mod_revision(&entry.key, Compare::Equal, entry.mod_revision)
    }

    /// Compares [`Entry::value`].
    pub fn value(key: impl AsRef<[u8]>, compare: Compare, value: impl AsRef<[u8]>) -> Self {
        Self { key: copy(key), compare, target: Target::Value(copy(value)) }
    }

    /// Compares [`Entry::version`].
    pub fn version(key: impl AsRef<[u8]>, compare: Compare, version: u64) -> Self {
        Self { key: copy(key), compare, target: Target::Version(version) }
    }

    /// Compares [`Entry::create_revision`].
    pub fn create_revision(key: impl AsRef<[u8]>, compare: Compare, revision: Revision) -> Self {
        Self { key: copy(key), compare, target: Target::CreateRevision(revision) }
    }

    /// Compares [`Entry::mod_revision`].
    pub fn mod_revision(key: impl AsRef<[u8]>, compare: Compare, revision: Revision) -> Self {
        Self { key: copy(key), compare, target: Target::ModRevision(revision) }
    }

    /// Compares [`Entry::lease`].
    pub fn lease(key: impl AsRef<[u8]>, compare: Compare, lease: Option<LeaseId>) -> Self {
        Self { key: copy(key), compare, target: Target::Lease(lease) }
    }

    pub(crate) fn compares_value(&self) -> bool {
        matches!(self.target, Target::Value(_))
    }

    /// Tests the key's entry.
    ///
    /// A lease that came from a backup may have ended in the lost writes, so its holder's guards must fail.
    /// For a key on such a lease, the lease and the creation revision therefore equal no value.
    pub(crate) fn holds(&self, entry: Option<&Entry>, has_restored_lease: bool) -> bool {
        let number = |field: fn(&Entry) -> u64| entry.map_or(0, field);
        let order = match (&self.target, entry) {
            (Target::Value(_), None) => return false,
            (Target::Value(value), Some(entry)) => entry.value.cmp(value),
            (Target::Version(version), _) => number(|entry| entry.version).cmp(version),
            (Target::CreateRevision(revision), _) => number(|entry| entry.create_revision).cmp(revision),
            (Target::ModRevision(revision), _) => number(|entry| entry.mod_revision).cmp(revision),
            (Target::Lease(lease), _) => entry.and_then(|entry| entry.lease).cmp(lease),
        };
        let is_fenced =
            has_restored_lease && matches!(self.target, Target::CreateRevision(_) | Target::Lease(_));
        match self.compare {
            Compare::Equal => order.is_eq() && !is_fenced,
            Compare::NotEqual => order.is_ne() || is_fenced,
            Compare::Less => order.is_lt(),
            Compare::Greater => order.is_gt(),
        }
    }
}

/// An operation in a [`Txn`].
#[derive(Clone, PartialEq, Debug)]
pub struct Op {
    pub(crate) kind: Kind,
}

wire_struct!(Op { kind });

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Kind {
    Get(Keys),
    Put { key: Bytes, value: Bytes, lease: Option<LeaseId> },
    Delete(Keys),
}

wire_enum!(Kind { 0 => Get(keys), 1 => Put { key, value, lease }, 2 => Delete(keys), });

impl Op {
    /// Reads a key, a prefix or a range.
    pub fn get(keys: impl Into<Keys>) -> Self {
        Self { kind: Kind::Get(keys.into()) }
    }

    /// Puts a value. It takes the key off any lease.
    pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Self { kind: Kind::Put { key: copy(key), value: copy(value), lease: None } }
    }

    /// Puts a value that is deleted when the lease ends.
    pub fn put_with_lease(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: LeaseId) -> Self {
        Self { kind: Kind::Put { key: copy(key), value: copy(value), lease: Some(lease) } }
    }

    /// Deletes a key, a prefix or a range.
    pub fn delete(keys: impl Into<Keys>) -> Self {
        Self { kind: Kind::Delete(keys.into()) }
    }

    fn changes(&self, changed: &[u8]) -> bool {
        match &self.kind {
            Kind::Get(_) => false,
            Kind::Put { key, .. } => key == changed,
            Kind::Delete(keys) => keys.contains(changed),
        }
    }
}

/// What a [`Txn`] did.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
#[non_exhaustive]
pub struct TxnResult {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The store's revision afterwards.
    pub revision: Revision,
    /// One result for each operation of the branch that ran.
    pub results: Vec<OpResult>,
}

wire_struct!(TxnResult { succeeded, revision, results });

/// What an [`Op`] did.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
#[non_exhaustive]
pub struct OpResult {
    /// What a read found, in key order. Empty for a write.
    pub entries: Vec<Entry>,
    /// The number of keys that were read, put or deleted.
    pub count: u64,
}

wire_struct!(OpResult { entries, count });

fn copy(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}

pub(crate) const SMALL_PUT_BYTES: usize = 1 << 10;
