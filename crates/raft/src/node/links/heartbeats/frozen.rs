//! The bytes of a batch of heartbeats. A change needs a new format version.

use bytes::Bytes;
use quorate_transport::ProtocolId;

use super::{Peer, decode};
use crate::node::links::RAFT_PROTOCOL;
use crate::types::wire::frozen::assert_frozen;

#[test]
fn batches_are_frozen() {
    let encode = |records: &Vec<(u64, Bytes)>| {
        let mut peer = Peer::default();
        for (group, envelope) in records {
            assert_eq!(peer.push(*group, envelope), None);
        }
        peer.take()
    };
    assert_frozen(
        "",
        encode,
        |bytes| decode(bytes).unwrap(),
        &[
            (Vec::new(), "80"),
            (
                vec![(2, Bytes::from("e")), (3, Bytes::new())],
                "80 0200000000000000 01000000 65 0300000000000000 00000000",
            ),
        ],
    );
}

#[test]
fn the_protocol_id_is_frozen() {
    assert_eq!(RAFT_PROTOCOL, ProtocolId::new(0x0001));
}
