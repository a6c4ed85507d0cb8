use std::mem::{Discriminant, discriminant};

use quorate_core::NodeId;

/// A log message about an event. It holds no keys or values.
pub(crate) enum Alarm {
    Warning(String),
    Error(String),
}

/// Tells the log what an operator must hear, even if nobody observes the events.
///
/// Of each kind the first, the second, the fourth and so on: a failover can lose thousands of writes at once.
pub(super) struct Alarms<E>(Vec<(Discriminant<E>, u64)>);

impl<E> Alarms<E> {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) fn hear(&mut self, node: NodeId, event: &E, alarm: Option<Alarm>) {
        let Some(alarm) = alarm else { return };
        let kind = discriminant(event);
        let known = self.0.iter().position(|(other, _)| *other == kind);
        let place = known.unwrap_or_else(|| {
            self.0.push((kind, 0));
            self.0.len() - 1
        });
        let count = &mut self.0[place].1;
        *count += 1;
        if count.is_power_of_two() {
            match alarm {
                Alarm::Warning(text) => tracing::warn!(%node, count, "{text}"),
                Alarm::Error(text) => tracing::error!(%node, count, "{text}"),
            }
        }
    }
}
