//! Reads and replays older data, mostly that of the example store from which this crate grew.
//!
//! That store's logs and snapshots are bincode, so the types here, and `State`, `Group`, `Process` and `Span`,
//! keep the order of their fields and variants.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_partition::{Catalog, PartitionId};
use quorate_raft::SerdeStateMachine;
use quorate_transport::codec::{Bincode, Codec};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::Shard;
use crate::state::metadata::{self, Group, Member, Metadata, State};
use crate::state::range::{Command, Contents, Handover, Range};
use crate::types::codec;
use crate::types::shard::{Entries, Writes};
use crate::types::span::Span;

#[derive(Deserialize)]
enum MetadataCommand {
    Join { node: u64, address: String, boot: u64 },
    Drain { node: u64 },
    Remove { node: u64 },
    Ready { group: u64 },
    Catalog(quorate_partition::Command),
}

#[derive(Deserialize)]
struct MetadataSnapshot {
    catalog: Option<Catalog>,
    nodes: BTreeMap<u64, (String, u64, State)>,
    groups: BTreeMap<PartitionId, Group>,
    last_id: u64,
}

#[derive(Deserialize)]
enum RangeCommand {
    Write(Writes),
    Freeze(u64, Bytes),
    Import(u64, Entries),
    Adopt(u64, Span),
    Release(u64),
}

#[derive(Deserialize)]
struct RangeSnapshot {
    keys: Option<Span>,
    epoch: u64,
    data: Entries,
    _bytes: u64,
    frozen: Option<Entries>,
    imported: Entries,
}

/// A state machine that also reads the example store's encoding.
pub(crate) trait ReadsReleased: SerdeStateMachine {
    fn released_command(bytes: &[u8]) -> Result<Self::Command, String>;

    fn released_snapshot(bytes: &[u8]) -> Result<Self, String>;
}

/// The first byte of the example store's snapshots.
pub(super) const RELEASED_SNAPSHOT: u8 = 1;

impl ReadsReleased for Metadata {
    fn released_command(bytes: &[u8]) -> Result<metadata::Command, String> {
        use metadata::Command;
        Ok(match decode(bytes)? {
            MetadataCommand::Join { node, address, boot } => {
                let zone = String::new();
                Command::Join {
                    node,
                    address,
                    zone,
                    boot,
                    replicas: REPLICAS,
                    version: 0,
                    is_new: false,
                    size: None,
                    is_leaving: false,
                }
            }
            MetadataCommand::Drain { node } => Command::Drain { node, is_closing: false },
            MetadataCommand::Remove { node } => Command::Remove { node },
            MetadataCommand::Ready { group } => Command::Ready { group },
            MetadataCommand::Catalog(command) => Command::Catalog(command),
        })
    }

    fn released_snapshot(bytes: &[u8]) -> Result<Self, String> {
        let MetadataSnapshot { catalog, nodes, groups, last_id } = decode(bytes)?;
        let member = |(address, boot, state)| Member::new(address, boot, state);
        let nodes = nodes.into_iter().map(|(id, node)| (id, member(node))).collect();
        Ok(Self { catalog, replicas: REPLICAS, nodes, groups, last_id, ..Self::default() })
    }
}

impl<S: Shard> ReadsReleased for Range<S> {
    fn released_command(bytes: &[u8]) -> Result<Command<S::Command>, String> {
        let released = S::RELEASED.ok_or(FOREIGN)?;
        Ok(match decode(bytes)? {
            RangeCommand::Write(writes) => {
                let key = writes.first().map(|(key, _)| key.clone()).unwrap_or_default();
                Command::Apply { key, ticket: None, command: (released.write)(writes) }
            }
            RangeCommand::Freeze(epoch, start) => Command::Handover(epoch, Handover::Freeze(start)),
            RangeCommand::Import(epoch, entries) => {
                Command::Handover(epoch, Handover::ImportEntries(entries))
            }
            RangeCommand::Adopt(epoch, keys) => Command::Handover(epoch, Handover::AdoptEntries(keys)),
            RangeCommand::Release(epoch) => Command::Handover(epoch, Handover::Release),
        })
    }

    fn released_snapshot(bytes: &[u8]) -> Result<Self, String> {
        let released = S::RELEASED.ok_or(FOREIGN)?;
        let mut range = Self::default();
        let RangeSnapshot { keys, epoch, data, frozen, imported, .. } = decode(bytes)?;
        range.keys = keys;
        range.epoch = epoch;
        range.imported_entries = imported;
        range.contents.state = (released.state)(data);
        if let Some(entries) = frozen {
            range.keep_frozen(codec::encode(&Contents::of((released.state)(entries)))?);
        }
        Ok(range)
    }
}

/// The rules by which a range replays older entries.
impl<S: Shard> Range<S> {
    /// Whether the state may hold writes of the example store, whose commands have no sessions.
    pub(super) fn has_released_entries(&self) -> bool {
        S::RELEASED.is_some() && self.contents.state.bytes() > 0
    }

    /// The example store's `Import`, which has entries instead of a page of an encoded state.
    pub(super) fn import_released(&mut self, entries: Entries) {
        self.imported_entries.extend(entries);
    }

    /// The example store's `Adopt`, which starts to serve those entries.
    pub(super) fn adopt_released(&mut self, epoch: u64, keys: &Span) -> Result<(), String> {
        let released = S::RELEASED.ok_or("this type has no entries")?;
        let state = (released.state)(std::mem::take(&mut self.imported_entries));
        self.adopt(keys, Contents::of(state), None);
        self.epoch = epoch;
        Ok(())
    }

