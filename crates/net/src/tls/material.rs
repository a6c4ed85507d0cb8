use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, UnixTime};
use rustls::{CertificateError, RootCertStore};
use webpki::KeyUsage;

use super::pem::Pem;
use super::{TlsError, TlsPart};

/// A node's certificate chain, private key and trusted roots.
///
/// Clones share the key. `Debug` does not print it.
///
/// ```
/// use quorate_net::tls::{ClusterNames, Tls, TlsConfig, TlsError, TlsMaterial};
/// use quorate_net::ClusterId;
/// # use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
/// # let mut authority = CertificateParams::default();
/// # authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
/// # let (authority, pair) = (CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?, KeyPair::generate()?);
/// # let chain = CertificateParams::new(["node.example".to_owned()])?.signed_by(&pair, &authority)?.pem();
/// # let (key, roots) = (pair.serialize_pem(), authority.pem());
///
/// // `chain`, `key` and `roots` are PEM strings, for example from a secret store.
/// let material = TlsMaterial::from_pem(&chain, &key, &roots)?;
/// let tls = Tls::new(ClusterNames(ClusterId::from_name("orders-prod")?), material, TlsConfig::default())?;
///
/// // At least one trusted root is required.
/// assert!(matches!(TlsMaterial::from_pem(&chain, &key, ""), Err(TlsError::Missing { .. })));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "certificate", alias = "credentials")]
#[derive(Clone)]
pub struct TlsMaterial {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: Arc<PrivateKeyDer<'static>>,
    pub(super) roots: Vec<CertificateDer<'static>>,
    pub(super) crls: Vec<CertificateRevocationListDer<'static>>,
}

impl TlsMaterial {
    /// Reads PEM files of at most 1 MiB each, using blocking I/O.
    ///
    /// - `chain`: the node's certificate, followed by any intermediates.
    /// - `key`: its unencrypted private key (PKCS #8, PKCS #1 or SEC1).
    /// - `roots`: the trusted CA certificates.
    ///
    /// The text may be UTF-8 or UTF-16, with a byte order mark, indented, quoted, with any or escaped line
    /// ends, or encoded in Base64 as in a Kubernetes secret. A file may also be a single DER item. A
    /// certificate or key is skipped as a comment if other text precedes it on its line.
    ///
    /// # Errors
    ///
    /// [`TlsError::File`], or an error of [`from_pem`](Self::from_pem).
    pub fn from_files(
        chain: impl AsRef<Path>,
        key: impl AsRef<Path>,
        roots: impl AsRef<Path>,
    ) -> Result<Self, TlsError> {
        Self::from_pem(read(chain.as_ref())?, read(key.as_ref())?, read(roots.as_ref())?)
    }

    /// Like [`from_files`](Self::from_files), from PEM data in memory.
    ///
    /// # Errors
    ///
    /// [`TlsError::Pem`], [`TlsError::Missing`] or [`TlsError::EncryptedKey`]. A key that does not match the
    /// certificate is detected later, by [`Tls`](crate::tls::Tls).
    pub fn from_pem(
        chain: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
        roots: impl AsRef<[u8]>,
    ) -> Result<Self, TlsError> {
        let chain = Pem::parse(chain.as_ref(), TlsPart::Chain)?.items(CERTIFICATE)?;
        let key = Pem::parse(key.as_ref(), TlsPart::Key)?.key()?;
        let roots = Pem::parse(roots.as_ref(), TlsPart::Roots)?;
        if roots.has(CRL) {
            tracing::warn!("revocation lists among the roots are ignored; pass them to `with_revocations`");
        }
        Ok(Self::from_der(chain, key, roots.items(CERTIFICATE)?))
    }

    /// Like [`from_files`](Self::from_files), from DER values.
    pub fn from_der(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        roots: Vec<CertificateDer<'static>>,
    ) -> Self {
        Self { chain, key: Arc::new(key), roots, crls: Vec::new() }
    }

    /// Sets the certificate revocation lists (CRLs) from PEM data, replacing any set before.
    ///
    /// A certificate is rejected if any list of its issuer revokes it, in whatever order the lists are given.
    /// To lift a hold, leave out the lists that contain it. With several lists, each adds one chain
    /// verification to a handshake.
    ///
    /// Peer certificates whose issuer has no list are rejected. The `nextUpdate` date is not enforced: reload
    /// when a new list is published.
    ///
    /// # Errors
    ///
    /// [`TlsError::Pem`] or [`TlsError::Missing`].
    #[doc(alias = "CRL")]
    pub fn with_revocations(mut self, lists: impl AsRef<[u8]>) -> Result<Self, TlsError> {
        self.crls = Pem::parse(lists.as_ref(), TlsPart::Revocations)?.items(CRL)?;
        Ok(self)
    }

    /// Finds the faults for which any peer would reject the chain. Its issuer is not among them, because
    /// peers may trust other roots.
    pub(super) fn check(&self, provider: &CryptoProvider) -> Result<(), TlsError> {
        let (leaf, intermediates) =
            self.chain.split_first().ok_or(TlsError::Missing { part: TlsPart::Chain })?;
        let leaf = webpki::EndEntityCert::try_from(leaf)
            .map_err(|_| rustls::Error::from(CertificateError::BadEncoding))?;
        let roots = self.root_store()?.roots;
        let algorithms = provider.signature_verification_algorithms.all;
        let between = |early: UnixTime, late: UnixTime| {
            Duration::from_secs(late.as_secs().saturating_sub(early.as_secs()))
        };
        let mut lacking = Vec::new();
        for (name, usage) in
            [("clientAuth", KeyUsage::client_auth()), ("serverAuth", KeyUsage::server_auth())]
        {
            match leaf.verify_for_usage(algorithms, &roots, intermediates, UnixTime::now(), usage, None, None)
            {
                Err(webpki::Error::CertExpired { time, not_after }) => {
                    return Err(TlsError::Expired { ago: between(not_after, time) });
                }
                Err(webpki::Error::CertNotValidYet { time, not_before }) => {
                    return Err(TlsError::NotYetValid { wait: between(time, not_before) });
                }
                Err(webpki::Error::CaUsedAsEndEntity) => return Err(TlsError::CaCertificate),
                Err(webpki::Error::RequiredEkuNotFoundContext(_)) => lacking.push(name),
                _ => {}
            }
        }
        match lacking[..] {
            [] => Ok(()),
            [missing] => Err(TlsError::KeyUsage { missing }),
            _ => Err(TlsError::KeyUsage { missing: "clientAuth and serverAuth" }),
        }
    }

    pub(super) fn root_store(&self) -> Result<RootCertStore, TlsError> {
        let mut store = RootCertStore::empty();
        for root in &self.roots {
            store.add(root.clone())?;
        }
        Ok(store)
    }
}

impl fmt::Debug for TlsMaterial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsMaterial")
            .field("certificates", &self.chain.len())
            .field("roots", &self.roots.len())
            .field("revocation_lists", &self.crls.len())
            .finish_non_exhaustive()
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let failed = |source| TlsError::File { path: path.to_owned(), source };
    let file = File::open(path).map_err(failed)?;
    let mut bytes = Vec::new();
    // Pipes and devices have no known length and may never end.
    file.take(FILE_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > FILE_MAX {
        return Err(failed(io::Error::new(io::ErrorKind::InvalidInput, "file is larger than 1 MiB")));
    }
    Ok(bytes)
}

const CERTIFICATE: &str = "CERTIFICATE";
const CRL: &str = "X509 CRL";
const FILE_MAX: u64 = 1 << 20;
