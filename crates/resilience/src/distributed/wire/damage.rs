//! Damaged messages, for the property tests of the decoders.

use proptest::prelude::*;
use proptest::sample::{Index, select};

/// One of `messages` with a few bytes changed, and possibly cut or padded.
pub(super) fn damaged(messages: Vec<&'static [u8]>) -> impl Strategy<Value = Vec<u8>> {
    let changes = prop::collection::vec(any::<(Index, u8)>(), 0..4);
    let length = prop::option::of(0_usize..60);
    (select(messages), changes, length).prop_map(|(message, changes, length)| {
        let mut bytes = message.to_vec();
        for (index, byte) in changes {
            *index.get_mut(&mut bytes) = byte;
        }
        bytes.resize(length.unwrap_or(bytes.len()), 0);
        bytes
    })
}