    /// An older log records no application version for a frozen or imported state. Such a state has the
    /// `version` of the range before its next migration.
    pub(super) fn fill_missing_versions(&mut self, version: u32) {
        if self.frozen.is_some() {
            self.frozen_version.get_or_insert(version);
        }
        for page in &mut self.imported {
            page.version.get_or_insert(version);
        }
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    Bincode { limit: Bincode::LIMIT_MAX }.decode(bytes).map_err(|error| error.to_string())
}

const REPLICAS: usize = 3;
const FOREIGN: &str = "the log belongs to another program";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_core::schema::Dropped;
    use quorate_raft::ApplyContext;
    use quorate_raft::state_machine::Command as _;

    use super::*;
    use crate::protocol::{self, Request};
    use crate::state::machine::Entry;
    use crate::{Context, Released};

    #[derive(Default, serde::Serialize, Deserialize)]
    struct Keys(BTreeMap<Bytes, Bytes>);

    impl Shard for Keys {
        type Command = ();
        type Response = ();
        type Query = ();
        type Answer = Vec<Bytes>;

        const RELEASED: Option<Released<Self>> =
            Some(Released { state: |it| Self(it.into_iter().collect()), write: drop });

        fn apply(&mut self, _: &[u8], (): (), _: &Context<'_>) {}

        fn query(&self, _: &[u8], (): (), _: &Context<'_>) -> Vec<Bytes> {
            self.0.keys().cloned().collect()
        }

        fn split(&mut self, at: &[u8]) -> Self {
            Self(self.0.split_off(at))
        }

        fn merge(&mut self, right: Self) {
            self.0.extend(right.0);
        }

        fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
            self.0.keys().map(|key| (key, 1))
        }
    }

    fn numbers(numbers: &[u64]) -> Vec<u8> {
        numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
    }

    /// The metadata group takes a snapshot too rarely for the stored directories to have one.
    #[test]
    fn the_released_layout_of_the_metadata_is_read() {
        let nodes = [&numbers(&[1, 2, 1])[..], b"a", &numbers(&[3]), &[1, 0, 0, 0]].concat();
        let groups = [&numbers(&[1, 4, 5])[..], &[1], &numbers(&[6, 7, 1, 8, 9])].concat();
        assert_eq!(
            format!(
                "{:?}",
                Metadata::released_snapshot(&[&[0][..], &nodes, &groups, &numbers(&[10])].concat())
            ),
            "Ok(Metadata { catalog: None, replicas: 3, nodes: {2: Member { address: \"a\", zone: \"\", boot: 3, state: Draining, \
             health: Up, version: 0, without_vote: {}, is_closing: false, silence: 0ns, is_new: false, voters: {}, \
             size: None, is_leaving: false, is_forgotten: false }}, \
             groups: {PartitionId(4): Group { id: 5, bootstrapper: Some(Process { node: 6, boot: 7 }), replicas: \
             {8: 9} }}, last_id: 10, version: 0, in_place: {}, \
             recoveries: Recoveries { metadata: None, skipped: [], needs_survey: false, ranges: {}, excused: {}, spares: {}, salvaged: {} }, restore: None, \
             awaits_restore: false })"
        );
    }

    #[test]
    fn a_split_that_the_released_program_left_unfinished_is_completed() {
        let text = |text: &str| [&numbers(&[text.len() as u64]), text.as_bytes()].concat();
        let entry = |key| [numbers(&[1]), text(key), text("value")].concat();
        let source = [
            vec![1],
            text(""),
            vec![1],
            text("m"),
            numbers(&[2]),
            entry("a"),
            numbers(&[6]),
            vec![1],
            entry("x"),
            numbers(&[0]),
        ];
        let source =
            Range::<Keys>::released_snapshot(&source.concat()).expect("the layout is that of the release");
        let target = [vec![0], numbers(&[0, 0, 0]), vec![0], entry("x")];
        let mut target =
            Range::<Keys>::released_snapshot(&target.concat()).expect("the layout is that of the release");
        let page = source.export(2, 0, 1 << 20).expect("the keys are frozen");
        let adopt = Handover::Adopt { keys: Span { start: "m".into(), end: None }, digest: page.digest };
        for handover in [Handover::Import(page), adopt] {
            target.apply(Command::Handover(2, handover), &ApplyContext::default());
        }
        let now = quorate_raft::state_machine::QueryContext::new(std::time::SystemTime::UNIX_EPOCH);
        assert_eq!(
            [source.query(b"a", (), &now), target.query(b"x", (), &now)],
            [Some(vec!["a".into()]), Some(vec!["x".into()])]
        );
        assert!(source.query(b"x", (), &now).is_none() && target.imported_entries.is_empty());
    }

    proptest! {
        #[test]
        fn damaged_bytes_do_not_panic(bytes in prop::collection::vec(prop_oneof![0..5u8, any::<u8>()], 0..60), at: prop::sample::Index) {
            let _ = (Entry::<Metadata>::decode_slice(&bytes), Entry::<Range<Keys>>::decode_slice(&bytes));
            let _ = (Metadata::released_snapshot(&bytes), Range::<Keys>::released_snapshot(&bytes));
            let _ = Range::<Keys>::founded(&bytes, &mut Dropped::default());
            let request = Request::Act(1, protocol::Action::HandOver(2, Handover::Freeze("key".into())));
            let mut request = codec::encode(&request).expect("it is plain data").to_vec();
            *at.get_mut(&mut request) = bytes.first().copied().unwrap_or(0);
            let _ = codec::decode::<Request>(&request);
        }
    }
}
