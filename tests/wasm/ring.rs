//! A 32-bit target must place keys as the servers do. `.ci/wasm` runs it under Node.

use quorate_ring::{Error, NodeId, Rendezvous, Ring};

fn main() -> Result<(), Error> {
    let nodes = [1, 2, 3, 4, 5].map(NodeId::new);
    let ring = Ring::new(nodes)?;
    let rendezvous = Rendezvous::new(nodes)?;
    let keys = ["", "alice", "bob", "carol", "dave", "erin", "frank", "grace"].map(str::as_bytes);

    // The owners on x86-64.
    assert_eq!(keys.map(|key| ring.owner(key).map_or(0, NodeId::get)), [5, 1, 4, 1, 4, 4, 1, 5]);
    assert_eq!(keys.map(|key| rendezvous.owner(key).map_or(0, NodeId::get)), [3, 3, 4, 3, 3, 5, 2, 5]);
    assert_eq!(Ring::decode(&ring.encode())?.digest(), ring.digest());
    Ok(())
}
