//! The errors that a node sends to a client.

use bytes::{BufMut, BytesMut};
use quorate_core::Outcome;
use quorate_storage::KeyspaceId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::operation::{put_count, put_duration, put_text, read_count, read_duration, read_text};
use crate::store::{KeyspaceError, StoreError};
use crate::types::error::{Error, Refusal};
use crate::types::wire::{decode_refusal, put_refusal};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// One that holds static text arrives as [`Rejected`](Self::Rejected).
    Operation(Error),
    NotRunning,
    Stopped,
    Denied,
    /// The text of an error that has had no effect.
    Rejected(String),
    /// The client writes the text, because only it knows the name of a misspelled keyspace.
    UnknownKeyspace(KeyspaceId),
}

impl Fault {
    /// Whether another coordinator may succeed.
    pub(crate) fn depends_on_node(&self) -> bool {
        match self {
            Self::Operation(Error::Refused(refusal)) => !refusal.is_final() || *refusal == Refusal::Drift,
            Self::Operation(error) => matches!(
                error,
                Error::Unavailable { .. }
                    | Error::Unanswered { .. }
                    | Error::Overloaded { .. }
                    | Error::Behind
            ),
            Self::NotRunning | Self::Stopped => true,
            Self::Denied | Self::Rejected(_) | Self::UnknownKeyspace(_) => false,
        }
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::NotRunning => out.put_u8(1),
            Self::Stopped => out.put_u8(2),
            Self::Denied => out.put_u8(3),
            Self::Rejected(reason) => {
                out.put_u8(4);
                put_text(reason, out);
            }
            Self::UnknownKeyspace(keyspace) => {
                out.put_u8(15);
                out.put_u32_le(keyspace.get());
            }
            Self::Operation(Error::Unavailable { alive, needed }) => put_counts(5, &[*alive, *needed], out),
            Self::Operation(Error::Indeterminate { acked, needed }) => put_counts(6, &[*acked, *needed], out),
            Self::Operation(Error::Unanswered { answered, needed }) => {
                put_counts(7, &[*answered, *needed], out)
            }
            Self::Operation(Error::Overloaded { limit }) => put_counts(8, &[*limit], out),
            Self::Operation(Error::Refused(refusal)) => {
                out.put_u8(9);
                put_refusal(*refusal, out);
            }
            // The protocol has no kind for it, and a client takes an unknown kind for an unknown outcome.
            Self::Operation(Error::WrongClock { .. }) => Self::Operation(Refusal::Drift.into()).encode(out),
            Self::Operation(Error::Behind) => out.put_u8(10),
            Self::Operation(Error::TooLate) => out.put_u8(11),
            Self::Operation(Error::SessionExpired) => out.put_u8(12),
            Self::Operation(Error::Drift { acked, needed, ahead }) => {
                put_counts(13, &[*acked, *needed], out);
                put_duration(*ahead, out);
            }
            Self::Operation(Error::ClockBehind { acked, needed, behind }) => {
                put_counts(14, &[*acked, *needed], out);
                put_duration(*behind, out);
            }
            Self::Operation(error @ (Error::Invalid { .. } | Error::Mismatch { .. })) => {
                Self::Rejected(error.to_string()).encode(out);
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(Self::Operation(match reader.u8()? {
            1 => return Ok(Self::NotRunning),
            2 => return Ok(Self::Stopped),
            3 => return Ok(Self::Denied),
            4 => return read_text(reader).map(Self::Rejected),
            5 => Error::Unavailable { alive: read_count(reader)?, needed: read_count(reader)? },
            6 => Error::Indeterminate { acked: read_count(reader)?, needed: read_count(reader)? },
            7 => Error::Unanswered { answered: read_count(reader)?, needed: read_count(reader)? },
            8 => Error::Overloaded { limit: read_count(reader)? },
            9 => Error::Refused(decode_refusal(reader.u8()?, reader.u8()?)?),
            10 => Error::Behind,
            11 => Error::TooLate,
            12 => Error::SessionExpired,
            13 => Error::Drift {
                acked: read_count(reader)?,
                needed: read_count(reader)?,
                ahead: read_duration(reader)?,
            },
            14 => Error::ClockBehind {
                acked: read_count(reader)?,
                needed: read_count(reader)?,
                behind: read_duration(reader)?,
            },
            15 => return Ok(Self::UnknownKeyspace(KeyspaceId::new(reader.u32()?))),
            _ => return Err(WireError::Field("error")),
        }))
    }
}

impl From<StoreError> for Fault {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Failed(error) => Self::Operation(error),
            StoreError::NotRunning | StoreError::NoCluster => Self::NotRunning,
            error if error.outcome() == Outcome::NotDone => Self::Rejected(error.to_string()),
            _ => Self::Stopped,
        }
    }
}

impl From<KeyspaceError> for Fault {
    fn from(error: KeyspaceError) -> Self {
        match error {
            KeyspaceError::Unknown(keyspace) => Self::UnknownKeyspace(keyspace),
            KeyspaceError::Manner { .. } => Self::Rejected(error.to_string()),
        }
    }
}

fn put_counts(kind: u8, counts: &[usize], out: &mut BytesMut) {
    out.put_u8(kind);
    for count in counts {
        put_count(*count, out);
    }
}
