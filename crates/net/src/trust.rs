//! Classifies stream errors that need operator action as refusals.

#[cfg(feature = "quic")]
mod quic;

use std::error::Error;
use std::io;

use quorate_transport::error::Refusal;

/// The refusal in an error, or in one of its sources.
pub(crate) fn refusal_in(error: &io::Error) -> Option<Refusal> {
    let mut next = error.get_ref().map(|inner| inner as &(dyn Error + 'static));
    // Bounded in case the source chain has a cycle.
    for _ in 0..SOURCES_MAX {
        let source = next?;
        if let Some(refusal) = refusal_of(source) {
            return Some(refusal);
        }
        // `io::Error::source` skips the error that it wraps.
        next = match source.downcast_ref::<io::Error>() {
            Some(nested) => nested.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => source.source(),
        };
    }
    None
}

fn refusal_of(error: &(dyn Error + 'static)) -> Option<Refusal> {
    if let Some(refusal) = error.downcast_ref::<Refusal>() {
        return Some(*refusal);
    }
    #[cfg(feature = "tls")]
    if let Some(error) = error.downcast_ref::<rustls::Error>() {
        return crate::tls::refusal_of(error);
    }
    #[cfg(feature = "tls")]
    if let Some(error) = error.downcast_ref::<crate::tls::TlsError>() {
        return crate::tls::refusal_of_config(error);
    }
    #[cfg(feature = "quic")]
    if let Some(error) = error.downcast_ref::<quinn::ConnectionError>() {
        return quic::refusal_of(error);
    }
    None
}

const SOURCES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_found_at_any_depth() {
        let plain = io::Error::other(Refusal::NotQuorate);
        assert_eq!(refusal_in(&plain), Some(Refusal::NotQuorate));
        assert_eq!(refusal_in(&io::Error::other(io::Error::other(plain))), Some(Refusal::NotQuorate));
        assert_eq!(refusal_in(&io::ErrorKind::ConnectionReset.into()), None);
        assert_eq!(refusal_in(&io::Error::other("Refusal")), None);
    }
}
