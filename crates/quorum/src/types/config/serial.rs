//! The serde form of [`Config`]. Its defaults depend on the view, so they cannot be derived.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::config::duration::option as duration;
use quorate_core::{NodeId, serde_config};
use quorate_storage::KeyspaceId;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{AntiEntropy, AskFirst, Config, HandOff, HintLimits, Repair, Start};
use crate::types::keyspace::{DataType, Keyspace, Kind, Manner};
use crate::types::view::View;

serde_config! {
    Config::new(node: NodeId, view: View) except { strategy, duplicate_keyspace } {
        start: Start,
        #[serde(deserialize_with = "keyspaces::deserialize")]
        keyspaces: BTreeMap<KeyspaceId, Keyspace>,
        repair: Repair,
        hand_off: HandOff,
        hints: HintLimits,
        ask: AskFirst,
        #[serde(with = "duration")]
        resend_after: Duration,
        #[serde(with = "duration")]
        operation_max: Duration,
        operations_max: usize,
        requests_max: usize,
        value_bytes_max: usize,
        record_bytes_max: usize,
        siblings_max: usize,
        #[serde(with = "duration")]
        drift_max: Duration,
        #[serde(with = "nullable")]
        anti_entropy: Option<AntiEntropy>,
        #[serde(with = "duration")]
        tombstones_after: Duration,
        fill_bytes_per_second: u64,
        fill_bytes_max: u32,
    }
}

/// Accepts a keyspace's name in place of its ID, and refuses two keyspaces with one ID.
mod keyspaces {
    use std::fmt;

    use quorate_storage::internal::keyspace_names;
    use serde::de::{Error, MapAccess, Visitor};

    use super::{BTreeMap, Deserialize, Deserializer, Keyspace, KeyspaceId};

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<BTreeMap<KeyspaceId, Keyspace>>, D::Error> {
        Ok(Option::<Keyspaces>::deserialize(deserializer)?.map(|keyspaces| keyspaces.0))
    }

    #[derive(Default)]
    struct Keyspaces(BTreeMap<KeyspaceId, Keyspace>);

    impl<'de> Deserialize<'de> for Keyspaces {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            deserializer.deserialize_map(Self::default())
        }
    }

    impl<'de> Visitor<'de> for Keyspaces {
        type Value = Self;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a map of keyspaces")
        }

        fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
            while let Some((IdOrName(id), keyspace)) = entries.next_entry()? {
                if self.0.insert(id, keyspace).is_some() {
                    return Err(A::Error::custom(format_args!(
                        "two keyspaces have the ID of {}; give the newer one another name or number",
                        keyspace_names::describe(id)
                    )));
                }
            }
            Ok(self)
        }
    }

    struct IdOrName(KeyspaceId);

    impl<'de> Deserialize<'de> for IdOrName {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            if deserializer.is_human_readable() {
                return deserializer.deserialize_any(IdOrNameVisitor).map(Self);
            }
            KeyspaceId::deserialize(deserializer).map(Self)
        }
    }

    struct IdOrNameVisitor;

    impl Visitor<'_> for IdOrNameVisitor {
        type Value = KeyspaceId;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a keyspace's name or 32-bit ID")
        }

        fn visit_u64<E: Error>(self, id: u64) -> Result<KeyspaceId, E> {
            u32::try_from(id).map(KeyspaceId::new).map_err(|_| E::custom("a keyspace ID must fit 32 bits"))
        }

        fn visit_i64<E: Error>(self, id: i64) -> Result<KeyspaceId, E> {
            self.visit_u64(u64::try_from(id).unwrap_or(u64::MAX))
        }

        /// The keys of a JSON or TOML map are text, so digits are an ID.
        fn visit_str<E: Error>(self, text: &str) -> Result<KeyspaceId, E> {
            match text.parse() {
                Ok(id) => self.visit_i64(id),
                Err(_) => Ok(text.into()),
            }
        }
    }
}

/// Tells a null, which turns anti-entropy off, from a missing field.
mod nullable {
    use super::{AntiEntropy, Deserialize, Deserializer, Serialize, Serializer};

    type Field = Option<Option<AntiEntropy>>;

    pub(super) fn serialize<S: Serializer>(field: &Field, serializer: S) -> Result<S::Ok, S::Error> {
        field.flatten().serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Field, D::Error> {
        Option::deserialize(deserializer).map(Some)
    }
}

/// The serde form of a [`Keyspace`]. Saved configs depend on its name and on the order of its variants.
#[derive(Deserialize, Serialize)]
#[serde(rename = "Manner", rename_all = "snake_case")]
enum KeyspaceName {
    Causal,
    LastWriter,
    Register,
    Consensus,
    Set,
    Map,
    Counter,
}

/// Writes the consistency mode or data type. It fails for a keyspace with a merge function, which would be
/// lost.
impl Serialize for Keyspace {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let name = match self.kind() {
            Kind::Plain(_) if self.merge().is_some() => {
                return Err(S::Error::custom(
                    "a merge function cannot be serialized; add that keyspace after loading",
                ));
            }
            Kind::Plain(Manner::Causal) => KeyspaceName::Causal,
            Kind::Plain(Manner::LastWriter) => KeyspaceName::LastWriter,
            Kind::Plain(Manner::Register) => KeyspaceName::Register,
            Kind::Plain(Manner::Consensus) => KeyspaceName::Consensus,
            Kind::Crdt(DataType::Set) => KeyspaceName::Set,
            Kind::Crdt(DataType::Map) => KeyspaceName::Map,
            Kind::Crdt(DataType::Counter) => KeyspaceName::Counter,
        };
        name.serialize(serializer)
    }
}

/// Reads a consistency mode or data type, such as `"last_writer"` or `"set"`.
impl<'de> Deserialize<'de> for Keyspace {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match KeyspaceName::deserialize(deserializer)? {
            KeyspaceName::Causal => Self::CAUSAL,
            KeyspaceName::LastWriter => Self::LAST_WRITER,
            KeyspaceName::Register => Self::REGISTER,
            KeyspaceName::Consensus => Self::CONSENSUS,
            KeyspaceName::Set => Self::SET,
            KeyspaceName::Map => Self::MAP,
            KeyspaceName::Counter => Self::COUNTER,
        })
    }
}
