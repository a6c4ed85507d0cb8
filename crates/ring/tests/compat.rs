//! The compatible rings, checked against the test vectors of the original implementations. `originals.rs`
//! checks their recorded output.

use quorate_ring::compat::*;
use quorate_ring::{Error, Location, NodeId, Placement, jump};

fn server(id: u64, host: &str, port: u16, weight: u32) -> Server {
    Server::new(NodeId::new(id), host, port).weighted(weight)
}

fn local(ports: std::ops::Range<u16>) -> Vec<Server> {
    ports.map(|port| server(u64::from(port), "127.0.0.1", port, 1)).collect()
}

fn weighted(weights: &[u32]) -> Vec<Server> {
    (90..).zip(weights).map(|(port, weight)| server(u64::from(port), "127.0.0.1", port, *weight)).collect()
}

fn memcached() -> Vec<Server> {
    let weights = [600, 300, 200, 350, 1000, 800, 950, 100];
    (1..).zip(weights).map(|(id, weight)| server(id, &format!("10.0.1.{id}"), 11_211, weight)).collect()
}

/// From `test/fixtures/ketama.hpp` of libmemcached, which its test `memcached_ketama_compat` runs.
const LIBMEMCACHED: [(&str, u64); 12] = [
    ("SVa_]_V41)", 7),
    ("*/Z;?V(.\\8", 1),
    ("30C1*Z*S/_", 2),
    ("ERR:EC58G>", 7),
    ("1I=cTMNTKF", 5),
    ("]VG<`I*Z8)", 5),
    ("UUTC`-V159", 5),
    ("@7RU6C6T+Z", 5),
    ("/XLN0@+36;", 1),
    ("4(`X;\\V.^c", 1),
    ("726bW=9*a4", 7),
    ("\\`)<B)UE,c", 1),
];

#[test]
fn libmemcached_vectors_hold() {
    let ring = KetamaRing::libmemcached(memcached()).unwrap();
    for (key, server) in LIBMEMCACHED {
        assert_eq!(ring.owner(key.as_bytes()), Some(NodeId::new(server)), "{key}");
    }
}

#[test]
fn libketama_labels_carry_the_port() {
    // On a non-default port, both originals hash the same text. With equal weights both use 160 points, so
    // they agree on every key.
    let servers: Vec<Server> = (1..=5).map(|id| server(id, &format!("10.0.1.{id}"), 11_212, 1)).collect();
    let libketama = KetamaRing::libketama(servers.clone()).unwrap();
    let libmemcached = KetamaRing::libmemcached(servers).unwrap();
    for key in 0..10_000u32 {
        let key = key.to_string();
        assert_eq!(libketama.owner(key.as_bytes()), libmemcached.owner(key.as_bytes()));
    }
}

/// From the unit tests and `test-data/sample-nginx-upstream.csv` of pingora-ketama, which were traced from
/// nginx.
#[test]
fn nginx_vectors_hold() {
    let two = NginxRing::new(local(7777..7779)).unwrap();
    for (key, port) in [
        ("/some/path", 7778),
        ("/some/longer/path", 7777),
        ("/sad/zaidoon", 7778),
        ("/g", 7777),
        ("/pingora/team/is/cool/and/this/is/a/long/uri", 7778),
        ("/i/am/not/confident/in/this/code", 7777),
    ] {
        assert_eq!(two.owner(key.as_bytes()), Some(NodeId::new(port)), "{key}");
    }
    let nine = NginxRing::new((1..=9).map(|id| server(id, &format!("10.0.0.{id}"), 443, 100))).unwrap();
    for (key, server) in [
        ("/81fa1d251d605775d647b5b55565e71526d4cef6", 7),
        ("/2fec328e6ccdda6a7edf329f9f780e546ea183b4", 5),
        ("/19fb835d90883a6263ec4279c6da184e3f1a79b2", 4),
        ("/da7a88e542f7aaddc074f988164b9df7e5f7fea6", 4),
        ("/8f87cfd8005306643b6528b3d4125cf005139a7e", 5),
        ("/26d2769eab098458bc3e4e641a4b7d8abffd0aea", 6),
        ("/aa5b5323980f2d3e21246212ebd820c3949c1e88", 7),
        ("/d9c4bc3cc4517c629e8f4c911c2fd8baf260ae65", 1),
        ("/28c1c069a2904bb3b3e0f9731b1ff8de9ab7a76d", 4),
        ("/fe5199bdfeee5cd431ae7e9f77f178164f9995a0", 9),
        ("/43992eee187920c5e8695332f71ca6e23ef6ac4b", 3),
        ("/77766138aaf0c016bdd1f6b996177fc8ca1d2204", 8),
        ("/668fd6d99bfb50b85b0928a8915761be2ca19089", 2),
        ("/fefbfb22035c938b44d305dbb71b11d531257af8", 2),
        ("/ac740e2450803d9b6042a3a98e5fe16eaad536e6", 1),
    ] {
        assert_eq!(nine.owner(key.as_bytes()), Some(NodeId::new(server)), "{key}");
    }
}

