//! TLS: which peers are admitted, and how refusals are reported.

use std::sync::Arc;
use std::time::Duration;

use crate::roads::{
    Authority, CLUSTER, Echo, Lines, ONE, PROTOCOL, TWO, WithLatency, builder, builder_with, config, echoed,
    patient, refusal, soon, tls,
};
use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_net::connection::{Connector, Stream};
use quorate_net::tls::{ClientProof, ClusterNames, Tls, TlsConfig, TlsError, TlsMaterial, TlsPart};
use quorate_net::{Endpoint, EndpointConfig, Tcp};
use quorate_transport::error::{Mistrust, Refusal};
use quorate_transport::{CallError, Lane, Message, PeerEvent, Transport};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

async fn listening(tls: &Tls, config: EndpointConfig) -> Endpoint {
    let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
    builder_with(TWO, config)
        .start(tls.connector(Tcp), tls.acceptor(acceptor))
        .expect("the configuration is valid")
}

async fn dialling(tls: &Tls, peer: &Endpoint) -> Endpoint {
    let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
    let builder = builder(ONE).peer(TWO, peer.local_addr());
    builder.start(tls.connector(Tcp), tls.acceptor(acceptor)).expect("the configuration is valid")
}

/// The result when node 1 dials node 2, each with its own certificates.
async fn verdict(one: TlsMaterial, two: TlsMaterial) -> Refusal {
    let two = listening(&tls(two), patient()).await;
    let (echo, _registered) = Echo::register(&two);
    let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
    let one = tls(one);
    let one =
        builder(ONE).start(one.connector(Tcp), one.acceptor(acceptor)).expect("the configuration is valid");
    let mut events = one.events();
    one.set_peer(TWO, two.local_addr());
    let why = refusal(&mut events).await;
    let refused = one.call(TWO, Message::new(PROTOCOL, "")).await;
    assert!(matches!(refused, Err(CallError::NotSent(_))), "{refused:?}");
    assert_eq!(echo.count(), 0);
    why
}

#[tokio::test]
async fn nodes_with_certificates_talk_both_ways() {
    let authority = Authority::new();
    let two = listening(&authority.tls(2), patient()).await;
    let one = dialling(&authority.tls(1), &two).await;
    let _echoing = (Echo::register(&one), Echo::register(&two));
    two.set_peer(ONE, one.local_addr());
    let long = vec![7; 3 << 20];
    let answer = soon(one.call(TWO, Message::new(PROTOCOL, long.clone()))).await;
    assert_eq!(answer.expect("two answers"), long);
    echoed(&two, ONE, "back").await;
}

#[tokio::test]
async fn both_ends_are_integrity_protected() {
    let authority = Authority::new();
    let two = listening(&authority.tls(2), patient()).await;
    crate::roads::assert_sealed(authority.tls(1).connector(Tcp), &two).await;
}

#[tokio::test]
async fn a_certificate_of_another_node_is_refused() {
    let authority = Authority::new();
    let why = verdict(authority.material(1), authority.material(3)).await;
    assert_eq!(why, Refusal::Untrusted(Mistrust::WrongName));
}

#[tokio::test]
async fn a_node_cannot_impersonate_another_with_its_own_certificate() {
    let authority = Authority::new();
    let why = verdict(authority.material(9), authority.material(2)).await;
    assert_eq!(why, Refusal::Untrusted(Mistrust::OursRefused));
}

#[tokio::test]
async fn a_certificate_may_name_several_nodes() {
    let authority = Authority::new();
    let both = tls(authority.material_with(&[1, 2], |_| {}));
    let two = listening(&both, patient()).await;
    let _echoing = Echo::register(&two);
    let one = dialling(&both, &two).await;
    echoed(&one, TWO, "hi").await;
}

#[tokio::test]
async fn an_expired_certificate_is_refused_on_either_side() {
    let authority = Authority::new();
    let why = verdict(authority.material(1), authority.expired(2)).await;
    assert_eq!(why, Refusal::Untrusted(Mistrust::Expired));
    let why = verdict(authority.expired(1), authority.material(2)).await;
    assert_eq!(why, Refusal::Untrusted(Mistrust::OursRefused));
}

