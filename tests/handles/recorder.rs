//! The naming scheme of metrics, and their values after a stop.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use quorate_driver::Handle;

/// Runs `test` on this thread, and checks the names that it registers. At least one must belong to
/// `component`.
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

/// Shuts down the handle that `start` returns. The gauge `raised` must be 1 before that, and all gauges 0
/// afterwards.
pub(crate) async fn check_gauges_cleared<H: Handle>(raised: &str, start: impl Future<Output = H>) {
    let names = Names::default();
    let _guard = metrics::set_default_local_recorder(&names);
    let handle = start.await;
    let nonzero = || -> BTreeMap<String, f64> {
        let read = |(key, bits): &(Key, Arc<AtomicU64>)| {
            (key.name().into(), f64::from_bits(bits.load(Ordering::Relaxed)))
        };
        names.1.borrow().iter().map(read).filter(|(_, value)| *value != 0.0).collect()
    };
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    assert_eq!(nonzero().get(raised), Some(&1.0));
    handle.shutdown().await;
    assert_eq!(nonzero(), BTreeMap::new());
}

/// Each name with whether it is a counter, and the bits of each gauge.
#[derive(Default)]
struct Names(RefCell<BTreeMap<String, bool>>, RefCell<Vec<(Key, Arc<AtomicU64>)>>);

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
        let mut gauges = self.1.borrow_mut();
        if let Some((_, bits)) = gauges.iter().find(|(known, _)| known == key) {
            return Gauge::from_arc(bits.clone());
        }
        let bits = Arc::<AtomicU64>::default();
        gauges.push((key.clone(), bits.clone()));
        Gauge::from_arc(bits)
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.0.borrow_mut().insert(key.name().into(), false);
        Histogram::noop()
    }
}
