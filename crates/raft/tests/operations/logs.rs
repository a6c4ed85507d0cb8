//! Captures the error log.

use std::fmt::{self, Write};
use std::sync::{Arc, Mutex};

use tracing::field::Field;
use tracing::subscriber::{NoSubscriber, set_default};
use tracing::{Dispatch, Level, Metadata, span};

#[derive(Clone, Default)]
pub(super) struct Errors(Arc<Mutex<Vec<String>>>);

impl Errors {
    /// Captures this thread's errors until the guard is dropped.
    pub(super) fn capture() -> (Self, impl Sized) {
        // With only one dispatcher, tracing disables a callsite that another test's thread reaches first.
        let (errors, second) = (Self::default(), Dispatch::new(NoSubscriber::new()));
        (errors.clone(), (set_default(errors), second))
    }

    /// Whether one line has all the parts. A field reads `name=value;`.
    pub(super) fn has(&self, parts: &[&str]) -> bool {
        self.0.lock().expect("no panic").iter().any(|line| parts.iter().all(|part| line.contains(part)))
    }
}

impl tracing::Subscriber for Errors {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::ERROR
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            write!(line, "{field}={value:?};").expect("a string grows");
        });
        self.0.lock().expect("no panic").push(line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}
