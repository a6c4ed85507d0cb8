//! For programs of earlier releases: superseded items, which keep working. Each says what replaces it.

use quorate_core::{BootId, Core, Time};

use crate::engine::{Engine, EngineOutput, Input, Output, Status};
use crate::storage::Recovered;
use crate::types::config::Config;
use crate::types::envelope::{Contents, Envelope};
use crate::types::error::ConfigError;
use crate::types::identity::Identity;

/// A sans-IO Raft node with fixed membership, using format 1 on disk and on the wire.
///
/// Superseded by [`Engine`], which has membership changes, leadership transfer and a cluster identity.
/// [`Node`](crate::Node) runs an engine on Tokio.
///
/// [`Engine`] lists the driver's duties. With this type, set [`Config::bootstrap`] on a node's first start
/// only: a wiped node that bootstraps again can vote.
#[derive(Clone, Debug)]
#[deprecated(since = "TBD", note = "use `Node`, or `engine::Engine` for a driver of your own")]
pub struct Raft(Engine);

impl Raft {
    /// Creates a node from its recovered state.
    ///
    /// `boot` must be new at each start. `seed` randomizes the timeouts and must differ between nodes.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the config is invalid, or if the recovered state is inconsistent, belongs to
    /// another node or uses format 2.
    pub fn new(
        mut config: Config,
        recovered: Recovered,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, ConfigError> {
        if let Some(identity) = Identity::read(&recovered.hard_state) {
            if identity.node != config.node {
                return Err(ConfigError { field: "node", reason: "is not the node that wrote this storage" });
            }
            if identity.instance.is_some() {
                return Err(ConfigError {
                    field: "recovered",
                    reason: "uses format 2; run it with `Engine`",
                });
            }
        }
        config.format_version = 1;
        Engine::unmanaged(config, recovered, boot, seed, now).map(Self)
    }

    /// The node's current status.
    pub fn status(&self) -> Status {
        self.0.status()
    }
}

impl Core for Raft {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        self.0.handle(now, input.into());
    }

    fn poll(&mut self) -> Option<Output> {
        Some(match self.0.poll()? {
            EngineOutput::Raft(output) => output,
            EngineOutput::Send { to, envelope: Envelope(Contents::Raft(None, message)) } => {
                Output::Send { to, message }
            }
            output => unreachable!("an unmanaged engine produced {output:?}"),
        })
    }

    fn deadline(&self) -> Option<Time> {
        self.0.deadline()
    }

    fn fingerprint(&self) -> u64 {
        self.0.fingerprint()
    }
}
