//! The failure detector beside its peers: what a heartbeat and a φ cost, what watching 10,000 peers costs, and how soon
//! each detector knows at the same rate of mistakes.
//!
//! CPU time for the costs. The detection times are exact: they come from traces and depend on their seeds alone. In
//! the environment, `TURNS` changes how often the costs are measured (at least five times), `SEEDS` over how many seeds
//! the detection times are taken (0 leaves them out), `FIRST_SEED` which these are, `BEATS` how long the traces are.

mod quality;

use std::cell::Cell;
use std::hint::black_box;
use std::rc::Rc;
use std::time::Duration;

use cpu_time::ThreadTime;
use phi_accrual_failure_detector::{Builder, Clock, Detector as _, FailureDetector, UnsyncState};
use quorate_benches::{Better, Row, median};
use quorate_core::{BootId, Core, NodeId, Time};
use quorate_failure_detector::{
    Aim, Beat, Config, Detector, Heartbeat, Input, Method, Phi, PhiConfig, Watcher,
};

/// A clock that stands where it was put, in milliseconds.
#[derive(Clone, Default)]
struct Manual(Rc<Cell<u64>>);

impl Clock for Manual {
    type Timestamp = u64;

    fn timestamp(&self) -> u64 {
        self.0.get()
    }

    fn elapsed(before: &u64, after: &u64) -> Duration {
        Duration::from_millis(after - before)
    }

    // Spares the peer the way over a duration.
    fn elapsed_ms(before: &u64, after: &u64) -> f64 {
        (after - before) as f64
    }
}

fn peer(clock: &Manual) -> FailureDetector<UnsyncState<Manual>> {
    let builder = Builder::<UnsyncState<_>>::new().max_sample_size(WINDOW).clock(clock.clone());
    builder.build().unwrap_or_else(|error| panic!("the peer takes its own defaults: {error}"))
}

/// Milliseconds between two beats.
fn gap(beat: u64) -> u64 {
    900 + (beat * 37) % 200
}

/// CPU nanoseconds for each of `count` calls of `run` together.
fn nanos_per(count: u64, run: impl FnOnce()) -> f64 {
    let start = ThreadTime::now();
    run();
    start.elapsed().as_nanos() as f64 / count as f64
}

fn costs(turns: usize) {
    let clock = Manual::default();
    let theirs = peer(&clock);
    let mut ours = Phi::new(PhiConfig::default());
    let mut ours_at = 0;
    let mut figures: [Vec<f64>; 4] = Default::default();
    for _ in 0..turns {
        figures[0].push(nanos_per(OPERATIONS, || {
            for beat in 0..OPERATIONS {
                ours_at += gap(beat);
                ours.heartbeat(black_box(Beat::new(Time::from_millis(ours_at), beat)));
            }
        }));
        figures[1].push(nanos_per(OPERATIONS, || {
            for beat in 0..OPERATIONS {
                clock.0.set(clock.0.get() + gap(beat));
                theirs.heartbeat();
            }
        }));
        // From just after the beat to four intervals later.
        figures[2].push(nanos_per(OPERATIONS, || {
            for step in 0..OPERATIONS {
                black_box(ours.suspicion(black_box(Time::from_millis(ours_at + step % 4_000))));
            }
        }));
        let last = clock.0.get();
        figures[3].push(nanos_per(OPERATIONS, || {
            for step in 0..OPERATIONS {
                clock.0.set(black_box(last + step % 4_000));
                black_box(theirs.phi());
            }
        }));
        clock.0.set(last);
    }
    let [heartbeat, their_heartbeat, phi, their_phi] = figures.map(median);
    println!("{}", cost("heartbeat", heartbeat, their_heartbeat, PEER, 2.0));
    println!("{}", cost("phi", phi, their_phi, PEER, 2.0));
    let fixed = Config::for_detection_within(Duration::from_secs(5)).every(Duration::from_secs(1));
    // Waits for little more than an interval, as the default does after some hours on a good network: each heartbeat comes
    // just before its deadline.
    let tight = Config { aim: Aim::Level(Method::Chen, 0.1), ..Config::default() };
    for (name, config, arrivals) in [
        ("check/peers=10000", &fixed, Arrivals::InGroups),
        ("check/apart/peers=10000", &fixed, Arrivals::Apart),
        ("check/tight/peers=10000", &tight, Arrivals::InGroups),
        ("check/tight/apart/peers=10000", &tight, Arrivals::Apart),
    ] {
        let figures = (0..turns).map(|_| checks(config, arrivals)).collect::<Vec<_>>();
        let check = median(figures.iter().map(|(check, _)| *check).collect());
        let beat = median(figures.iter().map(|(_, beat)| *beat).collect());
        println!("{} heartbeat={beat:.1}", cost(name, check, CHECK_BAR, "the-bar", 1.0));
    }
}

