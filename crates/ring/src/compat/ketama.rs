//! The ketama rings of libketama and libmemcached.

use quorate_core::InvalidConfig;

use super::md5::md5;
use super::points::{Points, placement};
use super::{Server, check_points, servers, total};
use crate::Error;

/// The ketama ring used by memcached clients.
///
/// List servers in the same order as the other clients, because the first server wins a hash collision. In
/// the weighted variants, a server gets its share of `40 · servers` digests with four virtual nodes each, so
/// a membership change can affect all servers.
#[doc(alias("memcached"))]
#[derive(Clone, Debug)]
pub struct KetamaRing(Points<u32>);

/// The hash that unweighted libmemcached uses for keys and virtual nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum KetamaHash {
    /// MD5, as with `MEMCACHED_BEHAVIOR_HASH` set to `MEMCACHED_HASH_MD5`.
    Md5,
    /// Jenkins' one-at-a-time hash, libmemcached's default.
    #[default]
    OneAtATime,
}

impl KetamaRing {
    /// Creates a ring compatible with libketama. It hashes `host:port-number` and reproduces libketama's
    /// floating-point rounding.
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateNode`], [`Error::TooManyPoints`], or [`Error::Config`] for a weight of 0.
    pub fn libketama(servers: impl IntoIterator<Item = Server>) -> Result<Self, Error> {
        // floorf(pct * 40.0 * (float)numservers): the constant is a double, the result a float again.
        let digests = |share: f32, count: f32| (f64::from(share) * 40.0 * f64::from(count)) as f32;
        Self::weighted(servers, digests, |server| match server.port {
            Some(port) => format!("{}:{port}-", server.host),
            None => format!("{}-", server.host),
        })
    }

    /// Creates a ring compatible with libmemcached's `MEMCACHED_BEHAVIOR_KETAMA_WEIGHTED`.
    ///
    /// libmemcached also enables that mode for a consistent distribution when any weight exceeds 1. It hashes
    /// `host-number` on port 11211 and `host:port-number` on others. Pass 1 for a weight that is omitted or 0
    /// there.
    ///
    /// # Errors
    ///
    /// The errors of [`libketama`](Self::libketama).
    pub fn libmemcached(servers: impl IntoIterator<Item = Server>) -> Result<Self, Error> {
        Self::weighted(servers, share_of_digests, memcached_label)
    }

    /// Creates a ring compatible with libmemcached's plain `MEMCACHED_BEHAVIOR_KETAMA`, with 100 separately
    /// hashed virtual nodes per server.
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateNode`], [`Error::TooManyPoints`], or [`Error::Config`] for a weight other than 1.
    pub fn libmemcached_unweighted(
        hash: KetamaHash,
        list: impl IntoIterator<Item = Server>,
    ) -> Result<Self, Error> {
        let list = servers(list)?;
        if let Some(server) = list.iter().find(|server| server.weight != 1) {
            return Err(InvalidConfig::new("weight", server.weight, "1 in an unweighted ring").into());
        }
        check_points(list.len() as u64 * 100)?;
        let hash: fn(&[u8]) -> u32 = match hash {
            KetamaHash::Md5 => first_of_md5,
            KetamaHash::OneAtATime => one_at_a_time,
        };
        let mut points = Vec::with_capacity(list.len() * 100);
        for (at, server) in (0..).zip(&list) {
            let label = memcached_label(server);
            points.extend((0..100).map(|number| (hash(format!("{label}{number}").as_bytes()), at)));
        }
        Ok(Self(Points::new(points, list.iter().map(|server| server.id).collect(), hash)))
    }

    /// Creates a ring compatible with libmemcached's weighted `MEMCACHED_DISTRIBUTION_CONSISTENT_KETAMA_SPY`.
    /// It is like [`libmemcached`](Self::libmemcached), but hashes `/host:port-number` on all ports.
    ///
    /// # Errors
    ///
    /// The errors of [`libketama`](Self::libketama).
    pub fn libmemcached_spy(servers: impl IntoIterator<Item = Server>) -> Result<Self, Error> {
        Self::weighted(servers, share_of_digests, |server| {
            format!("/{}:{}-", server.host, server.port.unwrap_or(MEMCACHED_PORT))
        })
    }

    /// This must match the originals' floating point bit for bit. IEEE 754 specifies each of these operations
    /// exactly.
    fn weighted(
        list: impl IntoIterator<Item = Server>,
        digests: impl Fn(f32, f32) -> f32,
        label: impl Fn(&Server) -> String,
    ) -> Result<Self, Error> {
        let list = servers(list)?;
        check_points(list.len() as u64 * 160)?;
        let total = total(&list) as f32;
        let mut points = Vec::new();
        for (at, server) in (0..).zip(&list) {
            let share = server.weight as f32 / total;
            let label = label(server);
            for number in 0..digests(share, list.len() as f32).floor() as u32 {
                let digest = md5(format!("{label}{number}").as_bytes());
                points.extend(digest.map(|point| (point, at)));
            }
        }
        Ok(Self(Points::new(points, list.iter().map(|server| server.id).collect(), first_of_md5)))
    }
}

placement!(KetamaRing);

/// `(float)(percent * 160 / 4 * (float)live + 0.0000000001F)`, whose addition is too small to change a number
/// of 1 and more.
fn share_of_digests(share: f32, count: f32) -> f32 {
    share * 160.0 / 4.0 * count + 1e-10
}

fn memcached_label(server: &Server) -> String {
    match server.port {
        None | Some(MEMCACHED_PORT) => format!("{}-", server.host),
        Some(port) => format!("{}:{port}-", server.host),
    }
}

fn first_of_md5(key: &[u8]) -> u32 {
    md5(key)[0]
}

/// Jenkins 1997, over bytes that libmemcached takes as signed.
fn one_at_a_time(key: &[u8]) -> u32 {
    let mixed = key.iter().fold(0u32, |hash, byte| {
        let hash = hash.wrapping_add(*byte as i8 as u32);
        let hash = hash.wrapping_add(hash << 10);
        hash ^ (hash >> 6)
    });
    let mixed = mixed.wrapping_add(mixed << 3);
    let mixed = mixed ^ (mixed >> 11);
    mixed.wrapping_add(mixed << 15)
}

const MEMCACHED_PORT: u16 = 11_211;
