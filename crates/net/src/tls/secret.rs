//! TLS between the holders of one secret. Each derives the same Ed25519 key from it, and presents that as a
//! raw public key (RFC 7250).
//!
//! A client with a secret of its own cannot recognize the members' key. So a dialler names its key in an
//! extra ALPN entry, and the acceptor answers a client with that same key.

#[cfg(test)]
mod frozen;

use std::fmt;
use std::sync::Arc;

use quorate_transport::Access;
use ring::{digest, hkdf};
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    ServerConfig, SignatureScheme,
};

use super::{Current, TlsError, Trusted};
use crate::address::trim;

/// The secrets that admit a node to a cluster, for [`Tls::with_secret`](super::Tls::with_secret).
///
/// A node uses the first one and accepts all of them, which allows a
/// [rotation](crate::manual::operations#rotate-a-secret). `Debug` prints none.
///
/// ```
/// use quorate_net::tls::{Secret, TlsError};
///
/// // Generate one with `openssl rand -hex 32`.
/// let (old, new) = ("1f".repeat(32), "2e".repeat(32));
/// let _both = Secret::new(format!("{old},{new}"))?;
/// assert!(matches!(Secret::new("password"), Err(TlsError::Secret { .. })));
/// # Ok::<(), TlsError>(())
/// ```
#[doc(alias("PSK", "pre-shared key", "token", "password"))]
#[derive(Clone)]
pub struct Secret {
    /// The private key of each secret. There is at least one.
    seeds: Vec<[u8; 32]>,
    clients: Vec<(Access, [u8; 32])>,
}

impl Secret {
    /// Reads one to eight secrets that are separated by commas or white space. Quotes around the list or a
    /// secret, and a byte order mark, are ignored.
    ///
    /// Each must be random text of at least 32 characters. Any client can get a public key against which to
    /// test guesses, so a passphrase is not enough.
    ///
    /// # Errors
    ///
    /// [`TlsError::Secret`] if there is none, there are too many, or one is too short or not printable ASCII.
    pub fn new(text: impl AsRef<str>) -> Result<Self, TlsError> {
        let words = trim(text.as_ref()).split(|letter: char| letter == ',' || letter.is_whitespace());
        let secrets =
            Vec::from_iter(words.map(|word| word.trim_matches(['"', '\''])).filter(|word| !word.is_empty()));
        let reason = if secrets.is_empty() {
            "it is empty"
        } else if secrets.iter().any(|secret| !secret.bytes().all(|byte| byte.is_ascii_graphic())) {
            "it has a character that is not printable ASCII"
        } else if secrets.iter().any(|secret| secret.len() < LEN_MIN) {
            "each one needs at least 32 characters, without spaces or commas"
        } else if secrets.len() > SECRETS_MAX {
            "it lists more than 8"
        } else {
            return Ok(Self { seeds: secrets.into_iter().map(derive).collect(), clients: Vec::new() });
        };
        Err(TlsError::Secret { reason })
    }

    /// Also admits the holders of these secrets, as
    /// [clients](crate::manual::operations#give-clients-their-own-credentials) with this access. The text is
    /// read as by [`new`](Self::new). The call can be repeated, for the same access too.
    ///
    /// # Errors
    ///
    /// As for [`new`](Self::new), and for [`Access::Member`] or a secret that is already listed.
    pub fn with_clients(mut self, access: Access, text: impl AsRef<str>) -> Result<Self, TlsError> {
        if access == Access::Member {
            return Err(TlsError::Secret { reason: "a member's secret belongs in `Secret::new`" });
        }
        for seed in Self::new(text)?.seeds {
            if self.all().any(|(_, listed)| listed == seed) {
                return Err(TlsError::Secret { reason: "a client's secret must differ from all others" });
            }
            self.clients.push((access, seed));
        }
        Ok(self)
    }

    fn all(&self) -> impl Iterator<Item = (Access, [u8; 32])> {
        self.seeds.iter().map(|seed| (Access::Member, *seed)).chain(self.clients.iter().copied())
    }

