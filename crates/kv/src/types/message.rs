//! Commands, queries, their replies and the change feed's events. The log stores commands, and sessions store
//! replies.

#[cfg(test)]
mod frozen;

use std::time::Duration;

use bytes::Bytes;
use quorate_raft::state_machine::hooks::CommandHooks;
use quorate_raft::state_machine::{self, CommandError};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::types::error::{ClientError, Error, Refusal};
use crate::types::lease_info::LeaseInfo;
use crate::types::txn::{ReadOnlyTxn, TxnResult};
use crate::types::wire::{self, Packed, Reader, Wire, wire_enum, wire_struct};
use crate::{Change, Entry, Keys, LeaseId, Limits, Revision, Txn, Usage};

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Command {
    Txn(Txn),
    Grant(Duration),
    Renew(LeaseId),
    Inspect(LeaseId),
    Revoke(LeaseId),
    SetLimits(Limits),
    /// Advances the clock.
    Tick,
    /// Drops a part of the history that is before this revision or over its limit.
    Compact(Revision),
    /// Moves the revision past all earlier ones, once for each restore or recovery.
    Advance {
        recovery: u64,
        /// The cluster has served since then, so its leases are in use.
        keeps_leases: bool,
    },
    /// Sets the limits that it names, and keeps the others.
    ChangeLimits {
        bytes_max: Option<u64>,
        history_bytes_max: Option<u64>,
    },
    /// Transactions that [put one small value](Txn::is_small_put), each in a revision of its own.
    Batch(Packed),
    /// A job's `Txn`, which a full store [takes too](crate::manual::operations#capacity).
    ExemptTxn(Txn),
    /// A job's `Grant`, likewise.
    ExemptGrant(Duration),
    /// Notes the current revision, and asks which revision was current this long ago.
    SampleRevision(Duration),
    /// A `Renew` of each of these leases.
    RenewEach(Packed),
}

wire_enum!(Command {
    0 => Txn(txn), 1 => Grant(ttl), 2 => Renew(lease), 3 => Inspect(lease), 4 => Revoke(lease), 5 => SetLimits(limits),
    6 => Tick, 7 => Compact(before), 8 => Advance { recovery, keeps_leases },
    9 => ChangeLimits { bytes_max, history_bytes_max }, 10 => Batch(txns), 11 => ExemptTxn(txn), 12 => ExemptGrant(ttl),
    13 => SampleRevision(age), 14 => RenewEach(leases),
});

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Query {
    Get(Bytes),
    Range {
        keys: Keys,
        revision: Option<Revision>,
        limit: u64,
    },
    /// The changes from a revision, and within that from a key.
    History {
        keys: Keys,
        from: (Revision, Bytes),
    },
    Usage,
    /// `Range`, with the store's revision.
    Scan {
        keys: Keys,
        revision: Option<Revision>,
        limit: u64,
        has_values: bool,
        /// Leaves out the entries that were put after it.
        put_by: Revision,
    },
    /// `History`, with the previous entries.
    Replacements {
        keys: Keys,
        from: (Revision, Bytes),
    },
    /// `Replacements`, with only the changes that replaced what a key had at `revision`, and without their
    /// new entries.
    Originals {
        keys: Keys,
        from: (Revision, Bytes),
        revision: Revision,
        has_values: bool,
    },
    /// A `Get` of each of these keys.
    Batch(Packed),
    /// The leases from this ID on.
    Leases(LeaseId),
    /// The replicated clock at the last command.
    Clock,
    /// The next step of a count. A server of the previous release does not decode it.
    Count {
        keys: Keys,
        earlier: Option<Tally>,
    },
    /// Nor does it decode this.
    Txn(ReadOnlyTxn),
    /// `Scan`, with a larger page. A server of the previous release does not decode it.
    LargeScan {
        keys: Keys,
        revision: Option<Revision>,
        limit: u64,
        has_values: bool,
        put_by: Revision,
    },
}

