//! Captures what the replication crates log. Their tests share it.

use std::fmt;
use std::sync::{Arc, Mutex};

use tracing::field::{Field, Visit};
use tracing::{Level, Metadata, span};

/// Captures warnings and errors from the log.
#[derive(Clone, Default)]
pub(crate) struct Warnings(pub(crate) Arc<Mutex<Vec<String>>>);

impl Warnings {
    /// Captures this thread's log until the guard is dropped.
    pub(crate) fn capture() -> (Self, impl Sized) {
        let warnings = Self::default();
        // With only one dispatcher, tracing disables a callsite that another test's thread reaches first.
        let second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
        (warnings.clone(), (tracing::subscriber::set_default(warnings), second))
    }

    pub(crate) fn contains(&self, text: &str) -> bool {
        self.0.lock().expect("no panic").iter().any(|line| line.contains(text))
    }
}

impl Visit for Warnings {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.0.lock().expect("no panic").push(format!("{value:?}"));
        }
    }
}

impl tracing::Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &tracing::Event<'_>) {
        event.record(&mut self.clone());
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}
