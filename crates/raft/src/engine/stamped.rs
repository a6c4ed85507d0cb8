//! Stamped entries: commands with the leader's time, and session requests.
//!
//! One is stored as a command that starts with a magic prefix, the leader's wall clock and monotonic clock in
//! nanoseconds (u64 each), and a kind (u8). A user's command that starts with the prefix is always stamped,
//! so the two cannot be confused.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use crate::types::session_id::SessionId;
use crate::types::state_machine::ledger::Stamp;
use crate::types::state_machine::nanos;
use crate::types::wire::WireError;
use crate::types::wire::reader::Reader;

/// What a driver proposes, as an [`EncodedCommand`](super::EncodedCommand).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Proposal {
    /// An encoded command.
    Command(Bytes),
    /// An encoded command that the leader stamps with its time.
    Stamped(Bytes),
    /// Opens a session, unless the cluster has `sessions_max`.
    OpenSession {
        /// An ID that was never used.
        session: SessionId,
        /// How long the session lasts without a command.
        timeout: Duration,
        /// The most sessions.
        sessions_max: u64,
    },
    /// An encoded command that is applied at most once.
    Once {
        /// The session.
        session: SessionId,
        /// The command's number, which grows within the session.
        sequence: u64,
        /// The command.
        command: Bytes,
    },
    /// Closes a session.
    CloseSession(SessionId),
    /// Sets the replicated wall clock to the leader's, even if that is earlier.
    ResetTime,
}

impl Proposal {
    /// The bytes of its log entry. A plain command is unchanged; the others grow
    /// by up to 57 bytes.
    pub fn encode(self) -> Bytes {
        let (kind, session, numbers, command): (u8, _, &[u64], _) = match self {
            Self::Command(command) if !is_stamped(&command) => return command,
            Self::Command(command) | Self::Stamped(command) => (0, None, &[], command),
            Self::OpenSession { session, timeout, sessions_max } => {
                (1, Some(session), &[nanos(timeout), sessions_max], Bytes::new())
            }
            Self::Once { session, sequence, command } => (2, Some(session), &[sequence], command),
            Self::CloseSession(session) => (3, Some(session), &[], Bytes::new()),
            Self::ResetTime => (4, None, &[], Bytes::new()),
        };
        let mut header = [0; HEADER_BYTES_MAX];
        let mut rest = &mut header[..];
        rest.put_slice(MAGIC);
        rest.put_bytes(0, KIND_AT - MAGIC.len());
        rest.put_u8(kind);
        if let Some(session) = session {
            rest.put_u128_le(session.into());
        }
        for number in numbers {
            rest.put_u64_le(*number);
        }
        let len = HEADER_BYTES_MAX - rest.len();
        prepend(&header[..len], command)
    }

    /// Decodes bytes for which [`is_stamped`] holds.
    pub(super) fn decode(bytes: Bytes) -> Result<(Stamp, Self), WireError> {
        let mut reader = Reader::new(bytes);
        reader.array::<{ MAGIC.len() }>()?;
        let stamp = Stamp { wall: reader.u64()?, monotonic: reader.u64()? };
        let proposal = match reader.u8()? {
            0 => Self::Stamped(reader.rest()),
            1 => Self::OpenSession {
                session: reader.u128()?.into(),
                timeout: Duration::from_nanos(reader.u64()?),
                sessions_max: reader.u64()?,
            },
            2 => {
                Self::Once { session: reader.u128()?.into(), sequence: reader.u64()?, command: reader.rest() }
            }
            3 => Self::CloseSession(reader.u128()?.into()),
            4 => Self::ResetTime,
            _ => return Err(WireError::Field("entry kind")),
        };
        reader.finish()?;
        Ok((stamp, proposal))
    }
}

/// Reuses the command's buffer if the header fits and little is wasted, because the log retains it.
fn prepend(header: &[u8], command: Bytes) -> Bytes {
    let len = command.len();
    match command.try_into_mut() {
        Ok(mut bytes) if (header.len()..=SPARE_BYTES_MAX).contains(&(bytes.capacity() - len)) => {
            bytes.put_slice(header);
            bytes.copy_within(..len, header.len());
            bytes[..header.len()].copy_from_slice(header);
            bytes.freeze()
        }
        other => [header, other.as_deref().unwrap_or_else(|shared| shared)].concat().into(),
    }
}

