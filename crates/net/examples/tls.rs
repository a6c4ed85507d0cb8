//! Mutual TLS: an authenticated call, a rejected impostor and a certificate rotation.
//!
//! `cargo run -p quorate-net --features tls --example tls`

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::tls::{ClusterNames, NodeNames, Tls, TlsConfig, TlsMaterial};
use quorate_net::{ClusterId, Endpoint, NodeId, Tcp};
use quorate_transport::{
    Body, Handler, Incoming, Message, NodeIdentity, PeerEvent, ProtocolId, Status, Transport,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

const CLUSTER: ClusterId = ClusterId::new(1);
const GREET: ProtocolId = ProtocolId::USER;

struct Greeter;

#[async_trait::async_trait]
impl Handler for Greeter {
    async fn on_call(&self, from: NodeIdentity, _: Incoming) -> Result<Body, Status> {
        Ok(format!("hello, node {}", from.node).into())
    }
}

/// A certificate authority. In production, keep its key off the nodes.
struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Result<Self, rcgen::Error> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        Ok(Self(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?))
    }

    /// A certificate for a node, and its key.
    fn issue(&self, node: NodeId) -> Result<TlsMaterial, Box<dyn Error>> {
        let params = CertificateParams::new([ClusterNames(CLUSTER).name(node)])?;
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.0)?;
        Ok(TlsMaterial::from_pem(certificate.pem(), key.serialize_pem(), self.0.pem())?)
    }
}

async fn start(node: u64, tls: &Tls) -> Result<Endpoint, Box<dyn Error>> {
    let acceptor = tls.acceptor(Tcp::bind("127.0.0.1:0").await?);
    Ok(Endpoint::builder(CLUSTER, NodeId::new(node)).start(tls.connector(Tcp), acceptor)?)
}

async fn greeting(from: &Endpoint) -> Result<String, Box<dyn Error>> {
    let answer = from.call(NodeId::new(2), Message::new(GREET, "")).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let authority = Authority::new()?;
    let tls = |node| -> Result<Tls, Box<dyn Error>> {
        Ok(Tls::new(ClusterNames(CLUSTER), authority.issue(NodeId::new(node))?, TlsConfig::default())?)
    };
    let two = start(2, &tls(2)?).await?;
    let _greeting = two.register(GREET, Arc::new(Greeter))?;

    let one_tls = tls(1)?;
    let one = start(1, &one_tls).await?;
    one.set_peer(NodeId::new(2), two.local_addr());
    println!("node 1 received: {}", greeting(&one).await?);

    // Node 3 claims to be node 1, but its certificate says otherwise.
    let three_tls = tls(3)?;
    let impostor = start(1, &three_tls).await?;
    let mut events = impostor.events();
    impostor.set_peer(NodeId::new(2), two.local_addr());
    match tokio::time::timeout(Duration::from_secs(10), events.next()).await? {
        Some(PeerEvent::Refused { why, .. }) => println!("the impostor was rejected: {why}"),
        other => return Err(format!("the impostor was not rejected: {other:?}").into()),
    }

    // Certificates are renewed without a restart.
    one_tls.reload(authority.issue(NodeId::new(1))?)?;
    let three = start(3, &three_tls).await?;
    let _greeting = three.register(GREET, Arc::new(Greeter))?;
    // Existing connections are kept. This new connection uses the new certificate.
    one.set_peer(NodeId::new(3), three.local_addr());
    let answer = one.call(NodeId::new(3), Message::new(GREET, "")).await?;
    println!("after rotation, node 1 received from node 3: {}", String::from_utf8_lossy(&answer));
    one.shutdown().await;
    three.shutdown().await;
    two.shutdown().await;
    Ok(())
}
