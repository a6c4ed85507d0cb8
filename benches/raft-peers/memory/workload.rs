//! The commands and state machines that both sides run.

use std::fmt::{self, Debug, Display};

use quorate_benches::Sink;
use quorate_raft::state_machine::{Bytes, Typed};
use quorate_raft::{ApplyContext, SerdeStateMachine, StateMachine};
use quorate_transport::codec::{Bincode, Codec};
use serde::{Deserialize, Serialize};

/// A kind of command. openraft's type config needs the supertraits.
pub(crate) trait Workload: Copy + Debug + Default + Ord + Send + Sync + 'static {
    /// The command as openraft carries it.
    type Command: Clone + Debug + Display + Send + Sync;
    type Response: Default + Send + Sync;
    /// Our state machine.
    type Machine: StateMachine;

    fn command() -> Self::Command;

    fn apply(state: &mut u64, command: Self::Command) -> Self::Response;

    /// What openraft's log and links make of a command. `None` if they pass it along as it is.
    fn encode(_: &Self::Command) -> Option<Bytes> {
        None
    }

    /// Takes a command through one of openraft's links.
    fn transmit(_: &mut Self::Command) {}

    fn our_machine() -> Self::Machine;

    fn our_command() -> <Self::Machine as StateMachine>::Command;
}

/// Empty commands, which the state machine discards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Empty;

impl Workload for Empty {
    type Command = Self;
    type Response = ();
    type Machine = Sink;

    fn command() -> Self {
        Self
    }

    fn apply(_: &mut u64, _: Self) {}

    fn our_machine() -> Sink {
        Sink
    }

    fn our_command() -> Bytes {
        Bytes::new()
    }
}

impl Display for Empty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("empty")
    }
}

/// [`Put`] commands. The state is only a sum, so that the figures show the cost of Raft and not of a map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Puts<const PEER_ENCODES: bool>;

/// 256 bytes of data: an 8-byte key and a newly allocated 248-byte value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Put {
    key: u64,
    value: String,
}

impl<const PEER_ENCODES: bool> Workload for Puts<PEER_ENCODES> {
    type Command = Put;
    type Response = u64;
    type Machine = Sum;

    fn command() -> Put {
        const VALUE: &str = match std::str::from_utf8(&[b'x'; 248]) {
            Ok(value) => value,
            Err(_) => unreachable!(),
        };
        Put { key: u64::MAX, value: VALUE.to_owned() }
    }

    fn apply(sum: &mut u64, Put { key, value }: Put) -> u64 {
        *sum = sum.wrapping_add(key).wrapping_add(value.len() as u64);
        *sum
    }

    fn encode(command: &Put) -> Option<Bytes> {
        PEER_ENCODES.then(|| Bincode::default().encode(command).expect("it encodes"))
    }

    fn transmit(command: &mut Put) {
        if let Some(sent) = Self::encode(command) {
            *command = Bincode::default().decode(&sent).expect("it decodes");
        }
    }

    fn our_machine() -> Sum {
        Sum(0)
    }

    fn our_command() -> Typed<Put> {
        Typed(Self::command())
    }
}

impl Display for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "put {}", self.key)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Sum(u64);

impl SerdeStateMachine for Sum {
    type Command = Put;
    type Response = u64;

    fn apply(&mut self, command: Put, _: &ApplyContext) -> u64 {
        Puts::<false>::apply(&mut self.0, command)
    }
}
