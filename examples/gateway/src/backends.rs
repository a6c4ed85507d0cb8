//! Backend lists, and the resolution of their host names.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{Stream, StreamExt, stream};
use quorate_balance::Backend;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use tokio::net::lookup_host;
use tokio::time::{sleep, timeout};

use crate::uri::split_host;

/// One entry of a list. Each address of a host name becomes a backend with the entry's weight.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Entry {
    address: String,
    pub(crate) weight: u32,
}

impl Entry {
    pub(crate) fn new(address: &str, weight: u32) -> Result<Self, String> {
        // A mistyped IP address is no name.
        let is_name = |name: &str| name.contains(char::is_alphabetic) && !name.contains([',', ';', '*']);
        let is_valid = address.parse::<SocketAddr>().is_ok()
            || matches!(split_host(address), Some((name, Some(_))) if is_name(name));
        let problem =
            || format!("{address:?} must be a host name or IP address with a port, such as \"users:80\"");
        is_valid.then(|| Self { address: address.to_owned(), weight }).ok_or_else(problem)
    }

    /// Returns `None` for a host name.
    pub(crate) fn literal(&self) -> Option<Backend<SocketAddr>> {
        Some(Backend::new(self.address.parse().ok()?).with_weight(self.weight))
    }
}

/// Yields the backends of the latest list: when it changes, and every few seconds if it has host names.
pub(crate) fn resolve(
    lists: impl Stream<Item = Vec<Entry>> + Send + 'static,
) -> impl Stream<Item = Vec<Backend<SocketAddr>>> + Send + 'static {
    let state = (lists.chain(stream::pending()).boxed(), Vec::<Entry>::new(), Known::new());
    stream::unfold(state, |(mut lists, mut list, known)| async move {
        tokio::select! {
            Some(next) = lists.next() => list = next,
            () = sleep(REFRESH), if list.iter().any(|entry| entry.literal().is_none()) => {}
        }
        let found = join_all(list.iter().map(|entry| look_up(&entry.address, &known))).await;
        let backends = list.iter().zip(&found).flat_map(|(entry, addresses)| {
            addresses.iter().map(|address| Backend::new(*address).with_weight(entry.weight))
        });
        let backends = backends.collect();
        let known = list.iter().map(|entry| entry.address.clone()).zip(found).collect();
        Some((backends, (lists, list, known)))
    })
}

type Known = BTreeMap<String, Vec<SocketAddr>>;

/// A name that does not resolve keeps its last addresses.
async fn look_up(name: &str, known: &Known) -> Vec<SocketAddr> {
    match timeout(LOOKUP_TIMEOUT, lookup_host(name)).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(addresses) => addresses.collect(),
        Err(error) => {
            tracing::warn!(backend = name, %error, "cannot resolve a host name");
            known.get(name).cloned().unwrap_or_default()
        }
    }
}

impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(EntryVisitor)
    }
}

/// Unlike an untagged enum, it keeps the reason for an error.
struct EntryVisitor;

impl<'de> Visitor<'de> for EntryVisitor {
    type Value = Entry;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#""HOST:PORT" or { address = "HOST:PORT", weight = 2 }"#)
    }

    fn visit_str<E: de::Error>(self, address: &str) -> Result<Entry, E> {
        Entry::new(address, 1).map_err(E::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Entry, A::Error> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Table {
            address: String,
            weight: Option<u32>,
        }
        let table = Table::deserialize(MapAccessDeserializer::new(map))?;
        Entry::new(&table.address, table.weight.unwrap_or(1)).map_err(de::Error::custom)
    }
}

pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The system resolver does not report TTLs.
const REFRESH: Duration = Duration::from_secs(5);
