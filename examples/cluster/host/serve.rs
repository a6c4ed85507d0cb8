//! One node, configured by flags.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use quorate_core::ClusterId;
use quorate_net::resolve::{Names, SystemResolver};
use quorate_net::{Endpoint, Tcp};
use quorate_raft::Config;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{Failure, member};
use crate::app::Signals;
use crate::console::Console;
use crate::node::{Member as _, Replicated};
use crate::resp::Server;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// This node's ID
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// This node's data directory
    #[arg(long)]
    dir: PathBuf,
    /// The cluster's members, separated by commas. Keep the list for later starts
    #[arg(long, required = true, value_name = "ID=HOST:PORT", value_delimiter = ',', value_parser = member)]
    peers: Vec<(u64, String)>,
    /// Where to listen for other nodes
    #[arg(long, default_value = "127.0.0.1:7000")]
    listen: String,
    /// Where to listen for Redis clients and `admin`. It has no authentication
    #[arg(long, default_value = "127.0.0.1:6379")]
    redis: String,
    /// The cluster's ID in hexadecimal. Nodes with another ID cannot connect
    #[arg(long, default_value = "1", value_parser = |text: &str| u64::from_str_radix(text, 16))]
    cluster: u64,
    /// This node's certificate (PEM), for mutual TLS between nodes
    #[arg(long, requires_all = ["tls_key", "tls_ca"])]
    tls_cert: Option<PathBuf>,
    /// The certificate's private key (PEM)
    #[arg(long, requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// The certificate authority (PEM)
    #[arg(long, requires = "tls_cert")]
    tls_ca: Option<PathBuf>,
    /// Without TLS, also listen on and dial addresses other than loopback. Any host that reaches --listen can
    /// then read and change all data
    #[arg(long, conflicts_with = "tls_cert")]
    allow_insecure_plaintext: bool,
}

pub(super) async fn run(options: Options) -> Result<String, Failure> {
    let mut signals = Signals::new()?;
    let peers: BTreeMap<_, _> = options.peers.iter().cloned().collect();
    if peers.len() != options.peers.len() {
        return Err("--peers names an ID twice".into());
    }
    let Options { id, redis, .. } = &options;
    let clients = TcpListener::bind(redis).await.map_err(|error| format!("--redis {redis}: {error}"))?;
    let endpoint = Arc::new(endpoint(&options).await?);
    let config = Config::new(*id).members(peers);
    let node = Replicated::start(config, options.dir.clone(), endpoint.clone()).await?;
    Console::default().line(format_args!(
        "node={id} listen={} redis={}",
        endpoint.local_addr(),
        clients.local_addr()?
    ));

    let (closing, closed) = watch::channel(false);
    let server = tokio::spawn(Server::new(clients, node.clone()).run(closed));
    let end = tokio::select! {
        () = signals.next() => Ok(format!("node={id} stopped")),
        reason = node.stopped() => Err(reason),
    };
    // Clients need the node to finish, and the node needs the endpoint to transfer leadership.
    closing.send_replace(true);
    server.await?;
    node.shutdown().await;
    endpoint.shutdown().await;
    Ok(end?)
}

async fn endpoint(options: &Options) -> Result<Endpoint, Failure> {
    let (cluster, listen) = (ClusterId::new(options.cluster), &options.listen);
    let mut builder = Endpoint::builder(cluster, options.id.into());
    if options.allow_insecure_plaintext {
        builder = builder.allow_insecure_plaintext();
    }
    let acceptor = Tcp::bind(listen).await.map_err(|error| format!("--listen {listen}: {error}"))?;
    match (&options.tls_cert, &options.tls_key, &options.tls_ca) {
        (None, None, None) => Ok(builder.start(Names::new(Tcp, SystemResolver), acceptor)?),
        #[cfg(feature = "tls")]
        (Some(certificate), Some(key), Some(ca)) => {
            use quorate_net::tls::{ClusterNames, Tls, TlsConfig, TlsMaterial};
            let material = TlsMaterial::from_files(certificate, key, ca)?;
            let tls = Tls::new(ClusterNames(cluster), material, TlsConfig::default())?;
            Ok(builder.start(Names::new(tls.connector(Tcp), SystemResolver), tls.acceptor(acceptor))?)
        }
        _ => Err("this program was built without its `tls` feature".into()),
    }
}
