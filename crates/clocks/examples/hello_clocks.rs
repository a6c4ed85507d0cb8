//! Timestamps a message between two nodes with Lamport, vector and hybrid logical clocks.
//!
//! ```sh
//! cargo run -p quorate-clocks --example hello_clocks
//! ```

use quorate_clocks::{Causality, HybridClock, LamportClock, VectorClock};
use quorate_core::{NodeId, StoreId};

fn main() -> Result<(), quorate_clocks::Error> {
    // Lamport: a total order that agrees with causality.
    let (mut a, mut b) = (LamportClock::new(NodeId::new(1)), LamportClock::new(NodeId::new(2)));
    let sent = a.tick()?;
    println!("lamport: sent {sent}, received {}", b.receive(sent)?);

    // Vector clocks also detect concurrent events.
    let (mut a, mut b) = (VectorClock::new(StoreId::new(0xa)), VectorClock::new(StoreId::new(0xb)));
    a.tick()?;
    let sent = a.stamp().clone();
    b.tick()?;
    println!("vectors: before the message arrives, {:?}", b.compare(&sent));
    b.receive(&sent)?;
    assert_eq!(b.compare(&sent), Causality::After);

    // Hybrid: respects causality and stays close to wall-clock time.
    let a = HybridClock::default();
    let b = HybridClock::default();
    let sent = a.now()?;
    println!("hybrid:  sent {sent}, received {}", b.receive(sent)?);
    Ok(())
}
