use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::Rng;
use quorate_raft::session::{ReadToken, SessionId};
use quorate_raft::storage::Index;
use quorate_sim::check::Value;

/// Identifies a client operation within a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OperationId(pub u64);

/// Who makes an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Client {
    /// A client that makes only this operation.
    Single,
    /// A reader of one node's local state.
    Local,
    /// One of the clients that keep a read token.
    Holder(usize),
    /// One of the clients that keep a session.
    Session(usize),
}

/// What an operation asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invocation {
    /// A write of its register, without retries.
    Write,
    /// A read of its register.
    Read(Level),
    /// One attempt at a session's request.
    Session(Request),
}

/// A request of a client with a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Request {
    /// Opens the session.
    Open(SessionId),
    /// A write that is applied at most once.
    Once {
        /// The session.
        session: SessionId,
        /// The command's number in the session.
        sequence: u64,
        /// The write, which is the same in all attempts.
        command: OperationId,
    },
    /// Closes the session.
    Close(SessionId),
}

impl Request {
    /// The session that it belongs to.
    pub fn session(self) -> SessionId {
        let (Self::Open(session) | Self::Once { session, .. } | Self::Close(session)) = self;
        session
    }
}

/// The consistency level of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Level {
    /// Confirmed by a quorum.
    Linearizable,
    /// Confirmed by a lease, if there is one.
    Lease,
    /// At or after a token.
    Sequential {
        /// The client's token.
        token: ReadToken,
        /// The newest index that the client has written or read.
        seen: Index,
    },
    /// With another cluster's token.
    Foreign(ReadToken),
    /// Of whatever the node has applied.
    Local,
}

impl Client {
    pub(super) const HOLDERS: usize = 3;
    pub(super) const SESSIONS: usize = 3;
}

impl OperationId {
    pub(super) fn new(client: Client, number: u64) -> Self {
        let client = match client {
            Client::Single => 0,
            Client::Local => 1,
            Client::Holder(holder) => 10 + holder as u64,
            Client::Session(session) => 20 + session as u64,
        };
        Self(client * NUMBERS + number)
    }

    /// Who makes it.
    pub fn client(self) -> Client {
        match self.0 / NUMBERS {
            0 => Client::Single,
            1 => Client::Local,
            holder @ ..20 => Client::Holder(holder as usize - 10),
            session => Client::Session(session as usize - 20),
        }
    }

    /// The register that it reads or writes. The last two belong to the sequentially consistent history.
    pub fn register(self) -> usize {
        let shared = REGISTERS - 2;
        if self.client() == Client::Single { self.0 as usize % shared } else { shared + self.0 as usize % 2 }
    }

    /// The register, for a history checker.
    pub(super) fn key(self) -> Value {
        (self.register() as i64).into()
    }

    /// A command that carries the operation's ID, padded so that it exercises the byte limits.
    pub(super) fn command(self, rng: &mut Rng, padding_max: u64) -> Bytes {
        let padding = rng.range(0..padding_max + 1) as usize;
        let mut bytes = BytesMut::with_capacity(8 + padding);
        bytes.put_u64(self.0);
        bytes.put_bytes(self.0 as u8, padding);
        bytes.freeze()
    }

    /// The operation that a command belongs to.
    pub(super) fn of(command: &[u8]) -> Option<Self> {
        let id = command.first_chunk::<8>()?;
        // The first byte describes the encoding.
        Some(Self(u64::from_be_bytes(*id) << 8 >> 8))
    }
}

/// How many registers a state machine has.
pub(super) const REGISTERS: usize = 6;
/// More than a run has operations.
const NUMBERS: u64 = 1_000_000;
