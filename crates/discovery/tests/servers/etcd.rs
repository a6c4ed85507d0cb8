use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_discovery::conformance::{self, Fault, Harness};
use quorate_discovery::etcd::Etcd;
use quorate_discovery::etcd::etcd_client::{Client, DeleteOptions, Txn, TxnOp};
use quorate_discovery::provider::Lease;
use quorate_discovery::{Discovery, Error, Handle, Provider};
use quorate_test_support::port::Port;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::Process;
use crate::support::{TTL, expect, expect_no_change, instance, until};

struct EtcdCluster {
    members: Vec<(SocketAddr, Option<Process>)>,
    proxy: Proxy,
    _ports: Vec<Port>,
    _directory: TempDir,
}

impl EtcdCluster {
    async fn start(size: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let program = std::env::var_os("QUORATE_ETCD").unwrap_or_else(|| "etcd".into());
        let ports: Vec<_> = (0..2 * size).map(|_| Port::reserve()).collect();
        let peers: Vec<_> = ports[size..].iter().map(|port| format!("http://{}", port.address)).collect();
        let all: Vec<_> = peers.iter().enumerate().map(|(n, url)| format!("m{n}={url}")).collect();
        let mut members = Vec::new();
        for (n, peer) in peers.iter().enumerate() {
            let address = ports[n].address;
            let (url, mut command) = (format!("http://{address}"), Command::new(&program));
            command.current_dir(&directory).args([
                "--name",
                &format!("m{n}"),
                "--initial-cluster",
                &all.join(","),
            ]);
            command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
            command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
            members.push((address, Some(Process::start(&mut command, address).await)));
        }
        let proxy = Proxy::start(members.iter().map(|member| member.0).collect()).await;
        let cluster = Self { members, proxy, _ports: ports, _directory: directory };
        expect(&mut Discovery::new(cluster.direct().await).watch("ready").unwrap(), &[]).await;
        cluster
    }

    async fn direct(&self) -> Etcd {
        Etcd::connect(self.members.iter().map(|member| member.0)).await.unwrap()
    }

    async fn raw(&self, member: usize) -> Client {
        Client::connect([self.members[member].0.to_string()], None).await.unwrap()
    }

    async fn compact(&self) {
        let mut client = self.raw(0).await;
        let revision = client.put("unrelated", "", None).await.unwrap().header().unwrap().revision();
        client.compact(revision, None).await.unwrap();
    }
}

#[async_trait]
impl Harness for EtcdCluster {
    async fn watcher(&mut self) -> Arc<dyn Provider> {
        Arc::new(Etcd::connect(&self.proxy.addresses).await.unwrap())
    }

    async fn registrar(&mut self) -> Option<Arc<dyn Provider>> {
        Some(Arc::new(self.direct().await))
    }

    async fn inject(&mut self, fault: Fault) -> bool {
        match fault {
            Fault::Disconnect => drop(self.proxy.mode.send_replace(Mode::Silent)),
            Fault::Reconnect => drop(self.proxy.mode.send_replace(Mode::Open)),
            Fault::Compact => self.compact().await,
            Fault::ChangeLeader => {
                for member in 0..self.members.len() {
                    let status = self.raw(member).await.status().await.unwrap();
                    if status.leader() == status.header().unwrap().member_id() {
                        self.members[member].1 = None;
                        return true;
                    }
                }
                panic!("etcd has no leader");
            }
            _ => return false,
        }
        true
    }
}

/// Stands between a client and the members, and can hold back the client's bytes.
struct Proxy {
    addresses: Vec<SocketAddr>,
    mode: watch::Sender<Mode>,
}

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Open,
    Silent,
    /// Goes silent at a request that names a service's keys, after passing this many.
    SilentAfter(usize),
}

