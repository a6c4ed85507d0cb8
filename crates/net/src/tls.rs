//! Mutual TLS over any byte stream, with a shared secret or with certificates that are bound to node IDs.

mod ahead;
mod credentials;
mod error;
mod material;
mod names;
mod pem;
mod secret;
mod verify;
mod wrap;

use std::fmt;
use std::sync::Arc;

use quorate_core::NodeId;
#[doc(no_inline)]
pub use quorate_transport::Access;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{CipherSuite, ClientConfig, ServerConfig};
use tokio::sync::watch;

use self::credentials::{Connections, Trusted};
#[cfg(feature = "quic")]
pub(crate) use self::error::refusal_of_alert;
pub use self::error::{TlsError, TlsPart};
pub(crate) use self::error::{refusal_of, refusal_of_config};
pub use self::material::TlsMaterial;
use self::names::Identity;
pub use self::names::{ClusterNames, NodeNames};
pub use self::secret::Secret;
use self::verify::{Chains, Verifier, no_name};
pub use self::wrap::{TlsAcceptor, TlsConnector};

/// Mutual TLS (mTLS) with certificates bound to node IDs, or [with a shared secret](Self::with_secret).
///
/// Create one per node and wrap any connection type with [`connector`](Self::connector) and
/// [`acceptor`](Self::acceptor). Clones share the certificates.
///
/// ```no_run
/// use quorate_net::tls::{ClusterNames, Tls, TlsConfig, TlsMaterial};
/// use quorate_net::{ClusterId, Endpoint, StartError, Tcp};
/// # async fn start(builder: quorate_net::Builder) -> Result<(), Box<dyn std::error::Error>> {
/// let material = TlsMaterial::from_files("node.pem", "node.key", "roots.pem")?;
/// let tls = Tls::new(ClusterNames(ClusterId::from_name("orders-prod")?), material, TlsConfig::default())?;
/// let acceptor = tls.acceptor(Tcp::bind("0.0.0.0:7000").await?);
/// let endpoint = builder.start(tls.connector(Tcp), acceptor)?;
/// // Certificates were renewed:
/// tls.reload(TlsMaterial::from_files("node.pem", "node.key", "roots.pem")?)?;
/// # Ok(()) }
/// ```
///
/// # Verification
///
/// Both certificates must chain to a trusted root, be currently valid, and carry the name that [`NodeNames`]
/// assigns to their node. One node's certificate therefore cannot impersonate another. The dialling node
/// reports failures as [`Refusal::Untrusted`](quorate_transport::error::Refusal::Untrusted). A certificate with an
/// extended key usage needs `clientAuth` to dial and `serverAuth` to accept.
///
/// Only TLS 1.3 is supported, and AES-128-GCM is preferred. Session resumption and early data are disabled,
/// so each connection is fully verified. The process-wide rustls provider is neither used nor installed.
#[doc(alias = "mTLS", alias = "SSL", alias = "encryption")]
#[derive(Clone)]
pub struct Tls(Arc<Inner>);

struct Inner {
    /// The key usage that the first certificate lacked. Its successors may lack it too.
    missing_usage: Option<&'static str>,
    /// `None` with a shared secret, whose holder may claim any node ID.
    names: Option<Box<dyn NodeNames>>,
    client_names: Vec<(Access, Identity)>,
    connections: Connections,
    config: TlsConfig,
    current: watch::Sender<Current>,
}

/// The configuration for new handshakes.
#[derive(Clone)]
pub(crate) struct Current {
    pub(crate) client: Arc<ClientConfig>,
    pub(crate) server: Arc<ServerConfig>,
    trusted: Trusted,
    #[cfg(feature = "quic")]
    pub(crate) key: Arc<PrivateKeyDer<'static>>,
    /// The number of reloads so far.
    pub(crate) generation: u64,
}

impl Current {
    fn new(
        mut client: ClientConfig,
        mut server: ServerConfig,
        trusted: Trusted,
        #[cfg_attr(not(feature = "quic"), expect(unused_variables))] key: Arc<PrivateKeyDer<'static>>,
    ) -> Self {
        client.resumption = Resumption::disabled();
        client.alpn_protocols.insert(0, ALPN.to_vec());
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        server.alpn_protocols = vec![ALPN.to_vec()];
        Self {
            client: Arc::new(client),
            server: Arc::new(server),
            trusted,
            #[cfg(feature = "quic")]
            key,
            generation: 0,
        }
    }
}