wire_enum!(Query {
    0 => Get(key), 1 => Range { keys, revision, limit }, 2 => History { keys, from }, 3 => Usage,
    4 => Scan { keys, revision, limit, has_values, put_by }, 5 => Replacements { keys, from },
    6 => Originals { keys, from, revision, has_values }, 7 => Batch(keys), 8 => Leases(first), 9 => Clock,
    10 => Count { keys, earlier }, 11 => Txn(txn),
    12 => LargeScan { keys, revision, limit, has_values, put_by },
});

/// How far a count has come.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Tally {
    pub(crate) count: u64,
    /// The first key that it has not reached, or `None` at the end.
    pub(crate) uncounted: Option<Bytes>,
    /// The revision and the key of the first change that `count` does not reflect.
    pub(crate) from: (Revision, Bytes),
}

wire_struct!(Tally { count, uncounted, from });

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ScanPage {
    /// The store's revision.
    pub(crate) current: Revision,
    pub(crate) entries: Vec<Entry>,
    /// Where to continue.
    pub(crate) next: Option<Bytes>,
}

impl Wire for ScanPage {
    fn write(&self, out: &mut Vec<u8>) {
        // A buffer that grows step by step would copy the page again.
        out.reserve(self.entries.iter().map(|entry| entry.key.len() + entry.value.len() + 32).sum());
        self.current.write(out);
        self.entries.write(out);
        self.next.write(out);
    }

