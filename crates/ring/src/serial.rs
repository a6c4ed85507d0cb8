//! serde support for the types that cannot derive it.

use std::fmt::Display;

use serde::de::Error as _;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::hash::PlacementId;
use crate::{Error, HashRing, Ring, RingConfig};

#[derive(Serialize, Deserialize)]
#[serde(rename = "HashRing", deny_unknown_fields)]
struct Stored<N> {
    #[serde(default)]
    config: RingConfig,
    nodes: Vec<Member<N>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map with `node` and an optional `weight`")]
struct Member<N> {
    node: N,
    #[serde(default = "default_weight")]
    weight: u32,
}

impl<N> Stored<N> {
    /// A short input can describe a huge ring. Serialization has the same limit, so that its output can be
    /// read.
    fn check_size(&self) -> Result<(), Error> {
        let per_weight = u64::from(self.config.points_per_weight);
        let points = self.nodes.iter().map(|member| u64::from(member.weight) * per_weight);
        let points = points.fold(0, u64::saturating_add);
        let max = Ring::DECODED_POINTS_MAX;
        if points > max { Err(Error::TooManyPoints { points, max }) } else { Ok(()) }
    }
}

impl<N: Serialize> Serialize for HashRing<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let nodes = self.nodes().map(|(node, weight)| Member { node, weight }).collect();
        let stored = Stored { config: self.ring().config(), nodes };
        stored.check_size().map_err(S::Error::custom)?;
        stored.serialize(serializer)
    }
}

impl<'de, N: Deserialize<'de> + Display> Deserialize<'de> for HashRing<N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = Stored::<N>::deserialize(deserializer)?;
        stored.check_size().map_err(D::Error::custom)?;
        let Stored { config, nodes } = stored;
        Self::with_config(config, nodes.into_iter().map(|member| (member.node, member.weight)))
            .map_err(D::Error::custom)
    }
}

/// Serializes as the [name](PlacementId::name).
impl Serialize for PlacementId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for PlacementId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        name.parse().map_err(|error| D::Error::custom(format_args!("{error} (got {name:?})")))
    }
}

const fn default_weight() -> u32 {
    1
}