    pub(super) fn build(&self, provider: Arc<CryptoProvider>) -> Result<Current, TlsError> {
        let load = |(access, seed)| {
            let key = provider.key_provider.load_private_key(pkcs8(&seed))?;
            let public =
                key.public_key().ok_or(Error::General("the key has no public key".to_owned()))?.to_vec();
            let hint = [b"quorate-key/", &digest::digest(&digest::SHA256, &public).as_ref()[..8]].concat();
            Ok::<_, Error>(Key { access, hint, pair: Arc::new(CertifiedKey::new(vec![public.into()], key)) })
        };
        let keys = Arc::new(Keys(self.all().map(load).collect::<Result<_, _>>()?));
        let own = &keys.0[0];
        let algorithms = provider.signature_verification_algorithms;
        let verifier = |least| Arc::new(Verifier { keys: keys.clone(), least, algorithms });
        // QUIC's stateless resets need a key that no other node has.
        let mut unique = [0; 32];
        provider.secure_random.fill(&mut unique).map_err(Error::from)?;

        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier(Access::Member))
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(own.pair.clone())));
        client.alpn_protocols.push(own.hint.clone());
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier(Access::Read))
            .with_cert_resolver(keys.clone());
        Ok(Current::new(client, server, Trusted::Keys(keys), Arc::new(pkcs8(&unique))))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").field("count", &self.seeds.len()).finish_non_exhaustive()
    }
}

/// The key of each secret. The first is this node's own.
#[derive(Debug)]
pub(super) struct Keys(Vec<Key>);

#[derive(Debug)]
struct Key {
    access: Access,
    hint: Vec<u8>,
    pair: Arc<CertifiedKey>,
}

impl Keys {
    pub(super) fn access_of(&self, public: &CertificateDer<'_>) -> Option<Access> {
        self.0.iter().find(|key| key.pair.cert.contains(public)).map(|key| key.access)
    }
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let hint = hello.alpn().and_then(Iterator::last);
        let named = self.0.iter().find(|key| key.access < Access::Member && hint == Some(&key.hint));
        named.or(self.0.first()).map(|key| key.pair.clone())
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }
}

/// Accepts a peer that signs the handshake with one of these keys.
#[derive(Debug)]
struct Verifier {
    keys: Arc<Keys>,
    least: Access,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// rustls sends the alert `access_denied` for this error, which tells the peer the cause.
    fn check(&self, key: &CertificateDer<'_>) -> Result<(), Error> {
        match self.keys.access_of(key) >= Some(self.least) {
            true => Ok(()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }
}

/// The methods that both verifier traits have.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(key).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(key).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}

/// The cluster ID is left out, so that a node of another cluster gets far enough to be told so.
fn derive(secret: &str) -> [u8; 32] {
    let mut seed = [0; 32];
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, b"quorate shared secret 1").extract(secret.as_bytes());
    let expanded = extracted.expand(&[b"ed25519"], hkdf::HKDF_SHA256).and_then(|key| key.fill(&mut seed));
    expanded.expect("the output is as long as the hash");
    seed
}

/// An Ed25519 private key as in RFC 8410, section 7.
fn pkcs8(seed: &[u8; 32]) -> PrivateKeyDer<'static> {
    let header = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    PrivatePkcs8KeyDer::from([&header[..], seed].concat()).into()
}

const LEN_MIN: usize = 32;
const SECRETS_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_derivation_is_frozen() {
        let seed = derive(&"0".repeat(32)).map(|byte| format!("{byte:02x}")).concat();
        assert_eq!(seed, "3d170483817c66f666cecfa3aa233ea9ee33e06b80f2cde56acfbc581ffe9e7c");
    }

    proptest! {
        #[test]
        fn a_list_is_read_however_it_was_saved(
            secrets in prop::collection::vec("[A-Za-z0-9+/=]{32,70}", 1..=8),
            separator in "(,|, | |\n|\r\n|\",\")",
            (before, after) in prop::sample::select(vec![("", "\n"), ("\u{feff}", "\r\n"), ("\"", "\""), (" '", "' ")]),
            noise: String,
        ) {
            let read = Secret::new(format!("{before}{}{after}", secrets.join(&separator))).unwrap();
            prop_assert_eq!(read.seeds, Vec::from_iter(secrets.iter().map(|secret| derive(secret))));
            prop_assert!(Secret::new(&noise).is_err() || noise.len() >= LEN_MIN);
        }
    }
}
