//! Watches and mirrors, and what they cost the writers.

use futures::channel::mpsc;
use futures::future::join_all;
use futures::stream::{self, BoxStream, StreamExt};
use quorate_kv::Keys;
use tokio::time::Instant;

use super::calls::{Sample, VALUE_BYTES, at_random, for_each, key, new_prefix, value};
use super::store::{RANGE, Store, range};
use super::table::Table;
use crate::etcd_messages::{RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use crate::failover::Cluster;
use crate::failover::etcd::open;
use crate::load::CLIENTS;

pub(super) async fn rows(table: &mut Table<Store>) {
    table.row("watch/quiet", ("clients", 100), puts_beside_quiet_watches).await;
    table.row("watch/with_previous", ("clients", 10), with_previous).await;
    table.alone("watch/mirror", ("mirrors", 10), mirror).await;
}

struct Event {
    key: Vec<u8>,
    has_previous: bool,
}

/// Each client watches a prefix of its own, which is written only before and after the timed puts.
async fn puts_beside_quiet_watches(store: &mut Store, clients: usize) -> Sample {
    let store = &*store;
    let prefix = &new_prefix();
    let quiet = |client| key(prefix, client);
    let watches = stream::iter(0..clients).map(|client| watch(store, client, quiet(client), false));
    let watches = watches.buffered(16).map(|events| {
        let (sender, keys) = mpsc::unbounded();
        tokio::spawn(events.take(2).map(|event| Ok(event.key)).forward(sender));
        keys
    });
    let mut watched_keys: Vec<_> = watches.collect().await;
    let mut notify_each = async || {
        for_each(0..clients, CLIENTS, async |client| store.put(&quiet(client), b"").await).await;
        for (client, keys) in watched_keys.iter_mut().enumerate() {
            assert_eq!(keys.next().await.expect("the watch continues"), quiet(client).as_bytes());
        }
    };
    // A watch that has had an event has opened its connections.
    notify_each().await;
    let sample = at_random(50_000, async |number| put(store, "busy/", number).await).await;
    notify_each().await;
    sample
}

/// Each client gets each overwrite, with the value that it replaces.
async fn with_previous(store: &mut Store, clients: usize) -> Sample {
    let store = &*store;
    let prefix = &new_prefix();
    store.fill(prefix, CHANGES, VALUE_BYTES).await;
    let watches = join_all((0..clients).map(|client| watch(store, client, prefix.clone(), true))).await;
    let check = |events: BoxStream<'static, Event>| {
        events.take(CHANGES).filter(|it| std::future::ready(it.has_previous)).count()
    };
    let watchers = Vec::from_iter(watches.into_iter().map(|events| tokio::spawn(check(events))));
    let start = Instant::now();
    let sample = for_each(0..CHANGES, CLIENTS, async |number| put(store, prefix, number).await).await;
    for watcher in watchers {
        assert_eq!(watcher.await.expect("no panic"), CHANGES);
    }
    sample.with_time("all_delivered", start.elapsed())
}

/// Each mirror gets each new key.
async fn mirror(store: &mut Store, mirrors: usize) -> Sample {
    let prefix = &new_prefix();
    let mut mirrors = Vec::from_iter((0..mirrors).map(|_| store.ours().kv.mirror(Keys::prefix(prefix))));
    for mirror in &mirrors {
        mirror.loaded().await.expect("the mirror loads");
    }
    let start = Instant::now();
    let sample = for_each(0..CHANGES, CLIENTS, async |number| put(store, prefix, number).await).await;
    for mirror in &mut mirrors {
        while mirror.entries().expect("the mirror runs").len() < CHANGES {
            mirror.changed().await.expect("the mirror runs");
        }
    }
    sample.with_time("all_delivered", start.elapsed())
}

async fn put(store: &Store, prefix: &str, number: usize) {
    store.put(&key(prefix, number), &value(number + 1, VALUE_BYTES)).await;
}

/// Starts a watch on a new client, unless the callers are embedded. etcd's clients spread over its members.
async fn watch(
    store: &Store,
    client: usize,
    prefix: String,
    has_previous: bool,
) -> BoxStream<'static, Event> {
    match store {
        Store::Ours(ours) => {
            let kv = if ours.embedded.is_some() { ours.kv.clone() } else { ours.nodes.connect(client) };
            let mut watch = kv.watch(Keys::prefix(prefix)).await.expect("the watch starts");
            if has_previous {
                watch = watch.with_previous();
            }
            let changes = watch.flat_map(|changes| stream::iter(changes.expect("the watch continues")));
            changes.map(|it| Event { key: it.key.to_vec(), has_previous: it.previous.is_some() }).boxed()
        }
        Store::Etcd(etcd) => {
            let RangeRequest { key, range_end, .. } = range(&prefix);
            let create = WatchCreateRequest { key, range_end, prev_kv: has_previous, ..Default::default() };
            let requests = stream::iter([WatchRequest { create: Some(create) }]).chain(stream::pending());
            let mut connection = etcd.members.connect_to(client % 3);
            // A watch starts at its member's revision, which may lag. A linearizable read waits for that member.
            let read = RangeRequest { key: prefix.into(), ..Default::default() };
            connection.call::<()>(RANGE, read).await.expect("the member answers");
            let opening = open::<WatchResponse, _>(connection, "/etcdserverpb.Watch/Watch", requests);
            let mut responses =
                opening.await.expect("the stream opens").map(|it| it.expect("the watch continues"));
            assert!(responses.next().await.is_some_and(|response| response.created));
            let events = responses.flat_map(|response| stream::iter(response.events));
            events
                .map(|it| Event { key: it.kv.unwrap_or_default().key, has_previous: it.prev_kv.is_some() })
                .boxed()
        }
    }
}

const CHANGES: usize = 2000;