#[tokio::test]
async fn a_certificate_that_is_not_yet_valid_is_refused() {
    let authority = Authority::new();
    let early = authority.material_with(&[2], |params| params.not_before = rcgen::date_time_ymd(2200, 1, 1));
    let why = verdict(authority.material(1), early).await;
    assert_eq!(why, Refusal::Untrusted(Mistrust::NotYetValid));
}

#[tokio::test]
async fn an_unknown_issuer_is_refused_on_either_side() {
    // One issuer has the same name and another key, as after a root's renewal. The other has another name.
    let (ours, others) = (Authority::new(), Authority::new());
    for others in [&others, &Authority::named("another")] {
        let why = verdict(ours.material(1), others.material(2)).await;
        assert_eq!(why, Refusal::Untrusted(Mistrust::UnknownIssuer));
    }
    let (certificate, key) = others.issue(&[1], |_| {});
    let stranger = TlsMaterial::from_pem(certificate, key, ours.pem()).expect("it is PEM");
    let why = verdict(stranger, ours.material(2)).await;
    assert_eq!(why, Refusal::Untrusted(Mistrust::OursRefused));
}

#[tokio::test]
async fn a_revoked_certificate_is_refused() {
    let authority = Authority::new();
    let serial =
        |number: u64| move |params: &mut rcgen::CertificateParams| params.serial_number = Some(number.into());
    let one = authority.material(1).with_revocations(authority.revoking(77)).expect("it is PEM");
    let why = verdict(one.clone(), authority.material_with(&[2], serial(77))).await;
    assert_eq!(why, Refusal::Untrusted(Mistrust::Revoked));

    let two = listening(&tls(authority.material_with(&[2], serial(78))), patient()).await;
    let _echoing = Echo::register(&two);
    echoed(&dialling(&tls(one), &two).await, TWO, "not revoked").await;
}

/// A plain TLS client that is not a node.
fn client(authority: &Authority, material: Option<(String, String)>) -> Arc<rustls::ClientConfig> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(authority.pem().as_bytes()).expect("it is PEM"))
        .expect("it is a root");
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("TLS 1.3 is there")
        .with_root_certificates(roots);
    let mut config = match material {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).expect("it is PEM")];
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("it is PEM");
            builder.with_client_auth_cert(chain, key).expect("the key fits")
        }
    };
    config.alpn_protocols = vec![b"quorate/1".to_vec()];
    Arc::new(config)
}

async fn handshake(
    config: &Arc<rustls::ClientConfig>,
    to: &Endpoint,
) -> std::io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let stream = TcpStream::connect(to.local_addr()).await?;
    let name = ServerName::try_from("node-2.0000000000000001.quorate").expect("it is a DNS name");
    tokio_rustls::TlsConnector::from(config.clone()).connect(name, stream).await
}

#[tokio::test]
async fn a_client_without_a_certificate_is_refused() {
    let authority = Authority::new();
    let two = listening(&authority.tls(2), patient()).await;
    let mut stream =
        soon(handshake(&client(&authority, None), &two)).await.expect("the client's part is done first");
    let error = soon(stream.read_u8()).await.expect_err("the server demands a certificate");
    assert!(error.to_string().contains("CertificateRequired"), "{error}");
}

#[tokio::test]
async fn a_client_of_another_protocol_is_refused() {
    let authority = Authority::new();
    let two = listening(&authority.tls(2), patient()).await;
    let mut config = (*client(&authority, Some(authority.issue(&[1], |_| {})))).clone();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let error = soon(handshake(&Arc::new(config), &two)).await.expect_err("nothing is in common");
    assert!(error.to_string().contains("NoApplicationProtocol"), "{error}");
}

