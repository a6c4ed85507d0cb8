//! One interface to the crate's two sans-IO nodes, for the tests that drive one by hand.

use quorate_core::{BootId, Core, Time};
use quorate_raft::Config;
use quorate_raft::engine::{Engine, EngineInput, EngineOutput, Input, Output};
use quorate_raft::legacy::Raft;
use quorate_raft::status::Status;
use quorate_raft::storage::Recovered;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Kind {
    /// `Engine` in format 2.
    #[default]
    Engine,
    /// `legacy::Raft`, which speaks format 1.
    Legacy,
}

/// Runs a test on each kind of node. The output of a failed test ends with the kind.
pub(crate) fn on_both(test: impl Fn(Kind)) {
    for kind in [Kind::Engine, Kind::Legacy] {
        println!("on {kind:?}");
        test(kind);
    }
}

#[derive(Clone)]
pub(crate) enum AnyCore {
    Engine(Engine),
    Legacy(Raft),
}

impl AnyCore {
    /// The node's ID is its random seed.
    pub(crate) fn new(kind: Kind, config: Config, recovered: Recovered, boot: BootId, now: Time) -> Self {
        let seed = config.node.get();
        match kind {
            Kind::Engine => {
                Self::Engine(Engine::new(config, recovered, boot, seed, now).expect("a node starts"))
            }
            Kind::Legacy => {
                Self::Legacy(Raft::new(config, recovered, boot, seed, now).expect("a node starts"))
            }
        }
    }

    pub(crate) fn status(&self) -> Status {
        match self {
            Self::Engine(engine) => engine.status(),
            Self::Legacy(raft) => raft.status(),
        }
    }
}

impl Core for AnyCore {
    type Input = EngineInput;
    type Output = EngineOutput;

    fn handle(&mut self, now: Time, input: EngineInput) {
        match (self, input) {
            (Self::Engine(engine), input) => engine.handle(now, input),
            (Self::Legacy(raft), EngineInput::Raft(input)) => raft.handle(now, input),
            (Self::Legacy(raft), EngineInput::Received { from, envelope }) => {
                let message = envelope.message().expect("format 1 has no control messages").clone();
                raft.handle(now, Input::Message { from, message });
            }
            (Self::Legacy(_), input) => panic!("`legacy::Raft` has no such input: {input:?}"),
        }
    }

    fn poll(&mut self) -> Option<EngineOutput> {
        match self {
            Self::Engine(engine) => engine.poll(),
            Self::Legacy(raft) => Some(match raft.poll()? {
                Output::Send { to, message } => EngineOutput::Send { to, envelope: message.into() },
                output => output.into(),
            }),
        }
    }

    fn deadline(&self) -> Option<Time> {
        match self {
            Self::Engine(engine) => engine.deadline(),
            Self::Legacy(raft) => raft.deadline(),
        }
    }

    fn fingerprint(&self) -> u64 {
        match self {
            Self::Engine(engine) => engine.fingerprint(),
            Self::Legacy(raft) => raft.fingerprint(),
        }
    }
}
