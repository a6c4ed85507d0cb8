//! What this workspace's own state machines and commands tell a node, beyond the traits' documented methods.
//!
//! Each trait has one hidden item that gives its hooks. Any release may change them.
//!
//! That item is a constant in `Command`, and a function in `StateMachine`. A trait with an associated constant is
//! not dyn compatible, and an application may wrap a `Box<dyn StateMachine>`.

use std::io;

use bytes::Bytes;
use quorate_core::schema::{Dropped, Shape};

use super::{CommandError, DiskStateMachine, RestoreError, SnapshotWriter, StateMachine};

/// A state machine's database.
pub type Database<S> =
    dyn DiskStateMachine<Command = <S as StateMachine>::Command, Response = <S as StateMachine>::Response>;

/// The hooks of a [`StateMachine`]. `OnDisk`, `SerdeStateMachine`, `quorate-kv` and `quorate-sharded` set some.
#[allow(missing_debug_implementations, reason = "it holds only functions")]
pub struct MachineHooks<S: StateMachine> {
    /// The database, if the state is on disk. The answer must not change.
    pub database: fn(&mut S) -> Option<&mut Database<S>>,
    /// Restores a state in memory, and notes the fields that it drops.
    pub restore_noting: fn(&mut S, &mut dyn io::Read, &mut Dropped) -> Result<(), RestoreError>,
    /// A hash of the state's types, on which its digest depends.
    pub type_layout: fn(&S) -> Option<u64>,
    /// The application version of the program's types, which may be above the one that the node declares.
    pub program_version: fn(&S) -> u32,
    /// A view for a backup, without the history of changes.
    pub snapshot_without_history: fn(&S) -> Option<io::Result<SnapshotWriter>>,
}

impl<S: StateMachine> MachineHooks<S> {
    /// Those of a state machine that has only the documented methods.
    pub const PLAIN: Self = Self {
        database: |_| None,
        restore_noting: |state, snapshot, _| state.restore_from(snapshot),
        type_layout: |_| None,
        program_version: S::application_version,
        snapshot_without_history: |_| None,
    };
}

/// The hooks of a [`Command`](super::Command). `Typed`, `quorate-kv` and `quorate-sharded` set some.
#[allow(missing_debug_implementations, reason = "it holds only functions")]
pub struct CommandHooks<C> {
    /// Set if the encoding has the names of fields and variants.
    pub names: Option<Names<C>>,
    /// Set if a stored command may be in bincode.
    pub bincode: Option<Bincode<C>>,
    /// Whether `apply` keeps no slice of a command. It is then decoded without a copy.
    pub is_short_lived: bool,
    /// Whether commands and responses decode to exactly what was encoded. A server then logs a client's bytes
    /// without encoding the command again, and a client in the same process gets the response itself. The
    /// state machine must use time.
    pub is_canonical: bool,
}

impl<C> CommandHooks<C> {
    /// Those of a command that has only the documented methods.
    pub const PLAIN: Self = Self { names: None, bincode: None, is_short_lived: false, is_canonical: false };
}

/// What a node can do with a command whose encoding has names.
#[allow(missing_debug_implementations, reason = "it holds only functions")]
pub struct Names<C> {
    /// Decodes a command, and notes the fields that the type lacks.
    pub decode_noting: fn(&[u8], &mut Dropped) -> Result<C, CommandError>,
    /// Describes the type.
    pub shapes: fn() -> Vec<Shape>,
    /// Reads the commands of another program.
    pub transcode: Transcode,
}

/// What a node knows about a command type's older encoding.
#[allow(missing_debug_implementations, reason = "it holds only functions")]
pub struct Bincode<C> {
    /// Whether a stored command is in bincode.
    pub(crate) is_bincode: fn(&[u8]) -> bool,
    /// A command's size without its names, which counts against the size limit.
    #[cfg_attr(not(feature = "driver"), allow(dead_code))]
    pub(crate) len: fn(&C) -> Option<usize>,
}

/// How a member reads the commands of another program.
#[derive(Clone, Copy, Debug)]
pub struct Transcode {
    /// Notes the fields that the type lacks, and returns the new encoding or the cause of a failure.
    pub(crate) run: fn(&[u8], &mut Dropped) -> Result<Bytes, String>,
    /// Whether two encodings decode to the same command.
    pub(crate) is_same: fn(&[u8], &[u8]) -> bool,
}