/// Computed by a transcription of `ngx_http_upstream_init_chash` into Python with zlib's CRC-32, which gives
/// the vectors above too. The first two servers stand in the configuration without a port.
#[test]
fn nginx_servers_without_ports_hash_an_empty_port() {
    let ring = NginxRing::new([
        Server::portless(NodeId::new(1), "backend1.example.com"),
        Server::portless(NodeId::new(2), "backend2.example.com").weighted(2),
        server(3, "127.0.0.1", 8080, 1),
    ])
    .unwrap();
    for (page, server) in (0..).zip([2, 2, 2, 2, 1, 3, 2, 2, 3, 3, 2, 2]) {
        assert_eq!(ring.owner(format!("/page/{page}").as_bytes()), Some(NodeId::new(server)), "page {page}");
    }
}

#[test]
fn nodes_without_points_do_not_count() {
    let node = NodeId::new;
    let cassandra = CassandraRing::new([(node(1), vec![0]), (node(2), vec![])]).unwrap();
    assert_eq!((cassandra.len(), cassandra.owners(b"key", 5)), (1, vec![node(1)]));
    let idle = CassandraRing::new([(node(2), vec![])]).unwrap();
    assert!(idle.is_empty() && idle.owner(b"key").is_none());
    let envoy = EnvoyRing::with_bounds(2, 2, weighted(&[1, 1_000])).unwrap();
    assert_eq!(envoy.owners(b"key", 5).len(), envoy.len());
    let gap = RedisCluster::new([(node(1), 0..=5), (node(2), std::ops::RangeInclusive::new(9, 8))]).unwrap();
    assert_eq!(gap.len(), 1);
    let many = (0..100_000u64).map(|id| (node(id), vec![id as i64 * 7]));
    assert_eq!(CassandraRing::new(many).unwrap().len(), 100_000);
}

/// A literal port of Envoy's loop, which skips no rounds.
#[test]
fn envoy_maglev_skips_rounds_as_envoy_does() {
    use xxhash_rust::xxh64::xxh64;
    let weights = [1, 7, 100, 33, 2, 99];
    let table = EnvoyMaglev::with_table(1_009, weighted(&weights)).unwrap();
    let size = 1_009u64;
    let total: f64 = weights.iter().map(|weight| f64::from(*weight)).sum();
    let mut hosts: Vec<(u64, u64, f64, f64)> = (90..)
        .zip(weights)
        .map(|(port, weight)| {
            let address = format!("127.0.0.1:{port}");
            let skip = xxh64(address.as_bytes(), 1) % (size - 1) + 1;
            (xxh64(address.as_bytes(), 0) % size, skip, f64::from(weight) / total, 0.0)
        })
        .collect();
    let heaviest = 100.0 / total;
    let mut entries = vec![None; size as usize];
    let mut round = 0.0;
    while entries.contains(&None) {
        round += 1.0;
        for (number, (next, skip, weight, target)) in hosts.iter_mut().enumerate() {
            if round * *weight < *target || !entries.contains(&None) {
                continue;
            }
            *target += heaviest;
            while entries[*next as usize].is_some() {
                *next = (*next + *skip) % size;
            }
            entries[*next as usize] = Some(NodeId::new(90 + number as u64));
        }
    }
    for (hash, owner) in (0..).zip(entries) {
        assert_eq!(table.owner_of(hash), owner, "entry {hash}");
    }
    let uneven = EnvoyMaglev::new(weighted(&[u32::MAX, 1, 1])).unwrap();
    assert!(uneven.owner(b"key").is_some());
}

