//! Recorders that pass the series of one version of `metrics` to the recorder of the other.

/// Both versions have the same interface, with distinct types.
macro_rules! bridge {
    ($from:ident => $to:ident) => {
        use std::sync::Arc;

        use $from::{Counter, Gauge, Histogram, Key, KeyName, Level, Metadata, SharedString, Unit};

        pub(in crate::telemetry) struct Bridge;

        /// A handle of the other version.
        struct Forwarded<T>(T);

        impl $from::Recorder for Bridge {
            fn describe_counter(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
                $to::with_recorder(|it| {
                    it.describe_counter(name_of(&name), unit_of(unit), text.to_string().into())
                });
            }

            fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
                $to::with_recorder(|it| {
                    it.describe_gauge(name_of(&name), unit_of(unit), text.to_string().into())
                });
            }

            fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
                $to::with_recorder(|it| {
                    it.describe_histogram(name_of(&name), unit_of(unit), text.to_string().into())
                });
            }

            fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
                let counter =
                    $to::with_recorder(|it| it.register_counter(&key_of(key), &metadata_of(metadata)));
                Counter::from_arc(Arc::new(Forwarded(counter)))
            }

            fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
                let gauge = $to::with_recorder(|it| it.register_gauge(&key_of(key), &metadata_of(metadata)));
                Gauge::from_arc(Arc::new(Forwarded(gauge)))
            }

            fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
                let histogram =
                    $to::with_recorder(|it| it.register_histogram(&key_of(key), &metadata_of(metadata)));
                Histogram::from_arc(Arc::new(Forwarded(histogram)))
            }
        }

        impl $from::CounterFn for Forwarded<$to::Counter> {
            fn increment(&self, value: u64) {
                self.0.increment(value);
            }

            fn absolute(&self, value: u64) {
                self.0.absolute(value);
            }
        }

        impl $from::GaugeFn for Forwarded<$to::Gauge> {
            fn increment(&self, value: f64) {
                self.0.increment(value);
            }

            fn decrement(&self, value: f64) {
                self.0.decrement(value);
            }

            fn set(&self, value: f64) {
                self.0.set(value);
            }
        }

        impl $from::HistogramFn for Forwarded<$to::Histogram> {
            fn record(&self, value: f64) {
                self.0.record(value);
            }

            fn record_many(&self, value: f64, count: usize) {
                self.0.record_many(value, count);
            }
        }

        fn name_of(name: &KeyName) -> $to::KeyName {
            name.as_str().to_owned().into()
        }

        fn unit_of(unit: Option<Unit>) -> Option<$to::Unit> {
            $to::Unit::from_string(unit?.as_str())
        }

        fn key_of(key: &Key) -> $to::Key {
            let labels =
                key.labels().map(|label| $to::Label::new(label.key().to_owned(), label.value().to_owned()));
            $to::Key::from_parts(key.name().to_owned(), Vec::from_iter(labels))
        }

        fn metadata_of<'a>(metadata: &Metadata<'a>) -> $to::Metadata<'a> {
            let level = match *metadata.level() {
                Level::TRACE => $to::Level::TRACE,
                Level::DEBUG => $to::Level::DEBUG,
                Level::WARN => $to::Level::WARN,
                Level::ERROR => $to::Level::ERROR,
                _ => $to::Level::INFO,
            };
            $to::Metadata::new(metadata.target(), level, metadata.module_path())
        }
    };
}

pub(super) mod to_newer {
    bridge!(metrics => metrics_025);
}

pub(super) mod to_older {
    bridge!(metrics_025 => metrics);
}
