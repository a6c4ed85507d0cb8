//! Three nodes of a peer and their clients, which run in a separate program: `benches/d-engine` or
//! `benches/hiqlite`.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use quorate_benches::process::{self, Process};
use tempfile::TempDir;

use crate::load::{self, CLIENTS, KEYS, Operation};

#[derive(Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) name: &'static str,
    /// The environment variable that names the program.
    pub(crate) variable: &'static str,
}

pub(crate) const D_ENGINE: Peer = Peer { name: "d-engine-0.2.4", variable: "QUORATE_D_ENGINE" };
pub(crate) const HIQLITE: Peer = Peer { name: "hiqlite-0.15.3", variable: "QUORATE_HIQLITE" };

pub(crate) struct PeerCluster {
    program: PathBuf,
    addresses: String,
    _nodes: [Process; 3],
    _directory: TempDir,
}

impl PeerCluster {
    /// Also writes the keys. Returns `None` if the program is not named.
    pub(crate) fn start(peer: Peer) -> Option<Self> {
        let program = std::path::absolute(std::env::var_os(peer.variable)?).expect("a path");
        let directory = TempDir::new().expect("a temporary directory");
        let addresses = process::free_addresses::<6>().map(|address| address.to_string()).join(",");
        let start = |id| {
            Process::start(Command::new(&program).args([&addresses, "node", id]).current_dir(&directory))
        };
        let cluster = Self { _nodes: ["1", "2", "3"].map(start), program, addresses, _directory: directory };
        cluster.run("Fill");
        Some(cluster)
    }

    pub(crate) fn throughput(&self, operation: Operation) -> f64 {
        self.run(&format!("{operation:?}"))
    }

    fn run(&self, operation: &str) -> f64 {
        let numbers =
            [CLIENTS as u128, KEYS.into(), load::turn().as_millis()].map(|number| number.to_string());
        let mut command = Command::new(&self.program);
        let output =
            command.args([&self.addresses, operation]).args(numbers).stderr(Stdio::inherit()).output();
        String::from_utf8_lossy(&output.expect("the program runs").stdout)
            .trim()
            .parse()
            .expect("it prints a rate")
    }
}
