use quorate_net::resolve::DnsResolver;
use tokio::net::UdpSocket;

use super::*;
use crate::roads::soon;

const A: u16 = 1;
const AAAA: u16 = 28;
const SRV: u16 = 33;

fn name(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for label in text.trim_end_matches('.').split('.').filter(|label| !label.is_empty()) {
        bytes.push(label.len() as u8);
        bytes.extend(label.bytes());
    }
    bytes.push(0);
    bytes
}

fn srv(priority: u16, weight: u16, port: u16, target: &str) -> Vec<u8> {
    let mut data = [priority, weight, port].map(u16::to_be_bytes).concat();
    data.extend(name(target));
    data
}

fn records(asked: &str, kind: u16) -> Vec<Vec<u8>> {
    match (asked, kind) {
        ("_quorate._tcp.two.test", SRV) => {
            vec![srv(20, 5, 7020, "b.two.test"), srv(10, 5, 7010, "a.two.test"), srv(1, 5, 1, "gone.test")]
        }
        ("_mute._tcp.two.test", SRV) => {
            vec![srv(1, 5, 1, "silent.test"), srv(1, 5, 7010, "half.test")]
        }
        ("half.test", A) => vec![vec![10, 0, 0, 4]],
        ("_closed._tcp.two.test", SRV) => vec![srv(0, 0, 0, ".")],
        ("_half._tcp.two.test", SRV) => vec![srv(0, 0, 0, "."), srv(0, 0, 7010, "a.two.test")],
        ("slow.test" | "shop_db_1" | "_db.test", A) => vec![vec![10, 0, 0, 5]],
        ("_slow._tcp.test", SRV) => vec![srv(0, 0, 1, "slow.test")],
        ("_docker._tcp.test", SRV) => vec![srv(0, 0, 1, "shop_db_1")],
        ("long.test", A) => vec![vec![10, 0, 0, 3]],
        ("a.two.test", A) => vec![vec![10, 0, 0, 1]],
        ("a.two.test", AAAA) => vec![vec![0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]],
        ("b.two.test", A) => vec![vec![10, 0, 0, 2]],
        _ => Vec::new(),
    }
}

/// A name server for these records. Their TTL is 17 seconds, except for one of a day.
async fn serve() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("loopback is free");
    let address = socket.local_addr().expect("it is bound");
    let socket = Arc::new(socket);
    tokio::spawn(pace_the_clock());
    tokio::spawn(async move {
        let mut asked = [0; 512];
        while let Ok((len, from)) = socket.recv_from(&mut asked).await {
            if !is_ignored(&asked[..len]) {
                let is_slow = asked[..len].windows(4).any(|window| window == b"slow");
                let (socket, answer) = (socket.clone(), answer(&asked[..len]));
                tokio::spawn(async move {
                    sleep(Duration::from_millis(if is_slow { 500 } else { 0 })).await;
                    let _ = socket.send_to(&answer, from).await;
                });
            }
        }
    });
    address
}

/// Whether the server ignores this query, as broken name servers do for one address family or for all.
fn is_ignored(asked: &[u8]) -> bool {
    let is_of_sixth = asked.windows(4).any(|end| end == [0, 28, 0, 1]);
    let names = |label: &[u8]| asked.windows(label.len()).any(|window| window == label);
    names(b"\x06silent\x04test") || (names(b"\x04half\x04test") && is_of_sixth)
}

/// RFC 1035, section 4.1.
fn answer(asked: &[u8]) -> Vec<u8> {
    let (mut at, mut labels) = (12, Vec::new());
    while asked[at] > 0 {
        let len = usize::from(asked[at]);
        labels.push(String::from_utf8_lossy(&asked[at + 1..at + 1 + len]).to_lowercase());
        at += 1 + len;
    }
    let question = &asked[12..at + 5];
    let kind = u16::from_be_bytes([asked[at + 1], asked[at + 2]]);
    let records = records(&labels.join("."), kind);
    let flags = if records.is_empty() { 0x8583u16 } else { 0x8580 };
    let mut bytes = asked[..2].to_vec();
    bytes.extend([flags, 1, records.len() as u16, 0, 0].map(u16::to_be_bytes).concat());
    bytes.extend(question);
    for record in records {
        bytes.extend([0xc0, 12]);
        bytes.extend([kind, 1].map(u16::to_be_bytes).concat());
        let ttl = if labels[0] == "long" { 86_400u32 } else { 17 };
        bytes.extend(ttl.to_be_bytes());
        bytes.extend((record.len() as u16).to_be_bytes());
        bytes.extend(record);
    }
    bytes
}