#[tokio::test]
async fn no_session_is_resumed() {
    let authority = Authority::new();
    let two = listening(&authority.tls(2), patient()).await;
    // This client would resume if it were given a ticket.
    let config = client(&authority, Some(authority.issue(&[1], |_| {})));
    for _ in 0..3 {
        let mut stream = soon(handshake(&config, &two)).await.expect("the certificate is good");
        // An invalid hello makes the endpoint respond or close. Any session tickets arrive before that.
        stream.write_all(&[0; 64]).await.expect("the endpoint reads");
        let _ = soon(stream.read_to_end(&mut Vec::new())).await;
        assert_eq!(stream.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full));
        assert_eq!(stream.get_ref().1.tls13_tickets_received(), 0);
    }
}

/// Ordinary TLS clients and servers offer no ALPN protocol.
#[tokio::test]
async fn a_peer_without_alpn_is_refused_in_both_roles() {
    let authority = Authority::new();
    let two = listening(&authority.tls(2), patient()).await;
    let mut silent = (*client(&authority, Some(authority.issue(&[1], |_| {})))).clone();
    silent.alpn_protocols.clear();
    let mut stream = soon(handshake(&Arc::new(silent), &two)).await.expect("the certificate is good");
    // The endpoint closes the connection before the handshake timeout.
    let mut heard = Vec::new();
    soon(stream.read_to_end(&mut heard)).await.expect("it ends in order");
    assert!(heard.is_empty());

    let (certificate, key) = authority.issue(&[2], |_| {});
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).expect("it is PEM")];
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("it is PEM");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let server = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("TLS 1.3 is there")
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .expect("the key fits");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("loopback is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    let serving = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("one comes");
        let mut stream = tokio_rustls::TlsAcceptor::from(Arc::new(server)).accept(stream).await?;
        let mut heard = Vec::new();
        let _ = stream.read_to_end(&mut heard).await;
        Ok::<_, std::io::Error>(heard)
    });
    let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
    let tls = authority.tls(1);
    let one = builder(ONE).start(tls.connector(Tcp), acceptor).expect("the configuration is valid");
    let mut events = one.events();
    one.set_peer(TWO, address);
    assert_eq!(refusal(&mut events).await, Refusal::NotQuorate);
    // The peer received nothing, whichever end noticed first.
    let heard = soon(serving).await.expect("no panic");
    assert!(heard.is_ok_and(|heard| heard.is_empty()));
}

/// Dials with TLS, but shows no certificate.
struct Bare(Arc<rustls::ClientConfig>);

#[async_trait]
impl Connector for Bare {
    async fn connect(&self, _: NodeId, address: &str) -> std::io::Result<Stream> {
        let stream = TcpStream::connect(address).await?;
        let name = ServerName::try_from("node-2.0000000000000001.quorate").expect("it is a DNS name");
        Ok(Stream::new(tokio_rustls::TlsConnector::from(self.0.clone()).connect(name, stream).await?))
    }
}

#[tokio::test]
async fn certificates_of_clients_can_be_optional() {
    let authority = Authority::new();
    let mut lenient = TlsConfig::default();
    lenient.client_proof = ClientProof::Optional;
    let lenient = Tls::new(ClusterNames(CLUSTER), authority.material(2), lenient).expect("the material fits");
    let two = listening(&lenient, patient()).await;
    let _echoing = Echo::register(&two);
    let dialling_bare = async |to: &Endpoint| {
        let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
        let one = builder(ONE).start(Bare(client(&authority, None)), acceptor);
        let one = one.expect("the configuration is valid");
        let events = one.events();
        one.set_peer(TWO, to.local_addr());
        (one, events)
    };
    let (bare, _) = dialling_bare(&two).await;
    echoed(&bare, TWO, "without a certificate").await;
    let back = two.call(ONE, Message::new(PROTOCOL, "for the real node 1")).await;
    assert_eq!(back, Err(CallError::NotSent(quorate_transport::error::Reason::UnknownPeer)));
    let strict = listening(&authority.tls(2), patient()).await;
    let (_bare, mut events) = dialling_bare(&strict).await;
    assert_eq!(refusal(&mut events).await, Refusal::Untrusted(Mistrust::Missing));
    // A certificate that is presented is still verified.
    let one = authority.tls(9);
    let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
    let one =
        builder(ONE).start(one.connector(Tcp), one.acceptor(acceptor)).expect("the configuration is valid");
    let mut events = one.events();
    one.set_peer(TWO, two.local_addr());
    assert_eq!(refusal(&mut events).await, Refusal::Untrusted(Mistrust::OursRefused));
}

