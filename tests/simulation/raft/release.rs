use quorate_core::{Core, Time};
use quorate_raft::engine::{Engine, EngineInput, EngineOutput, Envelope, Input, Output};
use quorate_raft::legacy::Raft;
use quorate_raft::status::Status;

/// The software that a host runs.
pub(super) enum Release {
    /// Knows only format 1, and drops what it cannot decode.
    Old(Raft),
    New(Engine),
}

impl Release {
    pub(super) fn status(&self) -> Status {
        match self {
            Self::Old(raft) => raft.status(),
            Self::New(engine) => engine.status(),
        }
    }

    pub(super) fn engine(&self) -> Option<&Engine> {
        match self {
            Self::Old(_) => None,
            Self::New(engine) => Some(engine),
        }
    }
}

impl Core for Release {
    type Input = EngineInput;
    type Output = EngineOutput;

    fn handle(&mut self, now: Time, input: EngineInput) {
        match (self, input) {
            (Self::New(engine), input) => engine.handle(now, input),
            (Self::Old(raft), EngineInput::Raft(input)) => raft.handle(now, input),
            (Self::Old(raft), EngineInput::Received { from, envelope }) => {
                if let Some(message) =
                    envelope.message().filter(|&plain| Envelope::from(plain.clone()) == envelope)
                {
                    raft.handle(now, Input::Message { from, message: message.clone() });
                }
            }
            (Self::Old(_), _) => {}
        }
    }

    fn poll(&mut self) -> Option<EngineOutput> {
        match self {
            Self::Old(raft) => Some(match raft.poll()? {
                Output::Send { to, message } => EngineOutput::Send { to, envelope: message.into() },
                output => output.into(),
            }),
            Self::New(engine) => engine.poll(),
        }
    }

    fn deadline(&self) -> Option<Time> {
        match self {
            Self::Old(raft) => raft.deadline(),
            Self::New(engine) => engine.deadline(),
        }
    }

    fn fingerprint(&self) -> u64 {
        match self {
            Self::Old(raft) => raft.fingerprint(),
            Self::New(engine) => engine.fingerprint(),
        }
    }
}
