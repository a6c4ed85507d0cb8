//! Addresses and settings as operators write them.

use std::time::Duration;

use quorate_net::resolve::{Names, SystemResolver};
use quorate_net::{EndpointConfig, Tcp};
use quorate_test_support::warnings::Warnings;
use quorate_transport::{Message, Transport};

use crate::roads::{Echo, ONE, PROTOCOL, TWO, builder, soon};

/// Each with the cause that is reported.
const MALFORMED: [(&str, &str); 10] = [
    ("127.0.0.1", "port is missing"),
    ("localhost:", "port is missing"),
    ("[::1]", "port is missing"),
    ("localhost:70000", "port \"70000\""),
    ("localhost:0", "port 0"),
    (":7000", "host is missing"),
    (" \n", "empty"),
    ("http://localhost:7000", "scheme"),
    ("localhost:7000,localhost:7001", "one host:port"),
    ("${HOST}:7000", "contains '$'"),
];

#[tokio::test]
async fn addresses_from_files_and_the_environment_are_trimmed() {
    let two = builder(TWO).bind(" 127.0.0.1:0\r\n").await.expect("loopback is free");
    let _echoing = Echo::register(&two);
    for form in ["{}\n", "{}\r\n", "\u{feff}{} ", "\t\"{}\"", "tcp://{}"] {
        for host in ["127.0.0.1", "LocalHost"] {
            let address = form.replace("{}", &two.local_addr().replace("127.0.0.1", host));
            let acceptor = async || Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
            let one = builder(ONE).peer(TWO, &address);
            for is_named in [false, true] {
                let one = match is_named {
                    false => one.clone().start(Tcp, acceptor().await),
                    true => one.clone().start(Names::new(Tcp, SystemResolver), acceptor().await),
                };
                let answer = soon(one.expect(&address).call(TWO, Message::new(PROTOCOL, "hi"))).await;
                assert_eq!(answer.expect(&address), "hi");
            }
        }
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_socket_path_is_trimmed() {
    use quorate_net::connection::Unix;
    let directory = tempfile::TempDir::new_in("/tmp").unwrap();
    let start = |node, name| {
        builder(node)
            .start(Unix, Unix::bind(directory.path().join(name), Default::default()).unwrap())
            .unwrap()
    };
    let (one, two) = (start(ONE, "one"), start(TWO, "two"));
    let _echoing = Echo::register(&two);
    one.set_peer(TWO, format!("{}\n", two.local_addr()));
    assert_eq!(soon(one.call(TWO, Message::new(PROTOCOL, "hi"))).await.expect("two answers"), "hi");
}

#[tokio::test]
async fn a_malformed_address_is_reported_with_its_cause() {
    for (address, cause) in MALFORMED {
        let logs = Warnings::capture();
        let started = builder(ONE).peer(TWO, address).bind("127.0.0.1:0").await;
        let one = builder(ONE).bind("127.0.0.1:0").await.expect("loopback is free");
        let mut errors = vec![started.expect_err(address).to_string()];
        errors.push(one.set_peer_address(TWO, address).expect_err(address).to_string());
        errors.push(one.dial(address).await.expect_err(address).to_string());
        for error in errors {
            assert!(error.contains(cause) && error.contains(&format!("{address:?}")), "{error}");
        }
        one.set_peer(TWO, address);
        logs.assert_has(cause);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_failure_to_connect_is_a_warning() {
    let (logs, wires) = (Warnings::capture(), crate::support::Wires::default());
    let one = wires.start(1, 1, crate::support::config());
    one.set_peer(TWO, "nowhere");
    assert!(one.call(TWO, Message::new(PROTOCOL, "")).await.is_err());
    logs.assert_has("address=\"nowhere\";error=connection refused");
}

#[test]
fn a_rejected_setting_is_reported_with_its_value() {
    let mut config = EndpointConfig::default();
    config.silence_max = Duration::from_millis(1500);
    let error = config.check().unwrap_err().to_string();
    assert!(error.contains("`silence_max` is 1.5s; allowed: at least twice ping_interval"), "{error}");
    #[cfg(unix)]
    {
        let (directory, mut config) =
            (tempfile::tempdir().unwrap(), quorate_net::connection::UnixConfig::default());
        config.mode = 0o1777;
        let refused = quorate_net::connection::Unix::bind(directory.path().join("socket"), config);
        let error = refused.unwrap_err().to_string();
        assert!(error.contains("`mode` is 0o1777; allowed: 0 to 0o777"), "{error}");
    }
}

#[tokio::test]
async fn an_endpoint_makes_an_rpc_to_itself_until_it_shuts_down() {
    use quorate_transport::{Outcome, ProtocolId, Rpc};

    const DOUBLE: Rpc<u32, u32> = Rpc::named(ProtocolId::USER);
    let endpoint = builder(ONE).bind("127.0.0.1:0").await.unwrap();
    let own = endpoint.local().node;
    let _registration = DOUBLE.serve(&endpoint, async |_, number| Ok(2 * number));
    assert_eq!(DOUBLE.call(&endpoint, own, &21).await, Ok(42));
    endpoint.shutdown().await;
    assert_eq!(DOUBLE.call(&endpoint, own, &21).await.unwrap_err().outcome(), Outcome::NotDone);
}

#[tokio::test]
async fn a_start_error_gives_its_cause_once() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let error = builder(ONE).bind(&taken.local_addr().unwrap().to_string()).await.unwrap_err();
    let quorate_net::StartError::Bind { source, .. } = &error else { panic!("{error}") };
    assert!(error.to_string().contains(&source.to_string()));
    assert!(std::error::Error::source(&error).is_none());
}