#[tokio::test]
async fn a_node_without_tls_is_not_let_in() {
    let authority = Authority::new();
    let two = listening(&authority.tls(2), patient()).await;
    let (echo, _registered) = Echo::register(&two);
    let plain = builder(ONE).bind("127.0.0.1:0").await.expect("loopback is free");
    plain.set_peer(TWO, two.local_addr());
    let refused = soon(plain.call(TWO, Message::new(PROTOCOL, ""))).await;
    assert!(matches!(refused, Err(CallError::NotSent(_))), "{refused:?}");
    assert_eq!(echo.count(), 0);
}

#[tokio::test]
async fn reloading_takes_effect_without_a_restart_and_without_waiting() {
    let (ours, others) = (Authority::new(), Authority::new());
    let two = listening(&ours.tls(2), patient()).await;
    let _echoing = Echo::register(&two);
    let one_tls = tls(others.material(1));
    let one = dialling(&one_tls, &two).await;
    let mut events = one.events();
    assert_eq!(refusal(&mut events).await, Refusal::Untrusted(Mistrust::UnknownIssuer));
    // The pause after a refusal is an hour here.
    one_tls.reload(ours.material(1)).expect("the material fits together");
    echoed(&one, TWO, "let in").await;
}

#[tokio::test]
async fn an_acceptor_uses_new_material_for_new_connections_only() {
    let (ours, others) = (Authority::new(), Authority::new());
    let two_tls = ours.tls(2);
    let two = listening(&two_tls, patient()).await;
    let _echoing = Echo::register(&two);
    let one = dialling(&ours.tls(1), &two).await;
    echoed(&one, TWO, "before").await;
    two_tls.reload(others.material(2)).expect("the material fits together");
    let answer = soon(one.call(TWO, Message::new(PROTOCOL, "on the old connection"))).await;
    assert_eq!(answer.expect("it stands"), "on the old connection");
    let late = dialling(&ours.tls(1), &two).await;
    assert_eq!(refusal(&mut late.events()).await, Refusal::Untrusted(Mistrust::UnknownIssuer));
}

#[tokio::test]
async fn invalid_credentials_are_a_typed_error_and_keep_the_old_ones() {
    let authority = Authority::new();
    let (certificate, key) = authority.issue(&[1], |_| {});
    let roots = authority.pem();
    let part = |error| match error {
        TlsError::Missing { part } | TlsError::Pem { part, .. } => part,
        other => panic!("{other}"),
    };
    let read = |certificate: &str, key: &str, roots: &str| TlsMaterial::from_pem(certificate, key, roots);
    assert_eq!(part(read("", &key, &roots).expect_err("there is no certificate")), TlsPart::Chain);
    assert_eq!(part(read(&certificate, &roots, &roots).expect_err("there is no key")), TlsPart::Key);
    assert_eq!(part(read(&certificate, &key, &key).expect_err("there is no root")), TlsPart::Roots);
    let damaged = certificate.replace("MII", "M!I");
    assert_eq!(part(read(&damaged, &key, &roots).expect_err("it isn't base64")), TlsPart::Chain);
    let missing = TlsMaterial::from_files("/nowhere/a", "/nowhere/b", "/nowhere/c");
    assert!(matches!(missing, Err(TlsError::File { .. })));
    if cfg!(unix) {
        let endless = TlsMaterial::from_files("/dev/zero", "/dev/zero", "/dev/zero");
        assert!(matches!(endless, Err(TlsError::File { .. })));
    }

    let running = authority.tls(1);
    let other_key = authority.issue(&[1], |_| {}).1;
    let mixed = read(&certificate, &other_key, &roots).expect("each part is PEM");
    assert!(matches!(running.reload(mixed), Err(TlsError::Unusable(_))));
    let two = listening(&authority.tls(2), patient()).await;
    let _echoing = Echo::register(&two);
    echoed(&dialling(&running, &two).await, TWO, "still good").await;
}

