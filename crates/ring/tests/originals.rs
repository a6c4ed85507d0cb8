//! The compatible rings, checked against output of the original implementations recorded in `tests/vectors`.
//! It covers keys of all lengths and bytes, unusual ports, weights and hash tags.

use quorate_ring::compat::*;
use quorate_ring::{Error, NodeId, Placement};

/// The lines of a recording, split into words.
fn lines(recording: &str) -> impl Iterator<Item = Vec<&str>> {
    recording.lines().filter(|line| !line.starts_with('#')).map(|line| line.split(' ').collect())
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("a byte");
    (0..hex.len()).step_by(2).map(digits).collect()
}

fn number<T: std::str::FromStr>(word: &str) -> T {
    word.parse().unwrap_or_else(|_| panic!("{word} is no such number"))
}

/// Plays a recording of lists of servers and of the owners of keys on them.
fn replay<R: Placement>(
    recording: &str,
    server: impl Fn(NodeId, &str) -> Server,
    ring: impl Fn(Vec<Server>) -> Result<R, Error>,
) {
    let (mut present, mut keys) = (None, 0);
    for words in lines(recording) {
        if words[0] == "servers" {
            let servers = (0..).map(NodeId::new).zip(&words[1..]).map(|(id, word)| server(id, word));
            present = Some(ring(servers.collect()).expect("a ring"));
        } else {
            let owner = present.as_ref().and_then(|ring| ring.owner(&bytes(words[1])));
            assert_eq!(owner, Some(NodeId::new(number(words[2]))), "{words:?}");
            keys += 1;
        }
    }
    assert!(keys >= 90, "{keys} keys are few");
}

/// `host|port|weight`.
fn memcached(id: NodeId, word: &str) -> Server {
    let parts: Vec<&str> = word.split('|').collect();
    Server::new(id, parts[0], number(parts[1])).weighted(number(parts[2]))
}

/// `address|weight`, the address as in nginx's configuration.
fn upstream(id: NodeId, word: &str) -> Server {
    let (address, weight) = word.split_once('|').expect("a weight");
    let server = match (address.strip_prefix("unix:"), address.rsplit_once(':')) {
        (Some(path), _) => Server::portless(id, path),
        (None, Some((host, port))) => Server::new(id, host, number(port)),
        (None, None) => Server::portless(id, address),
    };
    server.weighted(number(weight))
}

#[test]
fn libketama_agrees() {
    replay(include_str!("vectors/libketama.txt"), memcached, KetamaRing::libketama);
}

#[test]
fn libmemcached_agrees() {
    replay(include_str!("vectors/libmemcached.txt"), memcached, KetamaRing::libmemcached);
    replay(include_str!("vectors/libmemcached_spy.txt"), memcached, KetamaRing::libmemcached_spy);
    let plain = |hash| move |servers| KetamaRing::libmemcached_unweighted(hash, servers);
    replay(include_str!("vectors/libmemcached_plain.txt"), memcached, plain(KetamaHash::OneAtATime));
    replay(include_str!("vectors/libmemcached_plain_md5.txt"), memcached, plain(KetamaHash::Md5));
}

#[test]
fn nginx_agrees() {
    replay(include_str!("vectors/nginx.txt"), upstream, NginxRing::new);
}

#[test]
fn redis_agrees() {
    for words in lines(include_str!("vectors/redis.txt")) {
        assert_eq!(redis_slot(&bytes(words[0])), number::<u16>(words[1]), "{words:?}");
    }
}

#[test]
fn cassandra_agrees() {
    for words in lines(include_str!("vectors/cassandra.txt")) {
        assert_eq!(cassandra_token(&bytes(words[0])), number::<i64>(words[1]), "{words:?}");
    }
}

#[test]
fn guava_agrees() {
    for words in lines(include_str!("vectors/guava.txt")) {
        assert_eq!(guava_jump(number(words[0]), number(words[1])), number::<u32>(words[2]), "{words:?}");
    }
}
