//! One self-signed certificate, for `orders.test` and 127.0.0.1.

use std::sync::{Arc, LazyLock};

use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use rcgen::{CertifiedKey, KeyPair};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

static KEY: LazyLock<CertifiedKey<KeyPair>> =
    LazyLock::new(|| rcgen::generate_simple_self_signed(["orders.test".into(), "127.0.0.1".into()]).unwrap());

pub(crate) fn acceptor() -> TlsAcceptor {
    let builder =
        ServerConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions();
    let key = PrivateKeyDer::Pkcs8(KEY.signing_key.serialize_der().into());
    let mut config =
        builder.unwrap().with_no_client_auth().with_single_cert(vec![KEY.cert.der().clone()], key).unwrap();
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    Arc::new(config).into()
}

fn client() -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(KEY.cert.der().clone()).unwrap();
    let builder =
        ClientConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions();
    builder.unwrap().with_root_certificates(roots).with_no_client_auth()
}

/// It also allows plain text, so only the URI decides.
pub(crate) fn wrap<C>(tcp: C) -> HttpsConnector<C> {
    HttpsConnectorBuilder::new()
        .with_tls_config(client())
        .https_or_http()
        .enable_all_versions()
        .wrap_connector(tcp)
}

pub(crate) fn reqwest() -> reqwest::ClientBuilder {
    let mut config = client();
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    reqwest::Client::builder().no_proxy().tls_backend_preconfigured(config)
}