#[test]
fn the_key_is_never_shown() {
    let authority = Authority::new();
    let (certificate, key) = authority.issue(&[1], |_| {});
    let material = TlsMaterial::from_pem(certificate, &key, authority.pem()).expect("it is PEM");
    let shown = format!("{material:?} {:?}", tls(material.clone()));
    assert_eq!(
        shown,
        "TlsMaterial { certificates: 1, roots: 1, revocation_lists: 0, .. } Tls { config: TlsConfig { provider: Ring, \
         client_proof: Required }, generation: 0, .. }"
    );
    // An invalid key is not shown either.
    let secret = key.replace("-----BEGIN PRIVATE KEY-----", "-----BEGIN PRIVATE KEY-----\n*secret*");
    let error = TlsMaterial::from_pem(authority.pem(), secret, authority.pem()).expect_err("it isn't base64");
    assert!(!format!("{error} {error:?}").contains("secret"), "{error:?}");
}

#[tokio::test]
async fn an_invalid_certificate_name_is_reported() {
    let authority = Authority::new();
    let two = listening(&authority.tls(2), patient()).await;
    let names = |node: NodeId| format!("node {node}");
    let odd =
        Tls::new(names, authority.material(1), TlsConfig::default()).expect("the material fits together");
    let one = dialling(&odd, &two).await;
    let why = Refusal::Untrusted(Mistrust::WrongName);
    let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
    let late = builder(ONE).start(odd.connector(Tcp), acceptor).expect("the configuration is valid");
    let mut events = late.events();
    late.set_peer(TWO, two.local_addr());
    assert_eq!(refusal(&mut events).await, why);
    let refused = soon(one.call(TWO, Message::new(PROTOCOL, ""))).await;
    assert!(matches!(refused, Err(CallError::NotSent(_))), "{refused:?}");
    let error = odd.connector(Tcp).connect(TWO, two.local_addr()).await.expect_err("there is no such name");
    assert_eq!(
        error.to_string(),
        "invalid TLS name \"node 2\" for node 2; `NodeNames` must return a DNS name or IP address"
    );
}

