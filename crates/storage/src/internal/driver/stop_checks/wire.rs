//! A question is the version, the purpose (1 byte each) and the epoch (two little-endian `u64`s). An answer
//! is the version and then 1 for yes, or 0 and the reason in UTF-8. Later versions may append fields to a
//! question and to a yes.

#[cfg(test)]
mod frozen;

use bytes::Bytes;
use quorate_transport::{CallError, StatusCode};

use crate::error::WireError;
use crate::internal::wire::Reader;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Question {
    pub(super) purpose: Purpose,
    pub(super) epoch: [u64; 2],
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Purpose {
    /// For the gauge, or to test a link. It is answered at once, without a sync.
    Probe = 0,
    Check = 1,
    Reserve = 2,
}

impl Question {
    pub(super) fn encode(self) -> Bytes {
        [&[VERSION, self.purpose as u8], self.epoch.map(u64::to_le_bytes).as_flattened()].concat().into()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let purpose = match (reader.u8()?, reader.u8()?) {
            (VERSION, 0) => Purpose::Probe,
            (VERSION, 1) => Purpose::Check,
            (VERSION, 2) => Purpose::Reserve,
            (VERSION, _) => return Err(WireError::Field("purpose")),
            (version, _) => return Err(WireError::Version(version)),
        };
        Ok(Self { purpose, epoch: [reader.u64()?, reader.u64()?] })
    }
}

pub(super) fn encode_answer(answer: Result<(), String>) -> Bytes {
    [&[VERSION, answer.is_ok().into()], answer.err().unwrap_or_default().as_bytes()].concat().into()
}

pub(super) fn decode_answer(result: Result<Bytes, CallError>) -> Result<(), String> {
    Err(match result.as_deref() {
        Ok([VERSION, 1, ..]) => return Ok(()),
        Ok([VERSION, 0, reason @ ..]) => String::from_utf8_lossy(reason).into(),
        Ok(_) => "gave an answer that cannot be decoded".into(),
        Err(CallError::Remote(status)) if status.code() == StatusCode::Unsupported => "has stopped".into(),
        Err(_) => "does not answer".into(),
    })
}

const VERSION: u8 = 1;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_layout_is_frozen() {
        let question = Question { purpose: Purpose::Reserve, epoch: [3, 4] };
        assert_eq!(question.encode()[..], [1, 2, 3, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!([Ok(()), Err("r".into())].map(encode_answer).concat(), [1, 1, 1, 0, b'r']);
    }

    proptest! {
        #[test]
        fn bytes_decode_to_themselves_or_are_refused(bytes in prop::collection::vec(0..4u8, 0..30), reason: String) {
            if let Ok(question) = Question::decode(bytes.clone().into()) {
                prop_assert_eq!(question.encode(), &bytes[..18]);
            }
            prop_assert_eq!(decode_answer(Ok(bytes.clone().into())).is_ok(), bytes.starts_with(&[1, 1]));
            prop_assert_eq!(decode_answer(Ok(encode_answer(Err(reason.clone())))), Err(reason));
        }
    }
}