#[test]
fn nginx_walks_meet_servers_in_pingoras_order() {
    // pingora-ketama's test `node_iter`, with repeated servers left out.
    let ring = NginxRing::new(local(7777..7780)).unwrap();
    let owners: Vec<u64> = ring.owners(b"doghash", 3).into_iter().map(NodeId::get).collect();
    assert_eq!(owners, [7778, 7779, 7777]);
}

/// From `ring_hash_lb_test.cc` of Envoy.
#[test]
fn envoy_ring_vectors_hold() {
    let ring = EnvoyRing::with_bounds(12, 8 << 20, local(90..96)).unwrap();
    for (hash, port) in [
        (833437586790550860, 94),
        (928266305478181108, 92),
        (1033482794131418490, 90),
        (3551244743356806947, 95),
        (3851675632748031481, 93),
        (5583722120771150861, 91),
        (6311230543546372928, 91),
        (7700377290971790572, 93),
        (13144177310400110813, 95),
        (13444792449719432967, 92),
        (15516499411664133160, 94),
        (16117243373044804889, 90),
        (0, 94),
        (u64::MAX, 94),
        (3551244743356806948, 93),
        (16117243373044804880, 90),
    ] {
        assert_eq!(ring.owner_of(hash), Some(NodeId::new(port)), "{hash}");
    }
    // Weights, which are also those of localities of these weights with a host each.
    let tiny = EnvoyRing::with_bounds(6, 6, weighted(&[1, 2, 3])).unwrap();
    for (hash, port) in [
        (928266305478181108, 92),
        (4443673547860492590, 92),
        (5583722120771150861, 91),
        (6311230543546372928, 91),
        (13444792449719432967, 92),
        (16117243373044804889, 90),
    ] {
        assert_eq!(tiny.owner_of(hash), Some(NodeId::new(port)), "{hash}");
    }
}

/// From `ring_hash_lb_test.cc` of Envoy: how many of evenly spaced hashes go to which host.
#[test]
fn envoy_rings_share_as_envoys_do() {
    for (bounds, weights, hashes, expected) in [
        ((6_144, 8 << 20), &[1, 2, 3][..], 6_000, &[987, 1_932, 3_081][..]),
        // Two localities of weights 1 and 2 with hosts of weights 1 and 2 each.
        ((9_216, 8 << 20), &[1, 2, 2, 4], 9_000, &[924, 2_009, 2_053, 4_014]),
        ((1_023, 1_023), &[1, 1], 1_023, &[526, 497]),
    ] {
        let ring = EnvoyRing::with_bounds(bounds.0, bounds.1, weighted(weights)).unwrap();
        let mut counts = vec![0; weights.len()];
        for step in 0..hashes {
            let owner = ring.owner_of(step * (u64::MAX / hashes)).unwrap();
            counts[owner.get() as usize - 90] += 1;
        }
        assert_eq!(counts, expected, "{weights:?}");
    }
    // Four hosts on two points: two of them own nothing.
    let scarce = EnvoyRing::with_bounds(2, 2, local(90..94)).unwrap();
    assert_eq!((scarce.len(), scarce.owners(b"key", 4).len()), (2, 2));
}

/// From `ring_hash_lb_test.cc` of Envoy: hosts hashed by their names, and by MurmurHash2.
#[test]
fn envoy_rings_hash_hosts_by_name_and_by_murmur() {
    let named = (90..96).map(|id| Server::portless(NodeId::new(id), id.to_string()));
    let ring = EnvoyRing::with_bounds(12, 8 << 20, named).unwrap();
    for (hash, id) in [
        (0, 95),
        (u64::MAX, 95),
        (2376063919839173711, 95),
        (2386806903309390596, 93),
        (6749904478991551885, 94),
        (6803900775736438537, 93),
        (7225015537174310577, 92),
        (8787465352164086522, 90),
        (11282020843382717940, 92),
        (13723418369486627818, 91),
        (13776502110861797421, 90),
        (14338313586354474791, 91),
        (15364271037087512980, 94),
    ] {
        assert_eq!(ring.owner_of(hash), Some(NodeId::new(id)), "{hash}");
    }
    let ring = EnvoyRing::murmur2(12, 8 << 20, local(80..86)).unwrap();
    for (hash, port) in [
        (0, 85),
        (1358027074129602068, 85),
        (4361834613929391114, 83),
        (7224494972555149682, 84),
        (7701421856454313576, 81),
        (8649315368077433379, 82),
        (8739448859063030639, 84),
        (9887544217113020895, 81),
        (10150910876324007731, 82),
        (15168472011420622455, 83),
        (15427156902705414897, 80),
        (16375050414328759093, 85),
        (17613279263364193813, 80),
        (u64::MAX, 85),
    ] {
        assert_eq!(ring.owner_of(hash), Some(NodeId::new(port)), "{hash}");
    }
}

