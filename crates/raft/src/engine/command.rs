//! A command that is encoded for a cluster whose application version may be unknown.

use bytes::Bytes;
use quorate_core::Schema;
use quorate_core::schema::Dropped;

use super::stamped::Proposal;
use super::status::Status;
use crate::types::error::ProposeError;
use crate::types::state_machine::{Command, CommandError, StateMachine};

/// A command for [`Input::Propose`](super::Input::Propose). The engine appends it only if the
/// cluster has the application version that it needs.
#[derive(Clone, Debug)]
pub struct EncodedCommand {
    pub(super) bytes: Bytes,
    /// The application version that it needs, or zero if the cluster is known to have that.
    pub(super) required_version: u32,
    /// By how many bytes it exceeds its bincode form, if that matters for the size limit.
    pub(crate) growth: usize,
    pub(crate) priority: Priority,
}

/// Whether a proposal waits for its turn among the others of its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Priority {
    Normal,
    /// A small command that load must not delay, such as the renewal of a lease.
    Urgent,
}

impl Priority {
    /// A limit on pending proposals, for one of this priority. Normal proposals cannot fill the half that
    /// urgent ones have in addition.
    pub(crate) fn limit(self, max: usize) -> usize {
        if self == Self::Urgent { max.saturating_mul(2) } else { max }
    }
}

impl EncodedCommand {
    /// Encodes a command for the node that has this status. Pass it through [`wrap`](Self::wrap) next.
    ///
    /// A state machine that overrides its schema needs [`with_schema`](Self::with_schema) instead.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Encode`] if the command does not encode, or does not decode from its own encoding.
    pub fn new<S: StateMachine>(command: &S::Command, status: &Status) -> Result<Self, ProposeError> {
        Self::with_schema::<S>(command, status, Schema::exact())
    }

    /// Like [`new`](Self::new), for a state machine with this [schema](StateMachine::schema).
    ///
    /// # Errors
    ///
    /// Also if the schema is exact and the command loses a field in its own encoding, which would stop each
    /// node that applies it.
    pub fn with_schema<S: StateMachine>(
        command: &S::Command,
        status: &Status,
        schema: Schema,
    ) -> Result<Self, ProposeError> {
        Self::with_status::<S>(command, None, schema, || *status).map(|(encoded, _)| encoded)
    }

    /// Reads the status only if the command depends on it, because a node's handles share it behind a lock.
    /// Also returns what the check of the encoding has decoded, unless that has lost data.
    pub(crate) fn with_status<S: StateMachine>(
        command: &S::Command,
        source: Option<&[u8]>,
        schema: Schema,
        status: impl Fn() -> Status,
    ) -> Result<(Self, Option<S::Command>), ProposeError> {
        let (bytes, decoded) = checked::<S>(command.encode(), source, schema)?;
        Ok((Self::requiring(bytes, S::required_version(command), status), decoded))
    }

    /// Takes an encoded command that needs this application version.
    pub(crate) fn requiring(bytes: Bytes, version: u32, status: impl Fn() -> Status) -> Self {
        let is_in_doubt = version > 0 && version > status().application_version;
        let required_version = if is_in_doubt { version } else { 0 };
        Self { bytes, growth: 0, required_version, priority: Priority::Normal }
    }

    /// Makes the command part of a proposal, such as [`Proposal::Command`].
    #[must_use]
    pub fn wrap(self, proposal: impl Fn(Bytes) -> Proposal) -> Self {
        Self { bytes: proposal(self.bytes).encode(), ..self }
    }

    /// The size that counts against `command_bytes_max`.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() - self.growth
    }
}

/// Takes an encoded command that needs no application version, no stamp and no session.
impl From<Bytes> for EncodedCommand {
    fn from(command: Bytes) -> Self {
        Proposal::Command(command).into()
    }
}

/// Encodes a proposal that needs no application version.
impl From<Proposal> for EncodedCommand {
    fn from(proposal: Proposal) -> Self {
        Self { bytes: proposal.encode(), required_version: 0, growth: 0, priority: Priority::Normal }
    }
}

/// A committed command that does not decode, or that loses a field under an exact schema, would stop every
/// node, also after a restart. `source` is known to decode.
fn checked<S: StateMachine>(
    encoded: Result<Bytes, CommandError>,
    source: Option<&[u8]>,
    schema: Schema,
) -> Result<(Bytes, Option<S::Command>), CommandError> {
    let bytes = encoded?;
    if source == Some(&bytes) {
        return Ok((bytes, None));
    }
    let cause = match decode::<S>(&bytes, schema) {
        Ok((_, dropped)) if schema.is_exact() && !dropped.is_empty() => {
            format!("it loses the fields {:?}", dropped.fields)
        }
        Ok((decoded, dropped)) => {
            return Ok((bytes, (dropped.is_empty() && !dropped.has_removed_data).then_some(decoded)));
        }
        Err(CommandError(cause)) => cause,
    };
    Err(CommandError(format!("it does not decode from its own encoding: {cause}")))
}

/// Also returns the fields with a value that the command's type lacks, if the type is `Typed`.
pub(crate) fn decode<S: StateMachine>(
    bytes: &Bytes,
    schema: Schema,
) -> Result<(S::Command, Dropped), CommandError> {
    let mut dropped = Dropped::ignoring_none(schema);
    let command = match S::Command::HOOKS.names {
        Some(names) => (names.decode_noting)(bytes, &mut dropped),
        None => S::Command::decode(bytes.clone()),
    };
    command.map(|command| (command, dropped))
}