/// [`Tls`] settings that cannot be reloaded.
#[derive(Clone, Copy, Default, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct TlsConfig {
    /// The cryptography provider. Default: [`TlsProvider::Ring`].
    pub provider: TlsProvider,
    /// The client authentication policy. Default: [`ClientProof::Required`].
    pub client_proof: ClientProof,
}

/// The cryptography provider for TLS.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum TlsProvider {
    /// `ring`, which needs only a C compiler to build. It has no post-quantum key exchange.
    #[default]
    Ring,
    /// `aws-lc-rs`, which is faster on some machines and supports hybrid post-quantum key exchange.
    #[cfg(feature = "tls-aws-lc")]
    #[cfg_attr(docsrs, doc(cfg(feature = "tls-aws-lc")))]
    AwsLc,
}

/// The TLS client authentication policy.
#[doc(alias = "ClientAuth")]
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
pub enum ClientProof {
    /// Clients must present a trusted certificate for the node ID that they claim.
    #[default]
    Required,
    /// Clients without a certificate can claim any node ID. Use this only if something else restricts access.
    Optional,
}

impl Tls {
    /// Creates a TLS context.
    ///
    /// A certificate that is expired, not yet valid or a CA's is logged as an error but accepted, so that the
    /// node can start and be repaired with [`reload`](Self::reload). So is one that lacks a key usage, which
    /// still serves a node that only dials or only accepts. Only peers check the certificate's name and
    /// issuer.
    ///
    /// # Errors
    ///
    /// A [`TlsError`] if the material is malformed, or the key does not match the certificate.
    pub fn new(names: impl NodeNames, material: TlsMaterial, config: TlsConfig) -> Result<Self, TlsError> {
        let current = watch::Sender::new(build(&material, config)?);
        let checked = material.check(&provider(config.provider));
        if let Err(error) = &checked {
            tracing::error!(%error, "peers will reject this node's certificate");
        }
        let missing_usage = match checked {
            Err(TlsError::KeyUsage { missing }) => Some(missing),
            _ => None,
        };
        let client_names = Identity::of_clients(&names)?;
        let connections = Connections::default();
        Ok(Self(Arc::new(Inner {
            names: Some(Box::new(names)),
            client_names,
            connections,
            config,
            current,
            missing_usage,
        })))
    }

    /// Creates a TLS context that admits the holders of a secret, without certificates. A holder can claim
    /// any node ID.
    ///
    /// Connections are encrypted with keys of their own, so a leaked secret does not reveal recorded traffic.
    /// Both sides report a mismatch as [`Mistrust::WrongSecret`](quorate_transport::error::Mistrust::WrongSecret).
    ///
    /// ```no_run
    /// use quorate_net::tls::{Secret, Tls};
    /// # async fn start(builder: quorate_net::Builder) -> Result<(), Box<dyn std::error::Error>> {
    /// let tls = Tls::with_secret(&Secret::new(std::env::var("SECRET")?)?)?;
    /// let endpoint = builder.bind_tls("0.0.0.0:7000", &tls).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`TlsError::Unusable`] if the operating system gives no randomness.
    pub fn with_secret(secret: &Secret) -> Result<Self, TlsError> {
        let config = TlsConfig::default();
        let current = watch::Sender::new(secret.build(Arc::new(provider(config.provider)))?);
        let (client_names, connections) = Default::default();
        Ok(Self(Arc::new(Inner {
            names: None,
            client_names,
            connections,
            config,
            current,
            missing_usage: None,
        })))
    }

    /// Replaces the secrets without a restart, as [`reload`](Self::reload) replaces certificates.
    ///
    /// # Errors
    ///
    /// [`TlsError::OtherKind`] if this context uses certificates, and those of
    /// [`with_secret`](Self::with_secret).
    pub fn reload_secret(&self, secret: &Secret) -> Result<(), TlsError> {
        if self.0.names.is_some() {
            return Err(TlsError::OtherKind);
        }
        secret.build(Arc::new(provider(self.0.config.provider))).map(|built| self.replace(built))
    }