impl Proxy {
    async fn start(members: Vec<SocketAddr>) -> Self {
        let (mut addresses, mode) = (Vec::new(), watch::Sender::new(Mode::Open));
        for member in members {
            let (listener, mode) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), mode.clone());
            addresses.push(listener.local_addr().unwrap());
            tokio::spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(Self::relay(client, member, mode.clone()));
                }
            });
        }
        Self { addresses, mode }
    }

    async fn relay(
        mut client: TcpStream,
        member: SocketAddr,
        mode: watch::Sender<Mode>,
    ) -> std::io::Result<()> {
        let mut server = TcpStream::connect(member).await?;
        let mut changes = mode.subscribe();
        let ([mut up, mut down], key) = ([[0; 4096]; 2], b"/quorate/services/");
        loop {
            let (bytes, to) = tokio::select! {
                count = client.read(&mut up) => (&up[..count?], &mut server),
                count = server.read(&mut down) => (&down[..count?], &mut client),
            };
            // A range has the prefix twice in a row, as its start and its end.
            if bytes.windows(key.len()).filter(|window| window == key).count() >= 2 {
                mode.send_modify(|mode| match *mode {
                    Mode::SilentAfter(0) => *mode = Mode::Silent,
                    Mode::SilentAfter(count) => *mode = Mode::SilentAfter(count - 1),
                    _ => {}
                });
            }
            drop(changes.wait_for(|mode| *mode != Mode::Silent).await);
            if bytes.is_empty() {
                return Ok(());
            }
            to.write_all(bytes).await?;
        }
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn conforms() {
    assert_eq!(conformance::run(&mut EtcdCluster::start(3).await).await.unwrap(), [""; 0]);
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn one_dead_member_of_three_fails_no_call() {
    let (cluster, dead) = (EtcdCluster::start(1).await, Port::reserve());
    let etcd = Etcd::connect([cluster.members[0].0, cluster.proxy.addresses[0], dead.address]).await.unwrap();
    let register = async |client: u32| {
        for _ in 0..80 {
            etcd.put(&Lease::new("users", instance(&client.to_string()), TTL).unwrap()).await.unwrap();
        }
    };
    futures_util::future::join_all((0..8).map(register)).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_compaction_between_the_list_and_the_watch_resynchronises() {
    let mut cluster = EtcdCluster::start(1).await;
    let registrar = Discovery::new(cluster.direct().await);
    let old = registrar.register("s", instance("old"), TTL).await.unwrap();
    cluster.proxy.mode.send_replace(Mode::SilentAfter(1));
    let mut watch = Discovery::from(cluster.watcher().await).watch("s").unwrap();
    expect(&mut watch, &["old"]).await;
    until(|| *cluster.proxy.mode.borrow() == Mode::Silent).await;
    old.deregister().await.unwrap();
    let _new = registrar.register("s", instance("new"), TTL).await.unwrap();
    cluster.compact().await;
    cluster.proxy.mode.send_replace(Mode::Open);
    expect(&mut watch, &["new"]).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn an_operators_edits_are_repaired_or_listed() {
    let cluster = EtcdCluster::start(1).await;
    let (discovery, mut raw) =
        (Discovery::new(cluster.direct().await.with_prefix("/p/")), cluster.raw(0).await);
    let mut watch = discovery.watch("s/1").unwrap();
    let _live = discovery.register("s/1", instance("a b"), TTL).await.unwrap();
    expect(&mut watch, &["a b"]).await;

    let key = "/p/s%2F1/a%20b";
    let lease = raw.get(key, None).await.unwrap().kvs()[0].lease();
    raw.lease_revoke(lease).await.unwrap();
    expect(&mut watch, &["a b"]).await;
    assert_eq!(raw.delete(key, None).await.unwrap().deleted(), 1);
    expect(&mut watch, &["a b"]).await;

    raw.put("/p/s%2F1/junk", "not JSON", None).await.unwrap();
    raw.put("/p/s%2F1/portless", r#"{"version":1,"address":"db"}"#, None).await.unwrap();
    raw.put("/p/s%2F1/manual", r#"{"version":1,"address":"db:5432"}"#, None).await.unwrap();
    expect(&mut watch, &["a b", "manual"]).await;
    // An idle watch passes its probes.
    expect_no_change(&mut watch, Duration::from_secs(4)).await;
    assert!(watch.error().is_none());
}

#[tokio::test]
async fn bad_endpoints_are_refused() {
    for endpoints in [&[][..], &["etcd"], &["127.0.0.1:70000"], &["https://127.0.0.1:1"]] {
        assert!(matches!(Etcd::connect(endpoints).await, Err(Error::Invalid { .. })), "{endpoints:?}");
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_watch_on_a_store_without_writes_reports_no_outage() {
    let cluster = EtcdCluster::start(1).await;
    cluster.compact().await;
    let mut watch = Discovery::new(cluster.direct().await).watch("s").unwrap();
    expect(&mut watch, &[]).await;
    let mut events = watch.events();
    expect_no_change(&mut watch, Duration::from_secs(6)).await;
    watch.shutdown().await;
    let event = events.next().await;
    assert!(event.is_none(), "{event:?}");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_service_beyond_grpcs_message_limit_is_listed_and_followed() {
    let cluster = EtcdCluster::start(1).await;
    let mut raw = cluster.raw(0).await;
    let value = format!(r#"{{"version":1,"address":"db:1","metadata":{{"k":"{}"}}}}"#, "v".repeat(4000));
    for batch in 0..11 {
        let puts = (0..100).map(|n| TxnOp::put(format!("/quorate/services/s/{batch}-{n}"), &*value, None));
        raw.txn(Txn::new().and_then(Vec::from_iter(puts))).await.unwrap();
    }
    raw.put("/quorate/services/s0/other", &*value, None).await.unwrap();
    let mut watch = Discovery::new(cluster.direct().await).watch("s").unwrap();
    assert_eq!(watch.next().await.unwrap().instances().len(), 1100);
    raw.delete("/quorate/services/s/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    expect(&mut watch, &[]).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn an_instance_that_was_edited_by_hand_can_leave_and_grpc_names_are_listed() {
    let cluster = EtcdCluster::start(1).await;
    let (etcd, mut raw) = (cluster.direct().await, cluster.raw(0).await);
    let (discovery, key) = (Discovery::new(etcd.clone()), "/quorate/services/s/a");
    let mut watch = discovery.watch("s").unwrap();
    // A put without options, as by `etcdctl put`, detaches the key from its lease.
    let edited = r#"{"version":1,"address":"192.0.2.1:80","weight":7}"#;
    let registration = discovery.register("s", instance("a"), 30 * TTL).await.unwrap();
    raw.put(key, edited, None).await.unwrap();
    expect(&mut watch, &["a"]).await;
    registration.deregister().await.unwrap();
    expect(&mut watch, &[]).await;

    let registration = discovery.register("s", instance("a"), TTL).await.unwrap();
    raw.put(key, edited, None).await.unwrap();
    until(|| watch.current().unwrap().instances().iter().any(|it| it.weight == 7)).await;
    until(|| watch.current().unwrap().instances() == [instance("a")]).await;
    assert!(raw.get(key, None).await.unwrap().kvs()[0].lease() != 0 && registration.error().is_none());

    raw.put("/quorate/services/s/db:1", r#"{"Op":0,"Addr":"db:1","Metadata":null}"#, None).await.unwrap();
    expect(&mut watch, &["a", "db:1"]).await;
}
