//! Operations on all keys of a key-value store, which has 100 MB at the usual size.

use std::fs::File;
use std::io::Write;

use futures::stream;
use quorate::raft::members::Change;
use quorate_kv::{Keys, Kv};
use tempfile::TempDir;
use tokio::time::Instant;

use super::admin;
use super::calls::{Sample, eventually, for_each, key, repeat};
use super::store::{self, Etcd, Ours, RANGE, Store, range};
use super::table::{Interface, Size, Table, scales};
use crate::etcd_messages::{
    MemberAddRequest, MemberRemoveRequest, RangeRequest, RangeResponse, SnapshotResponse,
};
use crate::failover::etcd::open;
use crate::failover::{Cluster, healthy_leader};
use crate::node::Service;

pub(super) async fn rows(interface: Interface) {
    for scale in scales() {
        let mut table =
            store::table(interface, vec![scale], async move |store| load(store, KEYS.1 * scale).await);
        table.row("data/count", KEYS, count).await;
        table.row("data/keys_only", KEYS, async |store, keys| scans(store, keys, 0).await).await;
        table.row("data/scan", KEYS, async |store, keys| scans(store, keys, VALUE_BYTES).await).await;
        table.alone("data/mirror", KEYS, mirror).await;
        table.row("data/backup", KEYS, backup).await;
        if interface == Interface::Embedded {
            table.alone("data/verify", KEYS, verify).await;
        } else {
            admin_rows(&mut table).await;
            table.alone("data/restore", KEYS, restore).await;
            // It replaces a member, so it comes last.
            table.row("data/rebuild", KEYS, rebuild).await;
        }
    }
}

async fn admin_rows(table: &mut Table<Store>) {
    let first_key = &key(PREFIX, 0);
    let commands: [(&str, &[&str], &str); 5] = [
        ("admin/status", &["status", "--json"], "verdict"),
        ("admin/put", &["put", "--service", "kv", "other", "written"], ""),
        ("admin/get", &["get", "--service", "kv", "--json", first_key], first_key),
        ("admin/delete", &["delete", "--service", "kv", "other"], ""),
        ("admin/keys_only", &["scan", "--service", "kv", "--keys-only", PREFIX], first_key),
    ];
    for (name, arguments, expected) in commands {
        table
            .alone(name, KEYS, async |store, _| {
                admin::command(&store.ours().nodes, arguments, expected).await
            })
            .await;
    }
}

async fn load(store: &Store, keys: usize) {
    store.fill(PREFIX, keys, VALUE_BYTES).await;
    // A store in use has compacted its log, so a new member gets a snapshot instead of replaying each write.
    // etcd compacts after 100,000 entries, and the fill has far fewer.
    if super::table::is_selected(&format!("ops/data/rebuild/keys={keys}")) {
        for_each(0..100_000, 256, async |_| assert!(!store.delete("absent").await)).await;
    }
}

async fn count(store: &mut Store, keys: usize) -> Sample {
    repeat([()], async |()| assert_eq!(store.count(PREFIX).await, keys)).await.with_keys_per_call(keys)
}

/// Reads all keys at one revision, and their values unless `value_bytes` is zero.
async fn scans(store: &Store, keys: usize, value_bytes: usize) -> Sample {
    let sample = repeat([()], async |()| {
        let lengths = match store {
            Store::Ours(ours) => scan(&ours.kv, value_bytes == 0).await,
            Store::Etcd(etcd) => scan_etcd(etcd, value_bytes == 0).await,
        };
        assert_eq!(lengths.len(), keys);
        assert!(lengths.iter().all(|length| *length == value_bytes));
    });
    sample.await.with_keys_per_call(keys)
}

/// Returns the length of each value.
async fn scan(kv: &Kv, keys_only: bool) -> Vec<usize> {
    let mut scan = kv.scan(Keys::prefix(PREFIX));
    if keys_only {
        scan = scan.keys_only();
    }
    let mut lengths = Vec::new();
    while let Some(page) = scan.next_page().await.expect("the scan succeeds") {
        lengths.extend(page.iter().map(|entry| entry.value.len()));
    }
    lengths
}

/// etcd counts the rest of the range for each page, so large pages are its fastest. These are Kubernetes'
/// largest.
async fn scan_etcd(etcd: &Etcd, keys_only: bool) -> Vec<usize> {
    let mut request = RangeRequest { limit: 10_000, keys_only, ..range(PREFIX) };
    let mut lengths = Vec::new();
    loop {
        let page: RangeResponse = etcd.call(RANGE, request.clone()).await;
        lengths.extend(page.kvs.iter().map(|pair| pair.value.len()));
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return lengths };
        request.key = [&last.key[..], &[0]].concat();
        if request.revision == 0 {
            request.revision = page.header.expect("it has a header").revision;
        }
    }
}

async fn mirror(store: &mut Store, keys: usize) -> Sample {
    let start = Instant::now();
    let mirror = store.ours().kv.mirror(Keys::prefix(PREFIX));
    mirror.loaded().await.expect("the mirror loads");
    let sample = Sample::since(start);
    assert_eq!(mirror.entries().expect("the mirror runs").len(), keys);
    sample
}