/// From `maglev_lb_test.cc` of Envoy.
#[test]
fn envoy_maglev_vectors_hold() {
    let owners = |maglev: &EnvoyMaglev, count| -> Vec<u64> {
        (0..count).filter_map(|hash| maglev.owner_of(hash)).map(|node| node.get() - 90).collect()
    };
    let even = EnvoyMaglev::with_table(7, local(90..96)).unwrap();
    assert_eq!(owners(&even, 14), [2, 4, 0, 1, 5, 0, 3, 2, 4, 0, 1, 5, 0, 3]);
    let mut shuffled = local(90..96);
    shuffled.reverse();
    assert_eq!(owners(&EnvoyMaglev::with_table(7, shuffled).unwrap(), 7), owners(&even, 7));
    let named = (90..96).map(|id| Server::portless(NodeId::new(id), id.to_string()));
    assert_eq!(owners(&EnvoyMaglev::with_table(7, named).unwrap(), 7), [2, 5, 0, 3, 4, 1, 0]);
    for (weights, expected) in [
        ([1, 2], [1, 0, 0, 1, 0, 1, 1, 0, 1, 1, 1, 1, 1, 0, 1, 0, 1]),
        ([1, 1], [1, 0, 0, 1, 0, 1, 1, 0, 0, 1, 0, 1, 0, 0, 1, 0, 1]),
    ] {
        assert_eq!(owners(&EnvoyMaglev::with_table(17, weighted(&weights)).unwrap(), 17), expected);
    }
    // Hosts of a thousandth of the heaviest one's weight get one entry each.
    let lopsided = (0..1_024).map(|port| {
        let weight = if port == 0 { 127 * 1_023 } else { 1 };
        server(port, "127.0.0.1", port as u16, weight)
    });
    let lopsided = EnvoyMaglev::new(lopsided).unwrap();
    let mut counts = vec![0; 1_024];
    (0..65_537).filter_map(|hash| lopsided.owner_of(hash)).for_each(|node| counts[node.get() as usize] += 1);
    assert_eq!(counts[0], 65_537 - 1_023);
    assert!(counts[1..].iter().all(|count| *count == 1));
}

/// From the Redis Cluster specification (appendix A and "Hash tags") and the manual page of CLUSTER KEYSLOT.
#[test]
fn redis_vectors_hold() {
    assert_eq!(redis_slot(b"123456789"), 0x31c3);
    assert_eq!(redis_slot(b"somekey"), 11_058);
    assert_eq!(redis_slot(b"foo{hash_tag}"), 2_515);
    assert_eq!(redis_slot(b"bar{hash_tag}"), 2_515);
    assert_eq!(redis_slot(b"foo"), 12_182);
    assert_eq!(redis_slot(b""), 0);
    assert_eq!(redis_slot(b"{user1000}.following"), redis_slot(b"user1000"));
    // An empty tag is ignored, and only the first pair of braces counts.
    assert_ne!(redis_slot(b"foo{}{bar}"), redis_slot(b"bar"));
    assert_eq!(redis_slot(b"foo{{bar}}zap"), redis_slot(b"{bar"));
    assert_eq!(redis_slot(b"foo{bar}{zap}"), redis_slot(b"bar"));
    assert_ne!(redis_slot(b"foo{bar"), redis_slot(b"bar"));
}