#[tokio::test(start_paused = true)]
async fn silent_clients_block_no_peer_and_are_disconnected() {
    let (authority, lines) = (Authority::new(), Lines::default());
    let start = |node: NodeId, address| {
        let tls = authority.tls(node.get());
        let started = builder_with(node, config())
            .start(tls.connector(lines.clone()), tls.acceptor(lines.listen(address)));
        started.expect("the configuration is valid")
    };
    let (one, two) = (start(ONE, "one"), start(TWO, "two"));
    let _echoing = Echo::register(&two);
    let silent: Vec<_> = (0..20).map(|_| lines.dial("two").expect("two listens")).collect();
    let began = Instant::now();
    one.set_peer(TWO, "two");
    assert_eq!(one.call(TWO, Message::new(PROTOCOL, "hi")).await.expect("two answers"), "hi");
    assert!(began.elapsed() < Duration::from_millis(50), "{:?}", began.elapsed());
    for mut stream in silent {
        let _ = soon(stream.read_to_end(&mut Vec::new())).await;
    }
    assert!(
        began.elapsed() <= config().handshake_timeout + Duration::from_millis(50),
        "{:?}",
        began.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_half_open_handshakes_keeps_no_honest_node_out() {
    let (authority, lines) = (Authority::new(), Lines::default());
    let mut small = config();
    small.handshakes_max = 8;
    let two = authority.tls(2);
    let two = builder_with(TWO, small).start(two.connector(lines.clone()), two.acceptor(lines.listen("two")));
    let two = two.expect("the configuration is valid");
    let _echoing = Echo::register(&two);
    let (one, far) = (authority.tls(1), WithLatency(lines.clone(), Duration::from_millis(20)));
    let one = builder_with(ONE, config()).start(one.connector(far), lines.listen("one"));
    let one = one.expect("the configuration is valid");
    one.set_peer(TWO, "two");
    // An incomplete TLS ClientHello. A dozen of them arrive during a valid handshake.
    let begun = [&[22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3][..], &[7; 100]].concat();
    tokio::select! {
        () = lines.flood("two", &begun, Duration::from_millis(5)) => {}
        () = echoed(&one, TWO, "let in") => {}
    }
}

/// Starts 120 clients together, each of whose steps takes `delay`. Returns how many of their first calls fail.
async fn failures_of_slow_clients(server_config: EndpointConfig, delay: Duration) -> usize {
    let lines = Lines::default();
    let tls = Tls::with_secret(&quorate_net::tls::Secret::new("a".repeat(32)).expect("it is long enough"));
    let tls = tls.expect("the secret is valid");
    let two = builder_with(TWO, server_config)
        .start(tls.connector(lines.clone()), tls.acceptor(lines.listen("two")));
    let two = two.expect("the configuration is valid");
    let _echoing = Echo::register(&two);
    let mut calls = tokio::task::JoinSet::new();
    for node in 100..220 {
        let slow = tls.connector(WithLatency(lines.clone(), delay));
        let client = builder_with(NodeId::new(node), patient()).start_client(slow);
        let client = client.expect("the configuration is valid");
        client.set_peer(TWO, "two");
        calls.spawn(async move { client.call(TWO, Message::new(PROTOCOL, "hi")).await.map(|_| client) });
    }
    soon(calls.join_all()).await.iter().filter(|result| result.is_err()).count()
}

#[tokio::test(start_paused = true)]
async fn a_slow_handshake_that_makes_progress_is_not_evicted() {
    let mut narrow = config();
    narrow.handshakes_max = 64;
    assert_eq!(failures_of_slow_clients(narrow, Duration::from_millis(400)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn by_default_120_clients_may_each_pause_for_longer_than_the_stall_time() {
    assert_eq!(failures_of_slow_clients(config(), Duration::from_millis(600)).await, 0);
}

#[cfg(feature = "tls-aws-lc")]
#[tokio::test]
async fn both_providers_can_be_used_at_once() {
    let authority = Authority::new();
    let mut aws = TlsConfig::default();
    aws.provider = quorate_net::tls::TlsProvider::AwsLc;
    let aws =
        Tls::new(ClusterNames(CLUSTER), authority.material(2), aws).expect("the material fits together");
    let two = listening(&aws, patient()).await;
    let one = dialling(&authority.tls(1), &two).await;
    let _echoing = (Echo::register(&one), Echo::register(&two));
    two.set_peer(ONE, one.local_addr());
    echoed(&one, TWO, "from ring").await;
    echoed(&two, ONE, "from aws-lc").await;
    assert!(rustls::crypto::CryptoProvider::get_default().is_none(), "nothing is installed for the process");
}

#[tokio::test]
async fn an_established_connection_is_reported_up_once() {
    let authority = Authority::new();
    let two = listening(&authority.tls(2), patient()).await;
    let one = dialling(&authority.tls(1), &two).await;
    let _echoing = Echo::register(&two);
    let mut events = one.events();
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Up { .. })));
    // The bulk connection does not count as a second peer.
    for lane in [Lane::Control, Lane::Normal, Lane::Bulk] {
        let mut message = Message::new(PROTOCOL, "hi");
        message.lane = lane;
        assert_eq!(soon(one.call(TWO, message)).await.expect("two answers"), "hi");
    }
    one.shutdown().await;
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Down { .. })));
}
