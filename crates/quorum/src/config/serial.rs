//! The serde form of [`Config`]. Its defaults depend on the view, so they cannot be derived.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_core::config::duration::option as duration;
use quorate_storage::KeyspaceId;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{AntiEntropy, AskFirst, Config, HandOff, HintLimits, Repair, Start};
use crate::{Keyspace, Manner, View};

macro_rules! optional_fields {
    ($($(#[$attribute:meta])* $name:ident: $type:ty,)*) => {
        #[derive(Deserialize, Serialize)]
        #[serde(rename = "Config", deny_unknown_fields)]
        struct Fields {
            node: NodeId,
            view: View,
            $(#[serde(default)] $(#[$attribute])* $name: Option<$type>,)*
        }

        /// `strategy` is code, so it is left out.
        impl Serialize for Config {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let Self { node, view, strategy: _, $($name,)* } = self.clone();
                Fields { node, view, $($name: Some($name),)* }.serialize(serializer)
            }
        }

        /// `node` and `view` are required. Missing fields and `strategy` are as in [`Config::new`].
        impl<'de> Deserialize<'de> for Config {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let fields = Fields::deserialize(deserializer)?;
                let default = Self::new(fields.node, fields.view);
                Ok(Self { $($name: fields.$name.unwrap_or(default.$name),)* ..default })
            }
        }
    };
}

optional_fields! {
    start: Start,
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

/// Writes the consistency mode. It fails for a keyspace with a merge function, which would be lost.
impl Serialize for Keyspace {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.merge {
            None => self.manner.serialize(serializer),
            Some(_) => Err(S::Error::custom(
                "a merge function cannot be serialized; add that keyspace after loading",
            )),
        }
    }
}

/// Reads a consistency mode, such as `"last_writer"`.
impl<'de> Deserialize<'de> for Keyspace {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Manner::deserialize(deserializer).map(|manner| Self { manner, merge: None })
    }
}
