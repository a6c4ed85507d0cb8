//! Places keys on three nodes, adds a fourth, and prints the keys that move.

use quorate_ring::movement::diff;
use quorate_ring::{NodeId, Ring};

fn main() -> Result<(), quorate_ring::Error> {
    let ring = Ring::new([1, 2, 3])?;
    for key in ["apple", "banana", "cherry"] {
        let owners = ring.owners(key.as_bytes(), 2);
        println!("{key}: node {}, then node {}", owners[0], owners[1]);
    }

    let joined = ring.with(4)?;
    let change = diff(&ring, &joined);
    println!(
        "epoch {} to {}: {:.1} % of the keys move",
        change.from_epoch,
        change.to_epoch,
        change.share() * 1e2
    );
    assert!(change.moves.iter().all(|moved| moved.to == Some(NodeId::new(4))));
    Ok(())
}
