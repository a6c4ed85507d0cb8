//! Reads certificates, keys and revocation lists in the forms that editors, Windows, Docker and Kubernetes
//! produce.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use super::{TlsError, TlsPart};

/// The PEM sections of one input.
pub(super) struct Pem<'a> {
    input: &'a [u8],
    part: TlsPart,
    /// Each label with its body.
    sections: Vec<(String, String)>,
}

impl<'a> Pem<'a> {
    pub(super) fn parse(input: &'a [u8], part: TlsPart) -> Result<Self, TlsError> {
        let mut text = ascii(input);
        // The `data` of a Kubernetes secret is PEM in another layer of Base64.
        if !text.contains(BEGIN) {
            if let Ok(decoded) = decode::<PrivatePkcs8KeyDer<'_>>("PRIVATE KEY", &text.replace(QUOTES, "")) {
                text = ascii(decoded.secret_pkcs8_der());
            }
        }
        let sections =
            sections(&text, part).ok_or_else(|| invalid(part, "a section has no matching END line"))?;
        Ok(Self { input, part, sections })
    }

    pub(super) fn has(&self, label: &str) -> bool {
        self.sections.iter().any(|(found, _)| found == label)
    }

    /// The items with this label, of which there is at least one.
    pub(super) fn items<T: PemObject + From<Vec<u8>>>(&self, label: &str) -> Result<Vec<T>, TlsError> {
        if !self.has(label) {
            return Ok(vec![self.der()?.to_vec().into()]);
        }
        let bodies = self.sections.iter().filter(|(found, _)| found == label);
        bodies.map(|(_, body)| decode(label, body).map_err(|reason| invalid(self.part, reason))).collect()
    }

    pub(super) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let found = self.sections.iter().find(|(label, _)| KEYS.contains(&label.as_str()));
        match found {
            Some((_, body)) if body.contains("Proc-Type:") => Err(TlsError::EncryptedKey),
            Some((label, body)) => decode(label, body).map_err(|reason| invalid(self.part, reason)),
            None if self.has("ENCRYPTED PRIVATE KEY") => Err(TlsError::EncryptedKey),
            None => PrivateKeyDer::try_from(self.der()?.to_vec())
                .map_err(|_| invalid(self.part, "the binary input is encrypted or is not a key")),
        }
    }

    /// The input, if it is one binary (DER) item, such as a `.cer` or `.crl` file from Windows.
    fn der(&self) -> Result<&'a [u8], TlsError> {
        let reason = match der_content(self.input) {
            Some([2, 1, 3, ..]) => "it is a PKCS #12 archive, which `openssl pkcs12 -noenc` converts",
            Some([6, ..]) => PKCS7,
            Some(_) => return Ok(self.input),
            None if self.has("PKCS7") => PKCS7,
            None => return Err(TlsError::Missing { part: self.part }),
        };
        Err(invalid(self.part, reason))
    }
}

/// Keeps the ASCII characters, which decodes UTF-16 and drops byte order marks, even in concatenated files.
/// Also undoes the escaped line ends of JSON and env files.
fn ascii(input: &[u8]) -> String {
    let text: String =
        input.iter().filter(|byte| matches!(byte, 1..=127)).map(|byte| char::from(*byte)).collect();
    text.replace("\\n", "\n").replace("\\r", "\r")
}

/// Finds the sections, however they are indented, quoted or joined. Returns `None` if one is incomplete.
fn sections(mut text: &str, part: TlsPart) -> Option<Vec<(String, String)>> {
    let mut found = Vec::new();
    while let Some((before, rest)) = text.split_once(BEGIN) {
        // A root that is commented out in any way must not be trusted, but a revocation list must not be
        // overlooked.
        let margin = before.rsplit(['\n', '\r']).next().unwrap_or_default();
        let is_comment = match part {
            TlsPart::Revocations => margin.contains('#'),
            _ => !margin.replace(QUOTES, "").trim().is_empty(),
        };
        if is_comment {
            text = rest.split_once(['\n', '\r']).map_or("", |(_, rest)| rest);
            continue;
        }
        let (label, rest) = rest.split_once("-----")?;
        let (body, rest) = rest.split_once("-----")?;
        text = rest.strip_prefix("END ")?.strip_prefix(label)?.strip_prefix("-----")?;
        found.push((label.to_owned(), body.to_owned()));
    }
    Some(found)
}

/// The parser's own error is dropped, because it can contain key material.
fn decode<T: PemObject>(label: &str, body: &str) -> Result<T, &'static str> {
    let body: String = body.split_ascii_whitespace().collect();
    let section = format!("{BEGIN}{label}-----\n{body}\n-----END {label}-----\n");
    T::from_pem_slice(section.as_bytes()).map_err(|_| "a section is not valid Base64")
}

/// The content of a DER sequence that fills the whole input.
fn der_content(input: &[u8]) -> Option<&[u8]> {
    let (length, content) = match input {
        [0x30, short @ 0..=0x7f, content @ ..] => (std::slice::from_ref(short), content),
        [0x30, long @ 0x81..=0x84, rest @ ..] => rest.split_at_checked(usize::from(long - 0x80))?,
        _ => return None,
    };
    (length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)) == content.len())
        .then_some(content)
}

fn invalid(part: TlsPart, reason: &str) -> TlsError {
    TlsError::Pem { part, reason: reason.to_owned() }
}

const BEGIN: &str = "-----BEGIN ";
const QUOTES: [char; 2] = ['"', '\''];
const KEYS: [&str; 3] = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];
const PKCS7: &str = "it is a PKCS #7 bundle, which `openssl pkcs7 -print_certs` converts";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rustls::pki_types::CertificateDer;

    use super::*;

    proptest! {
        #[test]
        fn no_input_panics(
            text in "(-----|BEGIN |END |CERTIFICATE|PRIVATE KEY|QUJD|\n|#|é){0,12}",
            binary in proptest::collection::vec(prop_oneof![Just(0x30), 0x80..0x86u8, 0..8u8], 0..8),
        ) {
            for pem in [text.as_bytes(), &binary].map(|input| Pem::parse(input, TlsPart::Chain)).into_iter().flatten() {
                let _ = pem.key();
                prop_assert!(!pem.items::<CertificateDer<'_>>("CERTIFICATE").is_ok_and(|items| items.is_empty()));
            }
        }
    }
}
