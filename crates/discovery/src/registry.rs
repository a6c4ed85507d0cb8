//! A central registry that runs inside your processes, replicated with Raft.
//!
//! Run a [`Server`] on one, three or five nodes. Any other node uses a [`Client`].
//!
//! ```
//! use std::{sync::Arc, time::Duration};
//! use quorate_discovery::registry::{Client, Config, Memory, Server};
//! use quorate_discovery::{Discovery, Instance};
//! use quorate_transport::MemoryNetwork;
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!
//! let network = MemoryNetwork::new(1.into());
//! let servers = [(1, "memory:1")];
//! let storage = Memory::new(1); // `Log::open_healing(directory)?` in production
//! let server = Server::start(Config::new(1).members(servers), storage, Arc::new(network.join(1.into()))).await?;
//!
//! let discovery = Discovery::new(Client::new(Arc::new(network.join(100.into())), servers)?);
//! let instance = Instance::new("orders-1", "10.0.0.7:8080");
//! let _registration = discovery.register("orders", instance, Duration::from_secs(10)).await?;
//!
//! let snapshot = Discovery::new(server.client()).watch("orders")?.next().await.unwrap();
//! assert_eq!(snapshot.instances()[0].address, "10.0.0.7:8080");
//! # Ok(()) }
//! ```

mod client;
mod expiry;
mod message;
mod server;
mod status;
mod table;

use std::time::Duration;

pub use quorate_raft::seed::Autopilot;
pub use quorate_raft::status::Availability;
pub use quorate_raft::storage::Memory;
#[doc(no_inline)]
pub use quorate_raft::{Config, Log, Seed};
use quorate_transport::ProtocolId;

pub use self::client::Client;
pub use self::server::Server;
pub use self::status::{RegistryEvent, RegistryStatus};

/// The transport protocol ID of calls to the registry.
pub const REGISTRY_PROTOCOL: ProtocolId = ProtocolId::new(0x0040);

/// How long a server may take over a call before the client tries the next one.
const CALL_MAX: Duration = Duration::from_secs(1);
/// How long a server holds a watch's call while the list is unchanged.
const POLL_MAX: Duration = Duration::from_secs(1);
