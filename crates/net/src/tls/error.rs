use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::{NodeId, Outcome};
use quorate_transport::error::{Mistrust, Refusal};
use rustls::server::VerifierBuilderError;
use rustls::{AlertDescription, CertificateError};
use thiserror::Error;

/// An error in the certificates, key, secret or node names of a [`Tls`](crate::tls::Tls). Previously loaded
/// material stays in use.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file is unreadable or larger than 1 MiB.
    #[error("cannot read TLS file {}: {source}; check the path and its permissions", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        r#source: io::Error,
    },
    /// An input is not valid PEM.
    #[error("invalid PEM in the {part}: {reason}")]
    Pem {
        /// The affected input.
        part: TlsPart,
        /// The parse error. It contains no key material.
        reason: String,
    },
    /// An input has no PEM section of the expected type.
    #[error("no {part} found; check that it is the right file, in PEM or DER")]
    Missing {
        /// The affected input.
        part: TlsPart,
    },
    /// The key does not match the certificate, or an input is malformed or unsupported.
    #[error("cannot use the TLS certificates or key: {0}; check their formats and that the key matches")]
    Unusable(rustls::Error),
    /// [`NodeNames`](crate::tls::NodeNames) returned no DNS name, IP address or SPIFFE ID. Connecting to that node
    /// fails with [`Mistrust::WrongName`].
    #[error("invalid TLS name {name:?} for node {node}; `NodeNames` must return a DNS name or IP address")]
    Name {
        /// The node.
        node: NodeId,
        /// The name.
        name: String,
    },
    /// The private key is protected by a passphrase.
    #[error("the private key is encrypted, which is not supported; decrypt it with `openssl pkey`")]
    EncryptedKey,
    /// The node's certificate or an intermediate has expired.
    #[error("a certificate in the chain expired {ago:?} ago; renew it or check the clock")]
    #[non_exhaustive]
    Expired {
        /// The time since it expired.
        ago: Duration,
    },
    /// The node's certificate or an intermediate is not valid yet.
    #[error("a certificate in the chain is not valid for another {wait:?}; load it later or check the clock")]
    #[non_exhaustive]
    NotYetValid {
        /// The time until it becomes valid.
        wait: Duration,
    },
    /// The extended key usage of the chain does not allow both sides of a connection.
    #[error(
        "the certificate's extended key usage lacks {missing}; a node needs clientAuth to dial and serverAuth to \
         accept, so reissue it with both"
    )]
    #[non_exhaustive]
    KeyUsage {
        /// `clientAuth`, `serverAuth` or both.
        missing: &'static str,
    },
    /// The first certificate of the chain is marked as a certificate authority.
    #[error("the node's certificate is a CA certificate; reissue it with basicConstraints=CA:FALSE")]
    CaCertificate,
    /// The text is no usable [`Secret`](super::Secret).
    #[error("invalid shared secret: {reason}; generate one with `openssl rand -hex 32`")]
    #[non_exhaustive]
    Secret {
        /// What is wrong with it.
        reason: &'static str,
    },
    /// A reload would change between certificates and a shared secret.
    #[error("not reloaded: changing between certificates and a shared secret needs a new `Tls`")]
    OtherKind,
    /// A name from [`NodeNames::client_names`](super::NodeNames::client_names) is malformed.
    #[error("the client name {name:?} is not a DNS name, an IP address or a SPIFFE ID")]
    #[non_exhaustive]
    ClientName {
        /// The name.
        name: String,
    },
}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self::Unusable(error)
    }
}

impl TlsError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }

    pub(super) fn of_verifier(error: VerifierBuilderError) -> Self {
        match error {
            VerifierBuilderError::NoRootAnchors => Self::Missing { part: TlsPart::Roots },
            VerifierBuilderError::InvalidCrl(error) => Self::Unusable(error.into()),
            other => Self::Unusable(rustls::Error::General(other.to_string())),
        }
    }
}

quorate_core::impl_has_outcome!(TlsError);

/// Maps an invalid node name to a refusal, because retrying cannot fix it.
pub(crate) fn refusal_of_config(error: &TlsError) -> Option<Refusal> {
    match error {
        TlsError::Name { .. } => Some(Refusal::Untrusted(Mistrust::WrongName)),
        _ => None,
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        Self::new(io::ErrorKind::InvalidInput, error)
    }
}

/// The input that a [`TlsError`] refers to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum TlsPart {
    /// The node's certificate and any intermediates.
    Chain,
    /// The node's private key.
    Key,
    /// The trusted root certificates.
    Roots,
    /// The revocation lists.
    Revocations,
}

impl fmt::Display for TlsPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Chain => "certificate chain",
            Self::Key => "private key",
            Self::Roots => "root certificates",
            Self::Revocations => "revocation lists",
        })
    }
}

/// Maps TLS errors that need operator action to a refusal.
pub(crate) fn refusal_of(error: &rustls::Error) -> Option<Refusal> {
    use rustls::Error;
    Some(match error {
        Error::InvalidCertificate(error) => Refusal::Untrusted(mistrust_of(error)),
        Error::NoCertificatesPresented => Refusal::Untrusted(Mistrust::Missing),
        Error::AlertReceived(alert) => return refusal_of_alert(*alert),
        // The peer does not speak a compatible TLS.
        Error::InvalidMessage(_) | Error::PeerIncompatible(_) | Error::NoApplicationProtocol => {
            Refusal::NotQuorate
        }
        _ => return None,
    })
}

fn mistrust_of(error: &CertificateError) -> Mistrust {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => Mistrust::Expired,
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => Mistrust::NotYetValid,
        // A root that was reissued with the same name and a new key shows up as a bad signature.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => Mistrust::UnknownIssuer,
        CertificateError::Revoked => Mistrust::Revoked,
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            Mistrust::WrongName
        }
        CertificateError::ApplicationVerificationFailure => Mistrust::WrongSecret,
        _ => Mistrust::Invalid,
    }
}

/// Maps the peer's TLS alert to a refusal.
pub(crate) fn refusal_of_alert(alert: AlertDescription) -> Option<Refusal> {
    Some(match alert {
        AlertDescription::CertificateRequired | AlertDescription::NoCertificate => {
            Refusal::Untrusted(Mistrust::Missing)
        }
        AlertDescription::AccessDenied => Refusal::Untrusted(Mistrust::WrongSecret),
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateExpired
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnknownCA
        | AlertDescription::DecryptError => Refusal::Untrusted(Mistrust::OursRefused),
        AlertDescription::HandshakeFailure
        | AlertDescription::ProtocolVersion
        | AlertDescription::NoApplicationProtocol => Refusal::NotQuorate,
        _ => return None,
    })
}
