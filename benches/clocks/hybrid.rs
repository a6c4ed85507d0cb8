use std::hint::black_box;

use quorate_benches::{cpu_nanos, measure, medians, on_threads};
use quorate_clocks::source::{CachedSource, TimeSource};
use quorate_clocks::{HybridClock, HybridConfig, WallSource};

use super::compare;

pub(crate) fn rows() {
    let wall = WallSource::new();
    let cached = CachedSource::new(&wall);
    let precise = HybridClock::new(WallSource::new(), HybridConfig::default());
    let coarse = HybridClock::new(&cached, HybridConfig::default());
    let peer = uhlc::HLC::default();
    for (threads, suffix) in [(1, ""), (2, "/threads=2")] {
        let precise_now = || timed(threads, || precise.now().is_ok());
        let cached_now = || {
            cached.refresh(&wall);
            timed(threads, || coarse.now().is_ok())
        };
        let peer_now = || timed(threads, || peer.new_timestamp());
        compare(&format!("hybrid/now/wall=precise{suffix}"), UHLC, precise_now, peer_now);
        compare(&format!("hybrid/now/wall=cached{suffix}"), UHLC, cached_now, peer_now);
    }
    let (sender, peer_sender) =
        (HybridClock::new(WallSource::new(), HybridConfig::default()), uhlc::HLC::default());
    let receive = || {
        let stamp = sender.now().expect("the wall clock is in range");
        timed(1, || precise.receive(black_box(stamp)).is_ok())
    };
    let peer_receive = || {
        let stamp = peer_sender.new_timestamp();
        timed(1, || peer.update_with_timestamp(black_box(&stamp)).is_ok())
    };
    compare("hybrid/receive/wall=precise", UHLC, receive, peer_receive);
    // The lower bound for the `wall=precise` rows.
    let [reading] = medians(7, [&mut || timed(1, || wall.reading())]);
    measure("clocks/hybrid/read-wall-clock", reading, "ns_cpu/op");
}

fn timed<T>(threads: usize, operation: impl Fn() -> T + Sync) -> f64 {
    on_threads(threads, || cpu_nanos(1_000_000, |_| _ = black_box(operation())))
}

const UHLC: &str = "uhlc-0.9.0";
