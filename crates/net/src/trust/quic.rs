//! Classifies the errors of a QUIC connection.

use quinn::{ConnectionError, TransportErrorCode};
use quorate_transport::error::{Mistrust, Refusal};
use rustls::AlertDescription;

use crate::tls::refusal_of_alert;

/// Maps QUIC errors that need operator action to a refusal.
pub(super) fn refusal_of(error: &ConnectionError) -> Option<Refusal> {
    match error {
        // A local verification failure. By now, the certificate error is only an alert and a text.
        ConnectionError::TransportError(error) => Some(match alert_of(error.code)? {
            AlertDescription::CertificateExpired if error.reason.contains("not valid yet") => {
                Refusal::Untrusted(Mistrust::NotYetValid)
            }
            AlertDescription::CertificateExpired => Refusal::Untrusted(Mistrust::Expired),
            AlertDescription::CertificateRevoked => Refusal::Untrusted(Mistrust::Revoked),
            AlertDescription::UnknownCA | AlertDescription::DecryptError => {
                Refusal::Untrusted(Mistrust::UnknownIssuer)
            }
            AlertDescription::BadCertificate if error.reason.contains("not valid for name") => {
                Refusal::Untrusted(Mistrust::WrongName)
            }
            AlertDescription::AccessDenied => Refusal::Untrusted(Mistrust::WrongSecret),
            AlertDescription::CertificateRequired => Refusal::Untrusted(Mistrust::Missing),
            AlertDescription::NoApplicationProtocol => Refusal::NotQuorate,
            AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateUnknown => Refusal::Untrusted(Mistrust::Invalid),
            AlertDescription::HandshakeFailure | AlertDescription::ProtocolVersion => Refusal::NotQuorate,
            // Corruption or an internal error, which may be transient.
            _ => return None,
        }),
        ConnectionError::ConnectionClosed(close) => refusal_of_alert(alert_of(close.error_code)?),
        ConnectionError::VersionMismatch => Some(Refusal::NotQuorate),
        _ => None,
    }
}

/// Extracts the TLS alert from an error code (RFC 9001, section 4.8).
fn alert_of(code: TransportErrorCode) -> Option<AlertDescription> {
    u64::from(code).checked_sub(0x100).and_then(|alert| u8::try_from(alert).ok()).map(AlertDescription::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(alert: AlertDescription, reason: &str) -> Option<Refusal> {
        let mut error = ConnectionError::TransportError(TransportErrorCode::crypto(alert.into()).into());
        if let ConnectionError::TransportError(error) = &mut error {
            reason.clone_into(&mut error.reason);
        }
        refusal_of(&error)
    }

    #[test]
    fn only_configuration_errors_are_refusals() {
        let untrusted = |why| Some(Refusal::Untrusted(why));
        assert_eq!(told(AlertDescription::BadCertificate, ""), untrusted(Mistrust::Invalid));
        let wrong = told(AlertDescription::BadCertificate, "certificate not valid for name \"x\"");
        assert_eq!(wrong, untrusted(Mistrust::WrongName));
        assert_eq!(told(AlertDescription::HandshakeFailure, ""), Some(Refusal::NotQuorate));
        assert_eq!(told(AlertDescription::InternalError, ""), None);
        assert_eq!(told(AlertDescription::DecodeError, ""), None);
    }
}