    fn read(reader: &mut Reader) -> Result<Self, quorate_core::wire::Error> {
        Ok(Self { current: Wire::read(reader)?, entries: Wire::read(reader)?, next: Wire::read(reader)? })
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct HistoryPage {
    /// The store's revision.
    pub(crate) current: Revision,
    pub(crate) changes: Vec<Change>,
    pub(crate) next: Option<(Revision, Bytes)>,
}

impl HistoryPage {
    /// The first revision that is not whole yet, and the first key that it lacks.
    pub(crate) fn end(&self) -> (Revision, Bytes) {
        self.next.clone().unwrap_or((self.current.saturating_add(1), Bytes::new()))
    }
}

/// Unlike a list of changes alone, it has their previous entries.
impl Wire for HistoryPage {
    fn write(&self, out: &mut Vec<u8>) {
        self.current.write(out);
        self.changes.write(out);
        self.changes.iter().for_each(|change| change.previous.write(out));
        self.next.write(out);
    }

    fn read(reader: &mut Reader) -> Result<Self, quorate_core::wire::Error> {
        let (current, mut changes): (_, Vec<Change>) = Wire::read(reader)?;
        for change in &mut changes {
            change.previous = Wire::read(reader)?;
        }
        Ok(Self { current, changes, next: Wire::read(reader)? })
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Reply {
    Refused(Refusal),
    Done,
    Txn(TxnResult),
    Lease {
        id: LeaseId,
        remaining: Duration,
    },
    Entry(Option<Entry>),
    /// `next` is where to continue.
    Range {
        revision: Revision,
        entries: Vec<Entry>,
        next: Option<Bytes>,
    },
    History {
        revision: Revision,
        changes: Vec<Change>,
        next: Option<(Revision, Bytes)>,
    },
    Usage(Usage),
    Scan(ScanPage),
    Replacements(HistoryPage),
    /// The replies to the first calls of a batch. The others were not done.
    Batch(Packed),
    Leases {
        leases: Vec<LeaseInfo>,
        next: Option<LeaseId>,
    },
    Clock(Duration),
    Revision(Revision),
    Count(Tally),
}

wire_enum!(Reply {
    0 => Refused(refusal),
    1 => Done,
    2 => Txn(result),
    3 => Lease { id, remaining },
    4 => Entry(entry),
    5 => Range { revision, entries, next },
    6 => History { revision, changes, next },
    7 => Usage(usage),
    8 => Scan(page),
    9 => Replacements(page),
    10 => Batch(replies),
    11 => Leases { leases, next },
    12 => Clock(time),
    13 => Revision(revision),
    14 => Count(tally),
});

#[derive(Clone, PartialEq, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all events are changes")]
pub(crate) enum Event {
    Change(Change),
    /// Tells the watches of quiet keys that they are current, so that they do not need old history after a
    /// gap.
    Progress(Revision),
}

wire_enum!(Event { 0 => Change(change), 1 => Progress(revision), });

/// An entry repeats the key and the revision, so only a deletion spells them out.
impl Wire for Change {
    fn write(&self, out: &mut Vec<u8>) {
        self.entry.write(out);
        if self.entry.is_none() {
            (self.key.clone(), self.revision).write(out);
        }
    }

    fn read(reader: &mut Reader) -> Result<Self, quorate_core::wire::Error> {
        let entry = Option::<Entry>::read(reader)?;
        let (key, revision) = match &entry {
            Some(entry) => (entry.key.clone(), entry.mod_revision),
            None => Wire::read(reader)?,
        };
        Ok(Self { key, revision, entry, previous: None })
    }
}

/// Defines an opaque type for Raft's traits. Serde sees it as bytes.
macro_rules! opaque {
    ($($name:ident($inner:ty),)*) => {$(
        #[derive(Clone, Debug)]
        pub struct $name(pub(crate) $inner);

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_bytes(&wire::encode_with(|out| self.0.write(out)))
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                wire::decode(Bytes::deserialize(deserializer)?).map(Self).map_err(de::Error::custom)
            }
        }

        impl state_machine::Command for $name {
            const HOOKS: CommandHooks<Self> =
                CommandHooks { is_short_lived: true, is_canonical: true, ..CommandHooks::PLAIN };

            fn encode(&self) -> Result<Bytes, CommandError> {
                Ok(wire::encode(&self.0))
            }

            fn decode(bytes: Bytes) -> Result<Self, CommandError> {
                wire::decode(bytes).map(Self).map_err(|error| CommandError(error.to_string()))
            }
        }
    )*};
}

opaque! {
    StoreCommand(Command),
    StoreQuery(Query),
    StoreReply(Reply),
    StoreEvent(Event),
}

/// The encoding of the command that puts one key without a lease, made without copying the key and the value
/// twice.
pub(crate) fn encode_put(key: &[u8], value: &[u8]) -> Bytes {
    let write = |out: &mut Vec<u8>| {
        // `Command::Txn`.
        out.push(0);
        write_put(key, value, out);
    };
    wire::encode_with(write).into_bytes()
}

/// Writes the transaction of that command.
pub(crate) fn write_put(key: &[u8], value: &[u8], out: &mut Vec<u8>) {
    // No condition, one operation, and `Kind::Put`.
    out.extend_from_slice(&[0, 1, 1]);
    wire::write_bytes(key, out);
    wire::write_bytes(value, out);
    // No lease, and no operation in the other branch.
    out.extend_from_slice(&[0, 0]);
}

pub(crate) fn accepted(StoreReply(reply): StoreReply) -> Result<Reply, Error> {
    if let Reply::Refused(refusal) = reply { Err(refusal.into()) } else { Ok(reply) }
}

/// The outcome is unknown, because the server is not the store that the client takes it for.
pub(crate) fn unexpected(reply: &Reply) -> Error {
    let cause = format!("the server's reply is of another kind ({:?})", std::mem::discriminant(reply));
    ClientError::Indeterminate(cause).into()
}

/// The replies to this many puts fit the 512 bytes that a session never drops. Replicas replay their logs
/// with it, so it cannot change.
pub(crate) const BATCH_CALLS_MAX: usize = 32;
/// Of the requests.
pub(crate) const BATCH_BYTES_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::txn::Compare;
    use crate::{Condition, Op};

    fn txn(key: &[u8], number: u64) -> Command {
        let txn = Txn::new().when(Condition::mod_revision(key, Compare::Less, number));
        Command::Txn(
            txn.then(Op::put_with_lease(key, "v", number.into())).otherwise(Op::delete(Keys::prefix(key))),
        )
    }

    proptest! {
        #[test]
        fn messages_decode_to_themselves_and_cut_ones_do_not(key: Vec<u8>, number: u64, cut in 1..20usize) {
            let command = txn(&key, number);
            let key = Bytes::from(key);
            let encoded = wire::encode(&command);
            prop_assert!(wire::decode::<Command>(encoded.slice(..encoded.len().saturating_sub(cut))).is_err());
            prop_assert_eq!(wire::decode(encoded), Ok(command));
            let changes = vec![Change { key: key.clone(), revision: number, entry: None, previous: None }];
            let reply = Reply::History { revision: number, changes, next: Some((number, key)) };
            prop_assert_eq!(wire::decode(wire::encode(&reply)), Ok(reply));
        }

        #[test]
        fn a_lone_put_is_encoded_as_its_transaction(key: Vec<u8>, value: Vec<u8>) {
            let command = Command::Txn(Txn::new().then(Op::put(&key, &value)));
            prop_assert_eq!(encode_put(&key, &value), wire::encode(&command));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(rest in proptest::collection::vec(prop_oneof![0..16u8, any::<u8>()], 0..40)) {
            let bytes = Bytes::from([&[1][..], &rest].concat());
            let _ = (wire::decode::<Command>(bytes.clone()), wire::decode::<Query>(bytes.clone()));
            prop_assert!(Packed(bytes.clone()).items().map(|item| 1 + item.len()).sum::<usize>() <= bytes.len());
            let _ = (wire::decode::<Reply>(bytes.clone()), wire::decode::<Event>(bytes));
        }
    }

    #[test]
    fn the_layouts_of_queries_answers_and_events_are_frozen() {
        fn frozen<T: Wire + PartialEq + std::fmt::Debug>(value: T, bytes: &'static [u8]) {
            assert_eq!(wire::encode(&value), bytes);
            assert_eq!(wire::decode(bytes.into()), Ok(value));
        }
        let key = || Bytes::from("k");
        let keys = || Keys::range("p", "q");
        frozen(Query::Get(key()), b"\x01\0\x01k");
        frozen(
            Query::Range { keys: keys(), revision: Some(7), limit: 9 },
            b"\x01\x01\x01p\x01\x01q\x01\x07\x09",
        );
        frozen(Query::History { keys: keys(), from: (7, key()) }, b"\x01\x02\x01p\x01\x01q\x07\x01k");
        frozen(Query::Usage, b"\x01\x03");
        frozen(
            Query::Originals { keys: keys(), from: (7, key()), revision: 6, has_values: false },
            b"\x01\x06\x01p\x01\x01q\x07\x01k\x06\0",
        );

        let value = "v".into();
        let lease = Some(5.into());
        let entry = Entry { key: key(), value, create_revision: 3, mod_revision: 4, version: 2, lease };
        let change = |entry| Change { key: key(), revision: 4, entry, previous: None };
        frozen(Event::Change(change(Some(entry.clone()))), b"\x01\0\x01\x01k\x01v\x03\x04\x02\x01\x05");
        frozen(Event::Change(change(None)), b"\x01\0\0\x01k\x04");
        frozen(Event::Progress(300), b"\x01\x01\xac\x02");

        let tally = Tally { count: 5, uncounted: Some(key()), from: (7, Bytes::new()) };
        frozen(Reply::Count(tally.clone()), b"\x01\x0e\x05\x01\x01k\x07\0");
        frozen(
            Query::Count { keys: keys(), earlier: Some(tally) },
            b"\x01\x0a\x01p\x01\x01q\x01\x05\x01\x01k\x07\0",
        );
        let txn = |op| Query::Txn(ReadOnlyTxn(Txn::new().otherwise(op)));
        frozen(txn(Op::get(keys())), b"\x01\x0b\0\0\x01\0\x01p\x01\x01q");
        assert!(wire::decode::<Query>(wire::encode(&txn(Op::delete(keys())))).is_err());
        frozen(Query::Clock, b"\x01\x09");
        frozen(Reply::Clock(Duration::from_nanos(7)), b"\x01\x0c\x07");
        frozen(Reply::Revision(7), b"\x01\x0d\x07");
        frozen(Query::Leases(5.into()), b"\x01\x08\x05");
        let ttl = Duration::from_nanos(7);
        let remaining = Duration::from_nanos(6);
        let leases = vec![LeaseInfo { id: 5.into(), ttl, remaining, keys: vec![key()] }];
        frozen(Reply::Leases { leases, next: Some(9.into()) }, b"\x01\x0b\x01\x05\x07\x06\x01\x01k\x01\x09");
        frozen(Reply::Entry(None), b"\x01\x04\0");
        let mut items = Vec::new();
        Packed::push(&key(), &mut items);
        let packed = Packed(items.into());
        frozen(Query::Batch(packed.clone()), b"\x01\x07\x04\x03\x01\x01k");
        frozen(Reply::Batch(packed.clone()), b"\x01\x0a\x04\x03\x01\x01k");
        frozen(Command::RenewEach(packed.clone()), b"\x01\x0e\x04\x03\x01\x01k");
        frozen(Command::Batch(packed), b"\x01\x0a\x04\x03\x01\x01k");
        frozen(
            Query::Scan { keys: keys(), revision: None, limit: 9, has_values: true, put_by: 7 },
            b"\x01\x04\x01p\x01\x01q\0\x09\x01\x07",
        );
        frozen(
            Query::LargeScan { keys: keys(), revision: None, limit: 9, has_values: true, put_by: 7 },
            b"\x01\x0c\x01p\x01\x01q\0\x09\x01\x07",
        );
        frozen(Query::Replacements { keys: keys(), from: (7, key()) }, b"\x01\x05\x01p\x01\x01q\x07\x01k");
        frozen(
            Reply::Scan(ScanPage { current: 7, entries: Vec::new(), next: Some(key()) }),
            b"\x01\x08\x07\0\x01\x01k",
        );
        let changes = vec![Change { previous: Some(entry.clone()), ..change(None) }];
        let page = Reply::Replacements(HistoryPage { current: 7, changes, next: None });
        frozen(page, b"\x01\x09\x07\x01\0\x01k\x04\x01\x01k\x01v\x03\x04\x02\x01\x05\0");
        let range = Reply::Range { revision: 7, entries: vec![entry], next: Some(key()) };
        frozen(range, b"\x01\x05\x07\x01\x01k\x01v\x03\x04\x02\x01\x05\x01\x01k");
        let history = Reply::History { revision: 7, changes: vec![change(None)], next: Some((5, key())) };
        frozen(history, b"\x01\x06\x07\x01\0\x01k\x04\x01\x05\x01k");
        let limits = Limits { bytes_max: 8, history_bytes_max: 9 };
        let usage =
            Usage { revision: 2, oldest_revision: 1, keys: 3, leases: 4, bytes: 5, history_bytes: 6, limits };
        frozen(Reply::Usage(usage), b"\x01\x07\x02\x01\x03\x04\x05\x06\x08\x09");
    }

    #[test]
    fn the_layout_of_commands_is_frozen() {
        let expected =
            b"\x01\x00\x01\x01a\x03\xac\x02\x02\x01\x01\x01a\x01v\x01\xac\x02\x01\x02\x01a\x01\x01b";
        assert_eq!(wire::encode(&txn(b"a", 300)), expected[..]);
        let limits = Limits::default().with_bytes_max(1).with_history_bytes_max(2);
        let lease = LeaseId::from(7);
        let ttl = Duration::from_nanos(7);
        let others =
            [Command::Grant(ttl), Command::Renew(lease), Command::Inspect(lease), Command::Revoke(lease)];
        let encoded = others
            .iter()
            .chain(&[
                Command::SetLimits(limits),
                Command::Tick,
                Command::Compact(7),
                Command::Advance { recovery: 7, keeps_leases: true },
            ])
            .flat_map(wire::encode)
            .collect::<Vec<_>>();
        assert_eq!(encoded, [1, 1, 7, 1, 2, 7, 1, 3, 7, 1, 4, 7, 1, 5, 1, 2, 1, 6, 1, 7, 7, 1, 8, 7, 1]);
        let change = Command::ChangeLimits { bytes_max: None, history_bytes_max: Some(7) };
        assert_eq!(wire::encode(&change), [1, 9, 0, 1, 7][..]);
    }
}