#[test]
fn redis_ranges_are_checked() {
    let node = NodeId::new;
    let cluster = RedisCluster::new([(node(1), 0..=8_191), (node(2), 8_192..=16_383)]).unwrap();
    assert_eq!(cluster.owner(b"foo"), Some(node(2)));
    assert_eq!(cluster.owners(b"foo", 5), [node(2), node(1)]);
    assert!(
        matches!(RedisCluster::new([(node(1), 0..=16_384)]), Err(Error::Config(error)) if error.field() == "ranges")
    );
    assert!(RedisCluster::new([(node(1), 0..=1), (node(2), 1..=2)]).is_err());
    assert_eq!(RedisCluster::new([]).unwrap().owner(b"foo"), None);
}

/// From the unit tests of the ScyllaDB driver for Rust (`test_murmur3_partitioner`).
#[test]
fn cassandra_vectors_hold() {
    assert_eq!(cassandra_token(b"test"), -6017608668500074083);
    assert_eq!(cassandra_token(b"xd"), 4507812186440344727);
    assert_eq!(cassandra_token(b"primary_key"), -1632642444691073360);
    // Two bytes above 127 follow the last block, so the result depends on sign extension.
    assert_eq!(cassandra_token("kremówki".as_bytes()), 4354931215268080151);
    // From cqlsh: `select token(id)` where the bigint id is 7386436132013076480.
    assert_eq!(cassandra_token(&7386436132013076480i64.to_be_bytes()), -1446046784528965222);
    // `Murmur3Partitioner.getToken` gives the lowest token to the empty key, and to no other.
    assert_eq!(cassandra_token(b""), i64::MIN);
}

#[test]
fn a_cassandra_token_range_includes_its_end() {
    let node = NodeId::new;
    let ring = CassandraRing::new([(node(1), vec![-100, 100]), (node(2), vec![0])]).unwrap();
    for (token, owner) in [(i64::MIN, 1), (-100, 1), (-99, 2), (0, 2), (1, 1), (100, 1), (101, 1)] {
        assert_eq!(ring.owner_of(token), Some(node(owner)), "{token}");
    }
    assert!(CassandraRing::new([(node(1), vec![5]), (node(2), vec![5])]).is_err());
}

/// From `HashingTest.testConsistentHash_linearCongruentialGeneratorCompatibility` of Guava.
#[test]
fn guava_vectors_hold() {
    let golden = [0, 55, 62, 8, 45, 59, 86, 97, 82, 59, 73, 37, 17, 56, 86, 21, 90, 37, 38, 83];
    for (hash, bucket) in (0..).zip(golden) {
        assert_eq!(guava_jump(hash, 100), bucket);
        assert_eq!(jump(hash, 100), bucket);
    }
    for (hash, buckets, bucket) in [
        (10863919174838991, 11, 6),
        (2016238256797177309, 11, 3),
        (1673758223894951030, 11, 5),
        (2, 100_001, 80_343),
        (2201, 100_001, 22_152),
        (2202, 100_001, 15_018),
    ] {
        assert_eq!(guava_jump(hash, buckets), bucket);
        assert_eq!(jump(hash, buckets), bucket);
    }
    assert_eq!(guava_jump(7, 0), 0);
    assert_eq!(guava_jump(7, 1), 0);
}

#[test]
fn guava_integers_follow_its_doubles() {
    let guava = |mut state: u64, buckets: i32| {
        let mut candidate = 0i32;
        loop {
            state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
            let draw = f64::from((state >> 33) as i32).mul_add(1.0, 1.0) / 2_147_483_648.0;
            let next = ((f64::from(candidate) + 1.0) / draw) as i32;
            if !(0..buckets).contains(&next) {
                return candidate as u32;
            }
            candidate = next;
        }
    };
    let mut hash = 1u64;
    for _ in 0..50_000 {
        hash = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(0x1234_5678_9abc_def1);
        let buckets = 1 + (hash >> 40) as i32;
        assert_eq!(guava_jump(hash, buckets as u32), guava(hash, buckets), "{hash} over {buckets}");
    }
}

