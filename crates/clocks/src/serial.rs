//! serde support, in the forms that `quorate-causality` gives its own types.

use quorate_causality::{by_bytes, by_text};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::bounded::Interval;
use crate::causal::{CausalMessage, Missing};
use crate::hybrid::UniqueStamp;
use crate::lamport::LamportStamp;
use crate::{Dot, IntervalTreeClock, LamportClock, VersionVector};

by_bytes!(deserialize_bytes: LamportStamp, LamportClock, Interval, Missing);
by_bytes!(deserialize_byte_buf: IntervalTreeClock);
by_text!(UniqueStamp);

#[derive(Serialize)]
#[serde(rename = "CausalMessage")]
struct MessageOut<'a, T> {
    dot: Dot,
    clock: &'a VersionVector,
    payload: &'a T,
}

#[derive(Deserialize)]
#[serde(rename = "CausalMessage", deny_unknown_fields)]
struct MessageIn<T> {
    dot: Dot,
    clock: VersionVector,
    payload: T,
}

/// Dot, clock and payload.
#[cfg_attr(docsrs, doc(cfg(feature = "serde")))]
impl<T: Serialize> Serialize for CausalMessage<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        MessageOut { dot: self.dot(), clock: self.clock(), payload: &self.payload }.serialize(serializer)
    }
}

#[cfg_attr(docsrs, doc(cfg(feature = "serde")))]
impl<'de, T: Deserialize<'de>> Deserialize<'de> for CausalMessage<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let MessageIn { dot, clock, payload } = MessageIn::deserialize(deserializer)?;
        let message = Self::new(dot.actor(), clock, payload).filter(|message| message.dot() == dot);
        message.ok_or_else(|| {
            D::Error::custom(format_args!(
                "causal message's dot {dot} does not match its sender's clock entry"
            ))
        })
    }
}