/// Advances the paused clock by a millisecond at a time, and gives datagrams a real one to arrive. The clock
/// neither jumps to the resolver's timeouts nor counts the time for which a busy machine stalls the test.
#[expect(clippy::disallowed_methods, reason = "the kernel delivers datagrams in real time")]
async fn pace_the_clock() {
    loop {
        std::thread::sleep(Duration::from_millis(1));
        sleep(Duration::from_millis(1)).await;
    }
}

async fn known(resolver: &DnsResolver, address: &str) -> Answer {
    soon(resolver.resolve(address)).await.expect(address)
}

#[tokio::test(start_paused = true)]
async fn hosts_and_services_are_resolved_with_their_ttls() {
    let resolver = DnsResolver::with_servers(&[serve().await]);
    let host = known(&resolver, "a.two.test.:7000").await;
    let expected: Vec<SocketAddr> =
        ["[fd00::1]:7000", "10.0.0.1:7000"].iter().map(|address| address.parse().expect("numeric")).collect();
    assert_eq!(host.targets[0].addresses, expected);
    let ttl = host.ttl.expect("it is told");
    assert!((Duration::from_secs(1)..=Duration::from_secs(17)).contains(&ttl), "{ttl:?}");

    let mut service = known(&resolver, "_quorate._tcp.two.test.").await;
    service.targets.sort_by_key(|target| target.priority);
    let found: Vec<_> = service
        .targets
        .iter()
        .map(|target| (target.priority, target.weight, target.addresses.clone()))
        .collect();
    let at = |addresses: &[&str]| {
        addresses.iter().map(|address| address.parse().expect("numeric")).collect::<Vec<SocketAddr>>()
    };
    // The target that does not resolve is omitted.
    let (a, b) = (at(&["[fd00::1]:7010", "10.0.0.1:7010"]), at(&["10.0.0.2:7020"]));
    assert_eq!(found, [(10, 5, a), (20, 5, b)]);
    assert!(service.ttl.is_some_and(|ttl| ttl <= Duration::from_secs(17)));
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_query_does_not_hide_other_addresses() {
    let resolver = DnsResolver::with_servers(&[serve().await]);
    for (address, port) in [("half.test.:7000", 7000), ("_mute._tcp.two.test.", 7010)] {
        let began = Instant::now();
        let answer = known(&resolver, address).await;
        // This is the timeout of `Names`.
        assert!(began.elapsed() < Duration::from_secs(1), "{address}: {:?}", began.elapsed());
        let found: Vec<_> = answer.targets.into_iter().flat_map(|target| target.addresses).collect();
        assert_eq!(found, [SocketAddr::from(([10, 0, 0, 4], port))], "{address}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_takes_half_a_second_is_waited_for() {
    let lines = Lines::default();
    let _listening = lines.listen("10.0.0.5:1");
    let connect = async |address| {
        let names = Names::new(lines.clone(), DnsResolver::with_servers(&[serve().await]));
        soon(names.connect(TWO, address)).await.expect(address);
    };
    tokio::join!(connect("slow.test:1"), connect("_slow._tcp.test"));
}

#[tokio::test(start_paused = true)]
async fn host_names_of_docker_and_kubernetes_resolve() {
    let resolver = DnsResolver::with_servers(&[serve().await]);
    for address in
        ["shop_db_1:1", "SHOP_DB_1.:1\r\n", "_db.test:1", "_docker._tcp.test\n", "tcp://10.0.0.5:1"]
    {
        let answer = soon(resolver.resolve(address)).await.expect(address);
        assert_eq!(answer.targets[0].addresses, [SocketAddr::from(([10, 0, 0, 5], 1))], "{address}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_ttl_is_capped_at_one_minute() {
    let resolver = DnsResolver::with_servers(&[serve().await]);
    let host = known(&resolver, "long.test.:7000").await;
    let ttl = host.ttl.expect("it is told");
    assert!((Duration::from_secs(18)..=Duration::from_secs(60)).contains(&ttl), "{ttl:?}");
}

#[tokio::test(start_paused = true)]
async fn a_root_srv_target_disables_a_service_only_if_it_is_the_only_one() {
    let resolver = DnsResolver::with_servers(&[serve().await]);
    let half = known(&resolver, "_half._tcp.two.test.").await;
    assert_eq!(half.targets.len(), 1);
    assert_eq!(half.targets[0].addresses.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_name_is_an_error() {
    let resolver = DnsResolver::with_servers(&[serve().await]);
    for unknown in ["nobody.test.:1", "_closed._tcp.two.test.", "_none._tcp.two.test."] {
        assert!(soon(resolver.resolve(unknown)).await.is_err(), "{unknown}");
    }
    for malformed in ["no-port", "192.0.2.1", "a.two.test.:port", "a.two.test.:70000", ""] {
        let error = soon(resolver.resolve(malformed)).await.expect_err(malformed);
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
    }
}