/// Downloads the store into a synced file.
async fn backup(store: &mut Store, keys: usize) -> Sample {
    let directory = TempDir::new().expect("a temporary directory");
    let path = directory.path().join("backup");
    let start = Instant::now();
    match store {
        Store::Ours(Ours { embedded: Some(cluster), .. }) => {
            cluster.back_up(&path).await.expect("it succeeds")
        }
        Store::Ours(ours) => {
            ours.kv.admin().backup_to(&path, |_| {}).await.expect("it succeeds");
        }
        Store::Etcd(etcd) => {
            let opening = open::<SnapshotResponse, _>(etcd.connection.clone(), SNAPSHOT, stream::iter([()]));
            let mut parts = opening.await.expect("the stream opens");
            let mut file = File::create(&path).expect("a new file");
            while let Some(part) = parts.message().await.expect("the stream continues") {
                file.write_all(&part.blob).expect("the disk has room");
            }
            file.sync_all().expect("the disk has room");
        }
    }
    let sample = Sample::since(start);
    let bytes = crate::node::disk_mib(directory.path(), "") * f64::from(1 << 20);
    assert!(bytes >= (keys * VALUE_BYTES) as f64, "the backup has all values");
    sample
}

async fn verify(store: &mut Store, _: usize) -> Sample {
    let start = Instant::now();
    store.ours().cluster().verify().await.expect("the data is intact");
    Sample::since(start)
}

async fn restore(store: &mut Store, keys: usize) -> Sample {
    let (sample, restored) = admin::back_up_and_restore(&store.ours().nodes, Service::Kv).await;
    assert_eq!(restored.connect(0).count(Keys::prefix(PREFIX)).await.expect("it serves"), keys as u64);
    sample
}

/// A follower is erased and removed. The time runs from the start of its replacement until that has caught up.
async fn rebuild(store: &mut Store, keys: usize) -> Sample {
    match store {
        Store::Ours(ours) => rebuild_ours(ours).await,
        Store::Etcd(etcd) => rebuild_etcd(etcd, keys).await,
    }
}

async fn rebuild_ours(Ours { kv, nodes, .. }: &mut Ours) -> Sample {
    let admin = kv.admin();
    let before = admin.health().await.expect("the cluster serves");
    let leader = before.iter().find(|it| it.is_leader).expect("the cluster has a leader");
    // Each turn replaces the same node, so that the two others stay voters.
    let node = if leader.member.address.ends_with(nodes.address(2)) { 1 } else { 2 };
    let lost =
        before.iter().find(|it| it.member.address.ends_with(nodes.address(node))).expect("it is a member");
    nodes.erase(node);
    admin.change_members(Change::new().remove(lost.member.id)).await.expect("the node is removed");

    let start = Instant::now();
    nodes.spawn(node);
    eventually(async || {
        let members = admin.health().await.map_err(|error| error.to_string())?;
        let caught_up = members.iter().filter(|it| it.applied >= leader.applied).count();
        if caught_up == 3 { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
    let sample = Sample::since(start);
    // The node is ready once it votes, which the autopilot allows after `stable_after`.
    nodes.ready().await;
    sample.with_time("until_ready", start.elapsed())
}

async fn rebuild_etcd(Etcd { connection, members }: &mut Etcd, keys: usize) -> Sample {
    let member = (healthy_leader(members).await + 1) % 3;
    let one_key = RangeRequest { key: key(PREFIX, 0).into(), ..RangeRequest::default() };
    let found = members.connect_to(member).call::<RangeResponse>(RANGE, one_key.clone()).await;
    let id = found.expect("the member serves").header.expect("it has a header").member_id;
    members.erase(member);
    // etcd refuses a change until its members have been connected for 5 s.
    let add = MemberAddRequest { peer_urls: vec![members.peer_url(member)] };
    eventually(async || connection.clone().call::<()>(MEMBER_REMOVE, MemberRemoveRequest { id }).await).await;
    eventually(async || connection.clone().call::<()>(MEMBER_ADD, add.clone()).await).await;

    let start = Instant::now();
    members.join(member);
    // A member that serves a linearizable read has caught up.
    eventually(async || members.connect_to(member).call::<()>(RANGE, one_key.clone()).await).await;
    let sample = Sample::since(start);
    let count = RangeRequest { count_only: true, ..range(PREFIX) };
    let found = members.connect_to(member).call::<RangeResponse>(RANGE, count).await;
    assert_eq!(found.expect("the member serves").count as usize, keys);
    sample
}

const KEYS: Size = ("keys", 50_000);
const VALUE_BYTES: usize = 2000;
const PREFIX: &str = "data/";
const MEMBER_ADD: &str = "/etcdserverpb.Cluster/MemberAdd";
const MEMBER_REMOVE: &str = "/etcdserverpb.Cluster/MemberRemove";
const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
