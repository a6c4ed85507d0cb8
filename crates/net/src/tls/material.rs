use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use super::{TlsError, TlsPart};

/// A node's certificate chain, private key and trusted roots.
///
/// Clones share the key. `Debug` does not print it.
///
/// ```
/// use quorate_net::{ClusterId, ClusterNames, Tls, TlsConfig, TlsError, TlsMaterial};
/// # use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
/// # let mut authority = CertificateParams::default();
/// # authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
/// # let (authority, pair) = (CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?, KeyPair::generate()?);
/// # let chain = CertificateParams::new(["node.example".to_owned()])?.signed_by(&pair, &authority)?.pem();
/// # let (key, roots) = (pair.serialize_pem(), authority.pem());
///
/// // `chain`, `key` and `roots` are PEM strings, for example from a secret store.
/// let material = TlsMaterial::from_pem(&chain, &key, &roots)?;
/// let tls = Tls::new(ClusterNames(ClusterId::new(1)), material, TlsConfig::default())?;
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
    /// [`TlsError::Pem`] or [`TlsError::Missing`]. A key that does not match the certificate is detected later, by
    /// [`Tls`](crate::Tls).
    pub fn from_pem(
        chain: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
        roots: impl AsRef<[u8]>,
    ) -> Result<Self, TlsError> {
        let chain = certificates(chain.as_ref(), TlsPart::Chain)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_ref()).map_err(|error| of_pem(TlsPart::Key, error))?;
        let roots = certificates(roots.as_ref(), TlsPart::Roots)?;
        Ok(Self { chain, key: Arc::new(key), roots, crls: Vec::new() })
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
    /// A certificate is rejected if any list of its issuer revokes it, in whatever order the lists are given. To lift a
    /// hold, leave out the lists that contain it. With several lists, each adds one chain verification to a handshake.
    ///
    /// Peer certificates whose issuer has no list are rejected. The `nextUpdate` date is not enforced: reload when a
    /// new list is published.
    ///
    /// # Errors
    ///
    /// [`TlsError::Pem`] or [`TlsError::Missing`].
    #[doc(alias = "CRL")]
    pub fn with_revocations(mut self, lists: impl AsRef<[u8]>) -> Result<Self, TlsError> {
        let part = TlsPart::Revocations;
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(lists.as_ref()).collect();
        self.crls = lists.map_err(|error| of_pem(part, error))?;
        if self.crls.is_empty() { Err(TlsError::Missing { part }) } else { Ok(self) }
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

fn certificates(pem: &[u8], part: TlsPart) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = found.map_err(|error| of_pem(part, error))?;
    if found.is_empty() { Err(TlsError::Missing { part }) } else { Ok(found) }
}

fn of_pem(part: TlsPart, error: pem::Error) -> TlsError {
    match error {
        pem::Error::NoItemsFound => TlsError::Missing { part },
        // The parser's error can contain key material.
        _ if part == TlsPart::Key => TlsError::Pem { part, reason: "malformed".to_owned() },
        other => TlsError::Pem { part, reason: other.to_string() },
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

const FILE_MAX: u64 = 1 << 20;
