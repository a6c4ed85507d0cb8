//! The steps of a client's call that need the types of the state machine.

use std::any::Any;

use bytes::Bytes;
use quorate_core::Schema;
use quorate_transport::Access;

use super::caller::Caller;
use crate::client::Service;
use crate::client::protocol::{Code, Failure};
use crate::engine::Slot;
use crate::engine::command::decode;
use crate::node::{self, AnyNode, Prepared};
use crate::types::error::ProposeError;
use crate::types::state_machine::{Command, CommandError, QueryContext};
use crate::types::typed;

/// Decodes a query, runs it on the state, and encodes its answer.
type Query = fn(&dyn Any, &[u8], Schema, &QueryContext) -> Result<Bytes, Failure>;

/// The codecs and the query method of one [`Service`].
pub(super) struct Application {
    /// Decodes a client's command, checks that the caller may propose it, and encodes it for the log.
    pub(super) prepare: fn(&AnyNode, Caller, &Bytes) -> Result<Prepared, Failure>,
    pub(super) encode_response: fn(Slot) -> Result<Bytes, CommandError>,
    pub(super) query: Query,
    /// Whether a client in this process may take a response as it is, because encoding would not change it.
    pub(super) is_canonical: bool,
}

impl Application {
    pub(super) fn of<S: Service>() -> Self {
        Self {
            prepare: prepare::<S>,
            encode_response: encode_response::<S>,
            query: query::<S>,
            is_canonical: S::Command::HOOKS.is_canonical,
        }
    }
}

fn prepare<S: Service>(node: &AnyNode, caller: Caller, bytes: &Bytes) -> Result<Prepared, Failure> {
    let command = decode_command::<S>(node, bytes).map_err(ProposeError::Encode)?;
    if S::is_administrative(&command) {
        caller.require(Access::Administer)?;
    }
    if S::Command::HOOKS.is_canonical {
        return Ok(node::prepare_canonical::<S>(node, &command, bytes.clone()));
    }
    // Encoding it here fills in serde's defaults once for all replicas.
    Ok(node::prepare::<S>(node, command, Some(bytes))?)
}

/// The log gets the command as this program encodes it, so a field that its type lacks would be lost.
fn decode_command<S: Service>(node: &AnyNode, bytes: &Bytes) -> Result<S::Command, CommandError> {
    let (command, dropped) = decode::<S>(bytes, node.schema())?;
    dropped.enforce::<S::Command>().map_err(CommandError)?;
    Ok(command)
}

fn encode_response<S: Service>(slot: Slot) -> Result<Bytes, CommandError> {
    typed::encode(&node::response::<S>(slot))
}

fn query<S: Service>(
    state: &dyn Any,
    query: &[u8],
    schema: Schema,
    context: &QueryContext,
) -> Result<Bytes, Failure> {
    let query = typed::decode_request(query, schema).map_err(|error| invalid("query", &error))?;
    let answer = node::downcast::<S>(state).query_with_context(query, context);
    typed::encode(&answer).map_err(|error| invalid("answer", &error))
}

fn invalid(what: &str, error: &CommandError) -> Failure {
    Code::Codec.because(format!("the {what}: {}", error.0))
}
