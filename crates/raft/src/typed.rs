use bytes::Bytes;
use quorate_transport::{Bincode, Codec};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::state_machine::{Command, CommandError};

/// A [`Command`] for a serde type, encoded with bincode.
///
/// The format has no field names, so adding or moving a field makes older logs unreadable. Add variants at
/// the end of an enum instead, or implement [`Command`] with a version prefix.
///
/// Avoid serde's `skip_serializing_if`, `flatten`, `tag` and `untagged`. `Node::propose` refuses a value that
/// skips a named field, or that does not decode from its own encoding.
///
/// ```
/// use quorate_raft::{Command, Typed};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize, PartialEq, Debug)]
/// struct Add(u64);
///
/// let bytes = Typed(Add(3)).encode()?;
/// assert_eq!(Typed::<Add>::decode(bytes)?.0, Add(3));
/// # Ok::<(), quorate_raft::CommandError>(())
/// ```
#[doc(alias("serde", "bincode"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Typed<T>(pub T);

impl<T: Serialize + DeserializeOwned + Send + 'static> Command for Typed<T> {
    fn encode(&self) -> Result<Bytes, CommandError> {
        Bincode::default().encode_complete(&self.0).map_err(|error| CommandError(error.to_string()))
    }

    fn decode(bytes: Bytes) -> Result<Self, CommandError> {
        Bincode::default().decode(&bytes).map(Self).map_err(|error| CommandError(error.to_string()))
    }
}

impl<T> From<T> for Typed<T> {
    fn from(command: T) -> Self {
        Self(command)
    }
}
