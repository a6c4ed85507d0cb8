//! Hybrid clocks on a time source that the caller supplies. `.ci/wasm` runs it under Node.

use std::cell::Cell;

use quorate_clocks::source::TimeSource;
use quorate_clocks::{Error, HybridClock, HybridConfig, Time};

struct HostTime<'a>(&'a Cell<u64>);

impl TimeSource for HostTime<'_> {
    fn now(&self) -> Time {
        Time::from_millis(self.0.get())
    }
}

fn main() -> Result<(), Error> {
    let sender_millis = Cell::new(1_000_100);
    let receiver_millis = Cell::new(1_000_000);
    let sender = HybridClock::new(HostTime(&sender_millis), HybridConfig::default());
    let receiver = HybridClock::new(HostTime(&receiver_millis), HybridConfig::default());

    let sent = sender.now()?;
    assert!(receiver.now()? < sent, "the receiver's clock is behind");
    assert!(receiver.receive(sent)? > sent);

    sender_millis.set(2_000_000);
    assert!(receiver.receive(sender.now()?).is_err(), "the sender's clock is too far ahead");
    Ok(())
}
