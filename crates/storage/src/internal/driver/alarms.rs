use std::fmt::Debug;
use std::mem::{Discriminant, discriminant};

use quorate_core::NodeId;

use crate::internal::LOG_TARGET;

/// A log message about an event. It holds no keys or values.
pub enum Alarm {
    Warning(String),
    Error(String),
}

/// An application's callback for events. It must not block.
pub type Observer<E> = Box<dyn FnMut(&E) + Send>;

/// Passes events to the observer, and logs those that an operator must see.
///
/// Each kind is logged at powers of two, because a failover can lose thousands of writes at once.
pub struct Events<E> {
    pub node: NodeId,
    observer: Observer<E>,
    counts: Vec<(Discriminant<E>, u64)>,
}

impl<E: Debug> Events<E> {
    pub fn new(node: NodeId, observer: Observer<E>) -> Self {
        Self { node, observer, counts: Vec::new() }
    }

    pub fn emit(&mut self, event: &E, alarm: Option<Alarm>) {
        tracing::debug!(target: LOG_TARGET, node = %self.node, ?event);
        if let Some(alarm) = alarm {
            self.log(discriminant(event), alarm);
        }
        (self.observer)(event);
    }

    fn log(&mut self, kind: Discriminant<E>, alarm: Alarm) {
        let place = self.counts.iter().position(|(other, _)| *other == kind).unwrap_or_else(|| {
            self.counts.push((kind, 0));
            self.counts.len() - 1
        });
        let node = self.node;
        let count = &mut self.counts[place].1;
        *count += 1;
        if count.is_power_of_two() {
            match alarm {
                Alarm::Warning(text) => tracing::warn!(target: LOG_TARGET, %node, count, "{text}"),
                Alarm::Error(text) => tracing::error!(target: LOG_TARGET, %node, count, "{text}"),
            }
        }
    }
}
