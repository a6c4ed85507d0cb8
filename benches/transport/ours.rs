//! Two endpoints of `quorate-net`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::{ClusterId, NodeId};
use quorate_net::tls::{ClusterNames, NodeNames, Tls, TlsConfig, TlsMaterial, TlsProvider};
use quorate_net::{Endpoint, Tcp};
use quorate_transport::{Body, Handler, Incoming, Message, NodeIdentity, ProtocolId, Status, Transport};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use crate::Echo;

const PROTOCOL: ProtocolId = ProtocolId::USER;
const CLUSTER: ClusterId = ClusterId::new(1);
const CLIENT: NodeId = NodeId::new(1);
const SERVER: NodeId = NodeId::new(2);
const DEADLINE: Duration = Duration::from_secs(10);

/// The channel on which the handler answers at once.
pub(crate) const AT_ONCE: u64 = 0;
/// The channel on which it waits once before it answers, and so takes a task of its own.
pub(crate) const WAITING: u64 = 1;

struct Answers;

#[async_trait]
impl Handler for Answers {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        if call.channel == WAITING {
            tokio::task::yield_now().await;
        }
        Ok(call.body.into())
    }
}

/// Two endpoints that know each other.
pub(crate) struct Pair {
    client: &'static Endpoint,
}

impl Pair {
    /// Over plain TCP.
    pub(crate) async fn start() -> Self {
        let server = Endpoint::builder(CLUSTER, SERVER).bind("127.0.0.1:0").await.expect("loopback is free");
        let client = Endpoint::builder(CLUSTER, CLIENT).peer(SERVER, server.local_addr());
        Self::meet(client.bind("127.0.0.1:0").await.expect("loopback is free"), server).await
    }

    /// Over TLS, both ends with a certificate.
    pub(crate) async fn start_tls(provider: TlsProvider) -> Self {
        let authority = Authority::new();
        let (ours, theirs) = (authority.tls(CLIENT, provider), authority.tls(SERVER, provider));
        let listening = async || Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
        let server = Endpoint::builder(CLUSTER, SERVER);
        let server = server.start(theirs.connector(Tcp), theirs.acceptor(listening().await));
        let server = server.expect("the configuration is right");
        let client = Endpoint::builder(CLUSTER, CLIENT).peer(SERVER, server.local_addr());
        let client = client.start(ours.connector(Tcp), ours.acceptor(listening().await));
        Self::meet(client.expect("the configuration is right"), server).await
    }

    async fn meet(client: Endpoint, server: Endpoint) -> Self {
        server.register(PROTOCOL, Arc::new(Answers)).expect("it is the only handler").forever();
        client.call(SERVER, Message::new(PROTOCOL, "")).await.expect("the server answers");
        let (client, _server) = crate::kept((client, server));
        Self { client }
    }

    /// Calls on `channel`.
    pub(crate) fn echo(&self, channel: u64) -> Echo {
        let client = self.client;
        crate::echo(move |body| {
            let message = Message::new(PROTOCOL, body).on_channel(channel).within(DEADLINE);
            async move { client.call(SERVER, message).await.expect("the server answers") }
        })
    }
}

/// Signs the certificates of the two.
struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let key = KeyPair::generate().expect("there is randomness");
        Self(CertifiedIssuer::self_signed(params, key).expect("the parameters are right"))
    }

    fn tls(&self, node: NodeId, provider: TlsProvider) -> Tls {
        let mut config = TlsConfig::default();
        config.provider = provider;
        let names = ClusterNames(CLUSTER);
        let key = KeyPair::generate().expect("there is randomness");
        let params = CertificateParams::new([names.name(node)]).expect("the name is one");
        let certificate = params.signed_by(&key, &self.0).expect("the parameters are right");
        let material = TlsMaterial::from_pem(certificate.pem(), key.serialize_pem(), self.0.pem());
        Tls::new(names, material.expect("it was just made"), config).expect("it was just made")
    }
}
