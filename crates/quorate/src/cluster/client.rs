//! The client of a cluster, for a process that is not one of its nodes.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_driver::init::{Initialized, init};
use quorate_net::resolve::{Names, SystemResolver};
use quorate_net::tls::Tls;
use quorate_net::{Endpoint, Tcp};
use quorate_raft::client::{self as raft, ClientConfig, Servers, Service};
use quorate_transport::Transport;

use super::config::{check_seed, group_of};
use super::error::BoxError;
use super::settings::Variables;
use super::{Config, Error};

/// Reaches a [`Cluster`](super::Cluster)'s services from a process that is no node. It connects on first use.
///
/// The services' handles share its connections, follow the nodes to new addresses, and keep working after it
/// is dropped.
#[derive(Clone)]
pub struct Client {
    transport: Arc<dyn Transport>,
    seed: String,
}

impl Client {
    /// Uses the cluster's name and seed, and its `client_secret` or `secret`.
    ///
    /// # Errors
    ///
    /// [`Error::Config`], or [`Error::Start`] outside a Tokio runtime.
    pub fn new(
        name: impl Into<String>,
        seed: impl Into<String>,
        secret: impl Into<String>,
    ) -> Result<Self, Error> {
        let config = Config::new(name, "", seed, secret);
        let cluster = config.cluster_id()?;
        check_seed(&config.seed)?;
        if config.guessable_secret().is_some() {
            tracing::warn!(
                "the client's secret is a path or an unexpanded variable; name a file in QUORATE_CLIENT_SECRET_FILE"
            );
        }
        let tls = Tls::with_secret(&config.secrets()?).map_err(|error| Error::start("TLS", error))?;
        // The ID is above those of nodes.
        let id = getrandom::u64().map_err(|error| Error::start("the endpoint", error.to_string()))? | 1 << 63;
        let builder = Endpoint::builder(cluster, NodeId::new(id)).config(super::listening::limits());
        let endpoint = builder.start_client(Names::new(tls.connector(Tcp), SystemResolver));
        let endpoint = endpoint.map_err(|error| Error::start("the endpoint", error))?;
        Ok(Self::with_transport(Arc::new(endpoint), config.seed))
    }

    /// Reads `QUORATE_CLUSTER_NAME`, `QUORATE_SEED_ADDRESS`, and `QUORATE_CLIENT_SECRET` or else
    /// `QUORATE_SECRET`. `QUORATE_CLIENT_SECRET_FILE` and `QUORATE_SECRET_FILE` name files with those
    /// secrets.
    ///
    /// # Errors
    ///
    /// As for [`new`](Self::new), or [`Error::File`] if the secret's file cannot be read.
    pub fn from_env() -> Result<Self, Error> {
        let variables = Variables::from_env();
        let secret = variables.value("client_secret")?;
        let secret = if secret.is_empty() { variables.value("secret")? } else { secret };
        Self::new(variables.value("name")?, variables.value("seed")?, secret)
    }

    /// Uses a transport of your own, whose node ID no other process has.
    pub fn with_transport(transport: Arc<dyn Transport>, seed: impl Into<String>) -> Self {
        Self { transport, seed: seed.into() }
    }

    /// Has a node run [`Cluster::init`](super::Cluster::init). The client needs the nodes' secret.
    ///
    /// # Cancel safety
    ///
    /// Some services may still be created. The call can be repeated.
    ///
    /// # Errors
    ///
    /// [`Error::Init`] names the node or the service that is in the way.
    pub async fn init(&self, limit: Duration) -> Result<Initialized, Error> {
        Ok(init(Arc::clone(&self.transport), &self.seed, limit).await?)
    }

    /// The key-value store with this name.
    ///
    /// # Errors
    ///
    /// As for [`raft`](Self::raft).
    #[cfg(feature = "kv")]
    #[cfg_attr(docsrs, doc(cfg(feature = "kv")))]
    pub fn kv(&self, name: &str) -> Result<quorate_kv::Kv, Error> {
        self.raft::<quorate_kv::Store>(name).map(Into::into)
    }

    /// The state machine with this name. If the nodes have none, its calls fail after their timeout, with an
    /// error that lists a node's services.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for an invalid name, or [`Error::Start`] for a seed that the transport cannot dial.
    pub fn raft<S: Service>(&self, name: &str) -> Result<raft::Client<S>, Error> {
        let config = ClientConfig::default().with_group(group_of(name)?);
        let servers = Servers::from_seed(Arc::clone(&self.transport), &self.seed).map_err(failed)?;
        raft::Client::of_service(servers, config, name).map_err(failed)
    }

    /// The cluster's leaderless store. Its keyspace handles have the same methods as those on a node.
    ///
    /// ```
    /// # async fn example(client: quorate::cluster::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// client.quorum()?.set("carts").add("alice", "book").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a seed that the transport cannot dial.
    #[cfg(feature = "quorum")]
    #[cfg_attr(docsrs, doc(cfg(feature = "quorum")))]
    pub fn quorum(&self) -> Result<quorate_quorum::client::Client, Error> {
        Ok(quorate_quorum::client::Client::connect(Arc::clone(&self.transport), &self.seed)?)
    }

    /// The cluster's sharded service.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a seed that the transport cannot dial.
    #[cfg(feature = "sharded")]
    #[cfg_attr(docsrs, doc(cfg(feature = "sharded")))]
    pub fn sharded<S: quorate_sharded::Shard>(&self) -> Result<quorate_sharded::Client<S>, Error> {
        Ok(quorate_sharded::Client::connect(Arc::clone(&self.transport), &self.seed)?)
    }

    /// The cluster's service registry.
    ///
    /// # Errors
    ///
    /// [`Error::Start`] for a seed that the transport cannot dial.
    #[cfg(feature = "discovery")]
    #[cfg_attr(docsrs, doc(cfg(feature = "discovery")))]
    pub fn discovery(&self) -> Result<quorate_discovery::Discovery, Error> {
        let client =
            quorate_discovery::registry::Client::from_seeds(Arc::clone(&self.transport), [&self.seed]);
        client.map(quorate_discovery::Discovery::new).map_err(failed)
    }
}

fn failed(error: impl Into<BoxError>) -> Error {
    Error::start("the client", error)
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("seed", &self.seed).finish_non_exhaustive()
    }
}