/// The fast path of [`Proposal::decode`] for a command without a session.
pub(super) fn split_stamped(bytes: &[u8]) -> Option<(Stamp, &[u8])> {
    let (wall, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (monotonic, [0, command @ ..]) = rest.split_first_chunk()? else { return None };
    Some((Stamp { wall: u64::from_le_bytes(*wall), monotonic: u64::from_le_bytes(*monotonic) }, command))
}

pub(super) fn is_stamped(command: &[u8]) -> bool {
    command.starts_with(MAGIC) && command.len() > KIND_AT
}

/// The application's command in bytes for which [`is_stamped`] holds, if they have one.
pub(super) fn command(bytes: &[u8]) -> Option<&[u8]> {
    match bytes[KIND_AT] {
        0 => bytes.get(KIND_AT + 1..),
        // After the session and the sequence number.
        2 => bytes.get(KIND_AT + 25..),
        _ => None,
    }
}

/// The application's command in any proposal, if that has one.
pub(super) fn application_command(bytes: &[u8]) -> Option<&[u8]> {
    if is_stamped(bytes) { command(bytes) } else { Some(bytes) }
}

/// The same proposal with another command. A proposal without a command stays as it is.
pub(super) fn with_application_command(proposal: &Bytes, command: &[u8]) -> Bytes {
    match application_command(proposal) {
        Some(old) => [&proposal[..proposal.len() - old.len()], command].concat().into(),
        None => proposal.clone(),
    }
}

/// Fills in the clocks of bytes for which [`is_stamped`] holds.
pub(super) fn with_stamp(command: Bytes, Stamp { wall, monotonic }: Stamp) -> Bytes {
    let mut command = BytesMut::from(command);
    let mut fields = &mut command[MAGIC.len()..KIND_AT];
    fields.put_u64_le(wall);
    fields.put_u64_le(monotonic);
    command.freeze()
}

/// What replaces a command that must not be applied. One of a session closes that session, so that a retry
/// fails.
#[cfg(feature = "driver")]
pub(crate) fn without_command(
    payload: &crate::types::entry::EntryPayload,
) -> Option<crate::types::entry::EntryPayload> {
    use crate::types::entry::EntryPayload::{Blank, Command, Membership};
    match payload {
        Command(bytes) if is_stamped(bytes) => match Proposal::decode(bytes.clone()).ok()?.1 {
            Proposal::Once { session, .. } | Proposal::CloseSession(session) => Some(Command(
                [&bytes[..KIND_AT], &Proposal::CloseSession(session).encode()[KIND_AT..]].concat().into(),
            )),
            Proposal::Stamped(_) => Some(Blank),
            _ => None,
        },
        Command(_) | Blank => Some(Blank),
        Membership(_) => None,
    }
}

const MAGIC: &[u8; 8] = b"\xff\xc1qr\x00\x9dE\x02";
const KIND_AT: usize = MAGIC.len() + 16;
const HEADER_BYTES_MAX: usize = KIND_AT + 33;
const SPARE_BYTES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_command_encodes_the_same_in_its_own_buffer(command: Vec<u8>, spare in 0..200_usize, has_session: bool) {
            let wrap = |command| match has_session {
                true => Proposal::Once { session: 7.into(), sequence: 9, command },
                false => Proposal::Stamped(command),
            };
            let shared = Bytes::from(command.clone());
            let mut own = Vec::with_capacity(command.len() + spare);
            own.extend(&command);
            let encoded = wrap(own.into()).encode();
            prop_assert_eq!(&encoded, &wrap(shared.clone()).encode());
            prop_assert_eq!(Proposal::decode(encoded).unwrap().1, wrap(shared));
        }

        #[test]
        fn the_fast_path_agrees_with_the_decoder(clocks: [u8; 16], kind in 0..3_u8, rest: Vec<u8>) {
            let bytes = [MAGIC, &clocks[..], &[kind], &rest].concat();
            let expected = match Proposal::decode(bytes.clone().into()) {
                Ok((stamp, Proposal::Stamped(command))) => Some((stamp.wall, stamp.monotonic, command.to_vec())),
                _ => None,
            };
            let found = split_stamped(&bytes).map(|(stamp, command)| (stamp.wall, stamp.monotonic, command.to_vec()));
            prop_assert_eq!(found, expected);
            let expected = match Proposal::decode(bytes.clone().into()) {
                Ok((_, Proposal::Stamped(command) | Proposal::Once { command, .. })) => Some(command),
                _ => None,
            };
            prop_assert_eq!(command(&bytes), expected.as_deref());
        }
    }
}
