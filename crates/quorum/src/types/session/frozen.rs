//! The bytes of the session tokens. A change needs a new format version.

use bytes::Bytes;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::StoreId;
use quorate_storage::{Key, KeyspaceId};

use super::{Dependencies, Entry, Forgotten, Token, VersionOf, hash};
use crate::types::version::Stamp;
use crate::types::wire::frozen::assert_frozen;

#[test]
fn tokens_are_frozen() {
    let stamp = Stamp { hybrid: HybridStamp::from_u64(4), store: StoreId::new(5) };
    let entries = vec![
        Entry { key: 2, when: 3, settled: true, version: VersionOf::Stamp(stamp) },
        Entry { key: 6, when: 7, settled: false, version: VersionOf::Dots(vec![(StoreId::new(8), 9)]) },
    ];
    let tracking = Dependencies { entries, forgotten: None, latest: HybridStamp::from_u64(10) };
    let mut forgotten = Forgotten::default();
    forgotten.add(0x02_0100, true, 3);
    forgotten.add(0xc0_8040, false, 3);
    let overflowed = Dependencies { forgotten: Some(Box::new(forgotten)), ..Dependencies::default() };
    assert_frozen(
        "",
        Token::to_bytes,
        |bytes| Token::from_bytes(bytes).unwrap(),
        &[
            (Token::new(), "01 00 00"),
            (Token { epoch: 3, ..Token::new() }, "02 0300000000000000 00 00"),
            (
                Token { dependencies: tracking, epoch: 0 },
                "01 10 0a00000000000000 02 \
                 0200000000000000 03000000 01 0400000000000000 05000000000000000000000000000000 \
                 0600000000000000 07000000 02 0100 08000000000000000000000000000000 \
                 0900000000000000",
            ),
            (
                Token { dependencies: overflowed, epoch: 0 },
                "01 01 \
                 0700000000000000 0000000000000000 0000000000000000 0000000000000000 \
                 0000000000000000 0100000000000000 0100000000000000 0100000000000000 \
                 03000000 00",
            ),
        ],
    );
}

/// A token names a key only by this hash.
#[test]
fn the_hash_of_a_key_is_frozen() {
    assert_eq!(hash(&Key::new(KeyspaceId::new(1), Bytes::from("k"))), 1_205_613_209_227_117_242);
}