fn cost(name: &str, ours: f64, peer: f64, peer_name: &'static str, goal: f64) -> Row {
    let name = format!("failure_detector/{name}");
    Row { name, ours, peer, peer_name, unit: "ns_cpu", better: Better::Lower, goal }
}

/// When heartbeats come.
#[derive(Clone, Copy)]
enum Arrivals {
    /// Twenty times a second, those of 500 peers at once.
    InGroups,
    /// Each peer's at a moment of its own.
    Apart,
}

/// Watches 10,000 peers for a while: CPU nanoseconds a peer and second for all that time itself brings, sending
/// included, and for one heartbeat. Timers go off to the millisecond, as those of the driver do.
fn checks(config: &Config, arrivals: Arrivals) -> (f64, f64) {
    let mut watcher = Watcher::new(NodeId::new(0), config.clone(), Time::ZERO)
        .unwrap_or_else(|error| panic!("the configuration is good: {error}"));
    for peer in 1..=PEERS {
        watcher.watch(Time::ZERO, NodeId::new(peer)).unwrap_or_else(|error| panic!("there is room: {error}"));
    }
    let parts = match arrivals {
        Arrivals::InGroups => 20,
        Arrivals::Apart => 1_000,
    };
    // A part may take no longer than it takes to look at the clock.
    let clock = (0..10_000).map(|_| nanos_per(1, || ())).sum::<f64>() / 10_000.0;
    let (mut checking, mut hearing) = (0.0, 0.0);
    for second in 0..WARM + SECONDS {
        let counts = if second < WARM { 0.0 } else { 1.0 };
        for part in 0..parts {
            let first = Time::from_millis(second * 1_000 + part * 1_000 / parts);
            checking += counts
                * nanos_per(1, || {
                    for ms in 0..1_000 / parts {
                        let now = first + Duration::from_millis(ms);
                        if watcher.deadline().is_some_and(|deadline| deadline <= now) {
                            watcher.handle(now, Input::Deadline);
                        }
                    }
                    while let Some(output) = watcher.poll() {
                        black_box(output);
                    }
                });
            let now = first + Duration::from_millis(1_000 / parts - 1);
            hearing += counts
                * nanos_per(1, || {
                    for (place, peer) in (1 + part..=PEERS).step_by(parts as usize).enumerate() {
                        let from = NodeId::new(peer);
                        let apart = match arrivals {
                            Arrivals::InGroups => 0,
                            Arrivals::Apart => place as u64 * 50_000,
                        };
                        watcher.handle(
                            now + Duration::from_nanos(apart),
                            Input::Heartbeat {
                                from,
                                boot: BootId::new(peer),
                                heartbeat: Heartbeat::new(second + 1),
                            },
                        );
                    }
                });
        }
    }
    let (both, clock) = ((PEERS * SECONDS) as f64, clock * (parts * SECONDS) as f64);
    ((checking - clock) / both, (hearing - clock) / both)
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

fn main() {
    costs(setting("TURNS", 11).max(5) as usize);
    let first = setting("FIRST_SEED", 500);
    quality::run(first..first + setting("SEEDS", 9), setting("BEATS", 600_000));
}

const PEER: &str = "phi-accrual-failure-detector-0.1.0";
const WINDOW: usize = 1_000;
const OPERATIONS: u64 = 1_000_000;
const PEERS: u64 = 10_000;
/// Until the peers are known.
const WARM: u64 = 20;
const SECONDS: u64 = 20;
/// Nanoseconds a peer and second.
const CHECK_BAR: f64 = 50.0;
