use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use quorate_messaging::Embedded;
use quorate_messaging::settings::GroupConfig;

use crate::{SECOND, jobs};

/// Values by name and label values.
#[derive(Default)]
struct Values(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

impl Values {
    fn cell(&self, key: &Key) -> Arc<AtomicU64> {
        let name =
            key.labels().fold(key.name().to_owned(), |name, label| format!("{name} {}", label.value()));
        Arc::clone(self.0.lock().unwrap().entry(name).or_default())
    }
}

impl Recorder for Values {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.cell(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.cell(key))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[test]
fn worker_reports_lag_and_results() {
    let values = Values::default();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let work = async {
        let queue = jobs(&Embedded::memory(), GroupConfig::default()).await;
        for body in 0..10 {
            queue.send(body).await.unwrap();
        }
        let worker = queue.worker().run(tokio::time::sleep(7 * SECOND), |_| async {
            tokio::time::sleep(2 * SECOND).await;
            Ok(())
        });
        worker.await.unwrap();
    };
    metrics::with_local_recorder(&values, || runtime.block_on(work));
    let value = |name: &str| values.0.lock().unwrap()[name].load(Ordering::Relaxed);
    assert_eq!(f64::from_bits(value("quorate_messaging_lag jobs workers")), 8.0);
    assert_eq!(f64::from_bits(value("quorate_messaging_oldest_age_seconds jobs workers")), 5.0);
    assert_eq!(value("quorate_messaging_handled_total jobs workers ok"), 4);
}
