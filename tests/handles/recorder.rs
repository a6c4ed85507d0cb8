//! The naming scheme of metrics.

use std::cell::RefCell;
use std::collections::BTreeMap;

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

/// Runs `test` on this thread, and checks the names that it registers. At least one must belong to `component`.
pub(crate) async fn with_metrics(component: &str, test: impl Future<Output = ()>) {
    let names = Names::default();
    let guard = metrics::set_default_local_recorder(&names);
    test.await;
    drop(guard);
    let names = names.0.into_inner();
    let prefix = format!("quorate_{component}_");
    assert!(names.keys().any(|name| name.starts_with(&prefix)), "no {prefix} among {names:?}");
    for (name, is_counter) in names {
        assert!(name.starts_with("quorate_"), "{name}");
        assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{name}");
        assert_eq!(name.ends_with("_total"), is_counter, "only a counter ends with `_total`: {name}");
    }
}

/// Each name, and whether it is a counter.
#[derive(Default)]
struct Names(RefCell<BTreeMap<String, bool>>);

impl Recorder for Names {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        self.0.borrow_mut().insert(key.name().into(), true);
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        self.0.borrow_mut().insert(key.name().into(), false);
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.0.borrow_mut().insert(key.name().into(), false);
        Histogram::noop()
    }
}
