//! Certificate verification: rustls's verifiers, with every revocation list applied and an optional name
//! check.

use std::fmt;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertRevocationListError, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    RootCertStore, SignatureScheme,
};

use super::{ClientProof, TlsError, TlsMaterial};

/// Verifies certificate chains, without their names.
pub(super) struct Chains {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    /// Verifies with all lists, of which rustls consults only the first of each issuer.
    all: Verifiers,
    /// Each list with verifiers for it alone. Empty if there is at most one.
    each: Vec<(Crl, Verifiers)>,
}

/// The side of the handshake that presented a chain.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Client,
    Server,
}

/// Connects [`Chains`] to rustls.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) chains: Arc<Chains>,
    pub(super) client_proof: ClientProof,
}

#[derive(Clone)]
struct Verifiers {
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
}

/// Whether each issuer in a chain needs a revocation list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    Complete,
    Partial,
}

type Crl = CertificateRevocationListDer<'static>;

impl Chains {
    pub(super) fn new(material: &TlsMaterial, provider: Arc<CryptoProvider>) -> Result<Self, TlsError> {
        let roots = Arc::new(material.root_store()?);
        let build = |lists, coverage| {
            Verifiers::new(&roots, &provider, lists, coverage).map_err(TlsError::of_verifier)
        };
        let all = build(material.crls.clone(), Coverage::Complete)?;
        let mut each = Vec::new();
        for list in material.crls.iter().filter(|_| material.crls.len() > 1) {
            each.push((list.clone(), build(vec![list.clone()], Coverage::Partial)?));
        }
        Ok(Self { roots, provider, all, each })
    }

    /// Rejects a chain that any list revokes, whatever the order of the lists.
    pub(super) fn verify(
        &self,
        side: Side,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let mut authentic = Vec::new();
        let mut foreign = None;
        for (list, alone) in &self.each {
            match alone.verify(side, leaf, intermediates, now) {
                Ok(()) => authentic.push(list),
                // After a CA's key is rotated, lists of two keys have one issuer name.
                Err(
                    error @ (Error::InvalidCertRevocationList(CertRevocationListError::BadSignature)
                    | Error::InvalidCertificate(CertificateError::BadSignature)),
                ) => foreign = Some(error),
                Err(error) => return Err(error),
            }
        }
        match foreign {
            None => self.all.verify(side, leaf, intermediates, now),
            Some(error) if authentic.is_empty() => Err(error),
            Some(_) => {
                let lists = authentic.into_iter().cloned().collect();
                let verifiers = Verifiers::new(&self.roots, &self.provider, lists, Coverage::Complete);
                verifiers.map_err(|error| Error::General(error.to_string()))?.verify(
                    side,
                    leaf,
                    intermediates,
                    now,
                )
            }
        }
    }
}

impl fmt::Debug for Chains {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chains").finish_non_exhaustive()
    }
}

impl Verifiers {
    fn new(
        roots: &Arc<RootCertStore>,
        provider: &Arc<CryptoProvider>,
        lists: Vec<Crl>,
        coverage: Coverage,
    ) -> Result<Self, VerifierBuilderError> {
        let mut clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let mut servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
        if coverage == Coverage::Partial {
            clients = clients.allow_unknown_revocation_status();
            servers = servers.allow_unknown_revocation_status();
        }
        Ok(Self {
            clients: clients.with_crls(lists.clone()).build()?,
            servers: servers.with_crls(lists).build()?,
        })
    }

    fn verify(
        &self,
        side: Side,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        match side {
            Side::Client => self.clients.verify_client_cert(leaf, intermediates, now).map(drop),
            // rustls checks the name last, so a name error means that the chain is valid.
            Side::Server => {
                match self.servers.verify_server_cert(leaf, intermediates, &no_name(), &[], now) {
                    Err(Error::InvalidCertificate(
                        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
                    )) => Ok(()),
                    verified => verified.map(drop),
                }
            }
        }
    }
}

/// The server name of a handshake whose identity is checked afterwards. No SNI is sent for it.
pub(super) fn no_name() -> ServerName<'static> {
    std::net::Ipv4Addr::UNSPECIFIED.into()
}

/// The methods that both verifier traits have, passed on to rustls.
macro_rules! verify_signatures {
    ($inner:ident) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.chains.all.$inner.verify_tls12_signature(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.chains.all.$inner.verify_tls13_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.chains.all.$inner.supported_verify_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.chains.verify(Side::Server, leaf, intermediates, now)?;
        if *name != no_name() {
            rustls::client::verify_server_name(&leaf.try_into()?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!(servers);
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.client_proof == ClientProof::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.all.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.chains.verify(Side::Client, leaf, intermediates, now).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!(clients);
}
