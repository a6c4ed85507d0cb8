//! Captures the warnings and errors that are logged with `tracing`.

use std::fmt;
use std::sync::{Arc, Mutex};

use tracing::field::Field;
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, span};

/// The warnings and errors that one thread has logged.
pub struct Warnings {
    records: Arc<Mutex<Vec<Record>>>,
    _guard: DefaultGuard,
    _second_dispatcher: Dispatch,
}

impl Warnings {
    /// Captures this thread's log until the result is dropped.
    pub fn capture() -> Self {
        Self::capture_from(Level::WARN)
    }

    /// Like [`capture`](Self::capture), with the events of this level and the more severe ones.
    pub fn capture_from(level: Level) -> Self {
        // With only one dispatcher, tracing disables a callsite that another test's thread reaches first.
        let second_dispatcher = Dispatch::new(NoSubscriber::new());
        let records = Arc::default();
        let guard = tracing::subscriber::set_default(Recorder { records: Arc::clone(&records), level });
        Self { records, _guard: guard, _second_dispatcher: second_dispatcher }
    }

    /// The messages in order, without the other fields.
    pub fn messages(&self) -> Vec<String> {
        self.records().into_iter().filter_map(|record| record.message).collect()
    }

    /// Whether a message contains `text`. The other fields are not searched.
    pub fn contains(&self, text: &str) -> bool {
        self.messages().iter().any(|message| message.contains(text))
    }

    /// How many events have exactly this level.
    pub fn count(&self, level: Level) -> usize {
        self.records().iter().filter(|record| record.level == level).count()
    }

    /// Whether the fields of one error contain all the parts. A field reads `name=value;`.
    pub fn has_error(&self, parts: &[&str]) -> bool {
        let mut errors = self.records().into_iter().filter(|record| record.level == Level::ERROR);
        errors.any(|record| parts.iter().all(|part| record.fields.contains(part)))
    }

    /// Panics unless the fields of one event contain `expected`. A field reads `name=value;`.
    #[track_caller]
    pub fn assert_has(&self, expected: &str) {
        let lines: Vec<String> = self.records().into_iter().map(|record| record.fields).collect();
        let is_found = lines.iter().any(|line| line.contains(expected));
        assert!(is_found, "{expected:?} is not in:\n{}", lines.join("\n"));
    }

    fn records(&self) -> Vec<Record> {
        self.records.lock().unwrap().clone()
    }
}

#[derive(Clone)]
struct Record {
    level: Level,
    message: Option<String>,
    /// All fields, including the message.
    fields: String,
}

struct Recorder {
    records: Arc<Mutex<Vec<Record>>>,
    level: Level,
}

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= self.level
    }

    fn event(&self, event: &Event<'_>) {
        let mut record = Record { level: *event.metadata().level(), message: None, fields: String::new() };
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            record.fields += &format!("{field}={value:?};");
            if field.name() == "message" {
                record.message = Some(format!("{value:?}"));
            }
        });
        self.records.lock().unwrap().push(record);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}
