//! Commands and responses that derive serde.

use bytes::Bytes;
use quorate_core::Schema;
use quorate_core::schema::Dropped;
use quorate_transport::codec::{Bincode, Codec, CodecError, SelfDescribing};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::types::state_machine::hooks::{self, CommandHooks, Names, Transcode};
use crate::types::state_machine::{Command, CommandError, ResponseCodec};

/// A [`Command`] for a serde type.
///
/// A node stores it with the names of its fields and variants, so the type may gain both later; see
/// [changing the state machine](crate::manual::changing_the_state_machine). `Node::propose` refuses a value
/// that does not decode from its own encoding, or that is nested more than 512 levels deep.
///
/// The variants of an `untagged` enum must be distinct, or serde reads a later one as an earlier one. An
/// exact schema refuses such a command only if a field is lost.
///
/// [`decode`](Command::decode) also reads bincode, which an older log may hold.
///
/// ```
/// use quorate_raft::state_machine::{Command, Typed};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize, PartialEq, Debug)]
/// struct Add(u64);
///
/// let bytes = Typed(Add(3)).encode()?;
/// assert_eq!(Typed::<Add>::decode(bytes)?.0, Add(3));
/// # Ok::<(), quorate_raft::state_machine::CommandError>(())
/// ```
#[doc(alias("serde", "bincode"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Typed<T>(pub T);

impl<T: Serialize + DeserializeOwned + Send + 'static> Command for Typed<T> {
    fn encode(&self) -> Result<Bytes, CommandError> {
        encode(&self.0)
    }

    fn decode(bytes: Bytes) -> Result<Self, CommandError> {
        Self::decode_slice(&bytes)
    }

    fn decode_slice(bytes: &[u8]) -> Result<Self, CommandError> {
        decode(bytes).map(Self)
    }

    const HOOKS: CommandHooks<Self> = CommandHooks {
        names: Some(Names {
            decode_noting: |bytes, dropped| {
                let decoded = SelfDescribing::new().decode_noting(bytes, dropped);
                decoded.map(Self).map_err(|error| CommandError(explain(&error, bytes)))
            },
            shapes: SelfDescribing::shapes::<T>,
            transcode: Transcode { run: transcode::<T>, is_same: is_same::<T> },
        }),
        bincode: Some(hooks::Bincode {
            is_bincode: |bytes| !SelfDescribing::has_prefix(bytes),
            len: |command| Bincode::default().encode_complete(&command.0).ok().map(|bytes| bytes.len()),
        }),
        ..CommandHooks::PLAIN
    };
}

impl<T: Serialize + DeserializeOwned + Send + 'static> ResponseCodec<Typed<T>> {
    /// The codec that stores a response as a [`Typed`] command is stored.
    pub fn typed() -> Self {
        Self { encode: Command::encode, reads_bincode: true, decode: Command::decode }
    }
}

impl<R: Serialize + DeserializeOwned> ResponseCodec<R> {
    /// The codec that stores any serde response, with the names of its fields and variants.
    pub fn serde() -> Self {
        Self::new(encode, |bytes| decode(&bytes))
    }
}

impl<T> From<T> for Typed<T> {
    fn from(command: T) -> Self {
        Self(command)
    }
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, CommandError> {
    SelfDescribing::new().encode(value).map_err(invalid)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CommandError> {
    SelfDescribing::new().decode_stored(bytes).map_err(|error| CommandError(explain(&error, bytes)))
}

/// Decodes a query, an event or a stored response. An exact schema refuses a value in a field that `T` lacks.
pub(crate) fn decode_request<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    schema: Schema,
) -> Result<T, CommandError> {
    SelfDescribing::new().decode_request(bytes, schema).map_err(invalid)
}

fn is_same<T: Serialize + DeserializeOwned>(one: &[u8], other: &[u8]) -> bool {
    let (Ok(one), Ok(other)) = (decode::<T>(one), decode::<T>(other)) else { return false };
    SelfDescribing::new().equal(&one, &other) == Ok(true)
}

fn transcode<T: Serialize + DeserializeOwned>(bytes: &[u8], dropped: &mut Dropped) -> Result<Bytes, String> {
    let codec = SelfDescribing::new();
    let command = codec.decode_noting::<T>(bytes, dropped);
    command.and_then(|command| codec.encode(&command)).map_err(|error| cause(&error))
}

pub(crate) fn invalid(error: CodecError) -> CommandError {
    CommandError(cause(&error))
}

/// An error without the codec's advice, which is meant for messages.
pub(crate) fn cause(error: &CodecError) -> String {
    match error {
        CodecError::Decode(cause) => cause.clone(),
        error => error.to_string(),
    }
}

/// Says why stored bytes do not decode, and which program can read them.
pub(crate) fn explain(error: &CodecError, bytes: &[u8]) -> String {
    let cause = cause(error);
    if SelfDescribing::has_prefix(bytes) {
        format!("{cause} (the stored value does not fit this program's type)")
    } else {
        format!(
            "{cause} (the value is bincode, so the type must not change while `Status::has_bincode_data` is set)"
        )
    }
}