    /// Rotates certificates without a restart.
    ///
    /// New handshakes use `material`, and pending reconnects retry early. A client whose credential is no
    /// longer accepted is disconnected. Other connections continue until
    /// [`close_revoked`](Self::close_revoked) or
    /// [`connection_age_max`](crate::EndpointConfig::connection_age_max).
    ///
    /// # Errors
    ///
    /// Those of [`new`](Self::new), and a certificate that is expired, not yet valid, a CA's, or lacks a key
    /// usage that the first one had. [`TlsError::OtherKind`] if this context uses a secret. The previous
    /// material stays in use.
    #[doc(alias = "rotate")]
    pub fn reload(&self, material: TlsMaterial) -> Result<(), TlsError> {
        if self.0.names.is_none() {
            return Err(TlsError::OtherKind);
        }
        let built = build(&material, self.0.config)?;
        match material.check(&provider(self.0.config.provider)) {
            Err(TlsError::KeyUsage { missing }) if Some(missing) == self.0.missing_usage => {}
            checked => checked?,
        }
        self.replace(built);
        Ok(())
    }

    /// Closes the connections whose peer's secret or certificate is no longer accepted, and returns their
    /// number. Call it after a reload that revokes a member's credential. Their calls in flight end with an
    /// unknown outcome.
    #[doc(alias = "revoke")]
    pub fn close_revoked(&self) -> usize {
        self.close_revoked_up_to(Access::Member)
    }

    /// Wraps a connector in TLS.
    pub fn connector<C>(&self, inner: C) -> TlsConnector<C> {
        TlsConnector::new(self.clone(), inner)
    }

    /// Wraps an acceptor in TLS.
    pub fn acceptor<A>(&self, inner: A) -> TlsAcceptor<A> {
        TlsAcceptor::new(self.clone(), inner)
    }

    fn replace(&self, built: Current) {
        self.0
            .current
            .send_modify(|current| *current = Current { generation: current.generation + 1, ..built });
        self.close_revoked_up_to(Access::Administer);
    }

    pub(crate) fn current(&self) -> Current {
        self.0.current.borrow().clone()
    }

    /// Waits for a reload after generation `used`, or after the current one.
    pub(crate) async fn newer_than(&self, used: Option<u64>) {
        let generation = used.unwrap_or(self.0.current.borrow().generation);
        // The sender lives in `self`, so there can be no error.
        let _ = self.0.current.subscribe().wait_for(|current| current.generation > generation).await;
    }

    /// The name that the TLS handshake checks when dialling `node`, or a seed.
    pub(crate) fn server_name(&self, node: Option<NodeId>) -> Result<ServerName<'static>, TlsError> {
        let named = self.0.names.as_deref().zip(node);
        Ok(match named.map(|(names, node)| Identity::of(names, node)).transpose()? {
            Some(Identity::Host(name)) => name,
            Some(Identity::Spiffe(_)) | None => no_name(),
        })
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let generation = self.0.current.borrow().generation;
        f.debug_struct("Tls")
            .field("config", &self.0.config)
            .field("generation", &generation)
            .finish_non_exhaustive()
    }
}

fn build(material: &TlsMaterial, config: TlsConfig) -> Result<Current, TlsError> {
    let provider = Arc::new(provider(config.provider));
    let chains = Arc::new(Chains::new(material, provider.clone())?);
    let verifier = Arc::new(Verifier { chains: chains.clone(), client_proof: config.client_proof });

    let client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_client_auth_cert(material.chain.clone(), material.key.clone_key())?;
    let server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(material.chain.clone(), material.key.clone_key())?;
    Ok(Current::new(client, server, Trusted::Chains(chains), material.key.clone()))
}

/// The provider is passed explicitly: with two compiled in, rustls panics when choosing a default.
fn provider(chosen: TlsProvider) -> CryptoProvider {
    let mut provider = match chosen {
        // Not `expect`, which would warn before rustls 0.23.48.
        #[allow(deprecated, reason = "ring has no post-quantum algorithms; `AwsLc` is the choice for those")]
        TlsProvider::Ring => rustls::crypto::ring::default_provider(),
        #[cfg(feature = "tls-aws-lc")]
        TlsProvider::AwsLc => rustls::crypto::aws_lc_rs::default_provider(),
    };
    // AES-128 is strong enough and about a fifth cheaper than AES-256.
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider
}

/// Required from both sides, so that another service with the same CA is not mistaken for a node.
const ALPN: &[u8] = b"quorate/1";
