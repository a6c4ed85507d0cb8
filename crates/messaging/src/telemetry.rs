//! Metrics. Without the `metrics` feature, nothing is recorded.
#![cfg_attr(not(feature = "metrics"), expect(unused_variables))]

use crate::broker::Stats;

pub(crate) fn record_stats(topic: &str, group: &str, stats: &Stats) {
    #[cfg(feature = "metrics")]
    {
        let labels = [("topic", topic.to_owned()), ("group", group.to_owned())];
        metrics::gauge!("quorate_messaging_lag", &labels).set(stats.lag as f64);
        metrics::gauge!("quorate_messaging_in_flight", &labels).set(stats.in_flight as f64);
        metrics::gauge!("quorate_messaging_dead_letters", &labels).set(stats.dead_letters as f64);
        metrics::counter!("quorate_messaging_dropped_total", &labels).absolute(stats.dropped);
        metrics::counter!("quorate_messaging_rejected_total", &labels[..1]).absolute(stats.rejected);
    }
}

pub(crate) fn record_age(topic: &str, group: &str, age: std::time::Duration) {
    #[cfg(feature = "metrics")]
    {
        let labels = [("topic", topic.to_owned()), ("group", group.to_owned())];
        metrics::gauge!("quorate_messaging_oldest_age_seconds", &labels).set(age.as_secs_f64());
    }
}

pub(crate) fn record_handled(topic: &str, group: &str, result: &'static str) {
    #[cfg(feature = "metrics")]
    {
        let topic = topic.to_owned();
        let group = group.to_owned();
        metrics::counter!("quorate_messaging_handled_total", "topic" => topic, "group" => group, "result" => result)
            .increment(1);
    }
}
