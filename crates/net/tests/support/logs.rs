use std::fmt::{Debug, Write};
use std::sync::{Arc, Mutex};

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

/// The warnings and errors logged on this thread.
pub(crate) struct Logs {
    text: Arc<Mutex<String>>,
    _guard: (DefaultGuard, Dispatch),
}

struct Recorder(Arc<Mutex<String>>);

impl Logs {
    pub(crate) fn record() -> Self {
        // With a single dispatcher, tracing lets other tests' threads disable a call site for all threads.
        let second = Dispatch::new(NoSubscriber::new());
        let text = Arc::<Mutex<String>>::default();
        Self { _guard: (tracing::subscriber::set_default(Recorder(text.clone())), second), text }
    }

    #[track_caller]
    pub(crate) fn assert_has(&self, expected: &str) {
        let text = self.text.lock().expect("no panic").clone();
        assert!(text.contains(expected), "{expected:?} is not in:\n{text}");
    }
}

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut text = self.0.lock().expect("no panic");
        event.record(&mut |field: &Field, value: &dyn Debug| {
            write!(text, "{field}={value:?} ").expect("it is a string")
        });
        text.push('\n');
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