#[test]
fn empty_and_invalid_server_lists_are_handled() {
    assert_eq!(NginxRing::new([]).unwrap().owner(b"key"), None);
    assert_eq!(EnvoyRing::new([]).unwrap().owner(b"key"), None);
    assert_eq!(EnvoyMaglev::new([]).unwrap().owner(b"key"), None);
    assert_eq!(KetamaRing::libketama([]).unwrap().owner(b"key"), None);
    let twice = || [server(1, "a", 1, 1), server(1, "b", 1, 1)];
    assert_eq!(NginxRing::new(twice()).unwrap_err(), Error::DuplicateNode(NodeId::new(1)));
    assert!(
        matches!(EnvoyMaglev::new([server(1, "a", 1, 0)]), Err(Error::Config(error)) if error.field() == "weight")
    );
    assert!(matches!(NginxRing::new([server(1, "a", 1, u32::MAX)]), Err(Error::TooManyPoints { .. })));
    assert!(EnvoyMaglev::with_table(8, []).is_err());
    assert!(EnvoyRing::with_bounds(20, 10, []).is_err());
}

/// A token ring whose points, a tenth of the tokens apart, belong to these nodes; odd nodes in one datacenter
/// and even ones in another, the first four of them in one rack each and the others in a second.
fn cassandra_replicas(owners: &[u64]) -> (CassandraReplicas, Vec<i64>) {
    let tokens: Vec<i64> = (-9..).take(owners.len()).map(|token| token * 1_000_000_000_000_000_000).collect();
    let mut nodes: std::collections::BTreeMap<NodeId, Vec<i64>> = std::collections::BTreeMap::new();
    for (token, node) in tokens.iter().zip(owners) {
        nodes.entry(NodeId::new(*node)).or_default().push(*token);
    }
    let place = |node: &NodeId| {
        let rack = if node.get() <= 4 { "one" } else { "two" };
        (*node, Location::new(if node.get() % 2 == 1 { "odd" } else { "even" }, rack))
    };
    let places: Vec<_> = nodes.keys().map(place).collect();
    let ring = CassandraRing::new(nodes).expect("distinct tokens");
    (CassandraReplicas::new(ring, places).expect("all are placed"), tokens)
}

/// What the tests of Cassandra's Java driver expect of NetworkTopologyStrategy: the layout of a real cluster,
/// with two replicas in each datacenter, and one where neighbours share a rack, with three.
#[test]
fn cassandra_replicas_are_those_of_its_driver() {
    let (replicas, tokens) = cassandra_replicas(&[1, 1, 5, 3, 1, 5, 2, 6, 3, 4, 5, 4, 4, 2, 6, 3, 2, 6]);
    // Nodes 5 and 6 are alone in their racks, and so always among them.
    let odd = [1, 1, 3, 3, 1, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 1, 1];
    let even = [2, 2, 2, 2, 2, 2, 2, 4, 4, 4, 4, 4, 4, 2, 2, 2, 2, 2];
    for ((token, odd), even) in tokens.into_iter().zip(odd).zip(even) {
        let mut owners = replicas.owners_of(token, &[("odd", 2), ("even", 2)]).unwrap();
        owners.sort_unstable();
        let mut expected = [odd, even, 5, 6].map(NodeId::new);
        expected.sort_unstable();
        assert_eq!(owners, expected, "token {token}");
    }
    let (replicas, tokens) = cassandra_replicas(&[1, 2, 3, 4, 5, 6, 7, 8]);
    let odd = [[1, 3, 5], [3, 5, 7], [3, 5, 7], [1, 5, 7], [1, 5, 7], [1, 3, 7], [1, 3, 7], [1, 3, 5]];
    let even = [[2, 4, 6], [2, 4, 6], [4, 6, 8], [4, 6, 8], [2, 6, 8], [2, 6, 8], [2, 4, 8], [2, 4, 8]];
    for (token, expected) in tokens.into_iter().zip(odd.into_iter().zip(even)) {
        for (zone, expected) in [("odd", expected.0), ("even", expected.1)] {
            let mut owners = replicas.owners_of(token, &[(zone, 3)]).unwrap();
            owners.sort_unstable();
            assert_eq!(owners, expected.map(NodeId::new), "token {token}");
        }
    }
    assert_eq!(replicas.owners(b"key", &[("south", 1)]), Ok(Vec::new()));
    let odd = replicas.owners(b"key", &[("odd", 2)]).unwrap();
    assert_eq!((odd.len(), replicas.owners(b"key", &[("south", 1), ("odd", 2)])), (2, Ok(odd)));
}
