//! A failure detector on times that the caller supplies. `.ci/wasm` runs it under Node.

use std::time::Duration;

use quorate_failure_detector::{BootId, Config, Error, Monitor, Time};

fn main() -> Result<(), Error> {
    let config = Config::for_false_positives_per_hour(1.0).every(Duration::from_millis(100));
    let mut peer = Monitor::new(&config, Time::ZERO)?;
    for sequence in 1..=600 {
        peer.heartbeat(Time::from_millis(sequence * 100), BootId::new(1), sequence);
    }
    assert!(!peer.is_suspected(Time::from_millis(60_100)));
    assert!(peer.is_suspected(Time::from_millis(65_000)));
    Ok(())
}
