//! The bytes of the stop checks. Later releases may only append fields.

use bytes::Bytes;

use super::{Purpose, Question, decode_answer, encode_answer};

#[test]
fn questions_are_frozen() {
    for purpose in [Purpose::Probe, Purpose::Check, Purpose::Reserve] {
        let bytes: &[u8] = match purpose {
            Purpose::Probe => b"\x01\x00\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0",
            Purpose::Check => b"\x01\x01\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0",
            Purpose::Reserve => b"\x01\x02\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0",
        };
        let question = Question { purpose, epoch: [3, 4] };
        assert_eq!(question.encode(), bytes);
        assert_eq!(Question::decode(Bytes::from(bytes)), Ok(question));
    }
}

#[test]
fn answers_are_frozen() {
    for (answer, bytes) in [(Ok(()), "\x01\x01"), (Err("r".to_owned()), "\x01\x00r")] {
        assert_eq!(encode_answer(answer.clone()), bytes);
        assert_eq!(decode_answer(Ok(Bytes::from(bytes))), answer);
    }
}
