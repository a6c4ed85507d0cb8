//! The check that the crate's `frozen` modules share, and the text of a read token.

use std::fmt::Debug;

use bytes::Bytes;

use crate::types::identity::Instance;
use crate::types::read_token::ReadToken;

/// Checks that each value encodes to `prefix` and its own bytes, and that those bytes decode to the value.
///
/// Bytes are in hexadecimal, with a space between fields. A failure lists all values whose bytes differ.
#[track_caller]
pub(crate) fn assert_frozen<T: PartialEq + Debug>(
    prefix: &str,
    encode: fn(&T) -> Bytes,
    decode: fn(Bytes) -> T,
    cases: &[(T, &str)],
) {
    let mut changed = Vec::new();
    for (value, expected) in cases {
        let bytes = encode(value);
        let actual = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        if actual == format!("{prefix}{expected}").replace(' ', "") {
            assert_eq!(&decode(bytes), value);
        } else {
            changed.push(format!("{value:?} is now {actual}"));
        }
    }
    assert!(changed.is_empty(), "{}", changed.join("\n"));
}

#[test]
fn read_tokens_are_frozen() {
    let cases = [
        (ReadToken::default(), "1-0-0"),
        (ReadToken { instance: None, index: 42 }, "1-0-2a"),
        (ReadToken { instance: Instance::decode(0x9f_3c01), index: 42 }, "1-9f3c01-2a"),
    ];
    for (token, text) in cases {
        assert_eq!(token.to_string(), text);
        assert_eq!(text.parse(), Ok(token));
    }
}
