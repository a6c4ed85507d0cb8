//! The key-value store as a sharded service.

use quorate_kv::Keys;
use quorate_kv::sharded::ShardedKv;

use super::admin;
use super::calls::{Sample, VALUE_BYTES, at_random, eventually, for_each, key, repeat, value};
use super::table::{Interface, Size, Table, scales};
use crate::load::CLIENTS;
use crate::node::{Nodes, Service};

pub(super) async fn rows() {
    Table::fresh().row("sharded/fill", KEYS, async |(), keys| Sharded::filled(keys).await.1).await;
    for scale in scales() {
        let start = async move { Sharded::filled(KEYS.1 * scale).await.0 };
        let mut table = Table::new(Interface::Remote, vec![scale], start);
        table
            .row("sharded/put", KEYS, async |it, keys| at_random(keys, async |at| it.put(at).await).await)
            .await;
        table.row("sharded/get", KEYS, gets).await;
        table.row("sharded/scan", KEYS, scans).await;
        table.row("sharded/status", KEYS, status).await;
        table.row("sharded/restore", KEYS, restore).await;
        table.row("sharded/restart", KEYS, restart).await;
    }
}

struct Sharded {
    kv: ShardedKv,
    nodes: Nodes,
}

impl Sharded {
    /// Starts a cluster, and times its fill.
    async fn filled(keys: usize) -> (Self, Sample) {
        let sharded = Self::connect(Nodes::start_service(Service::Sharded)).await;
        let sample = for_each(0..keys, CLIENTS, async |number| sharded.put(number).await).await;
        sharded.check_keys(keys).await;
        (sharded, sample)
    }

    async fn connect(nodes: Nodes) -> Self {
        nodes.ready().await;
        let kv = ShardedKv::from(nodes.client().sharded().expect("a valid seed"));
        eventually(async || kv.delete("absent").await).await;
        Self { kv, nodes }
    }

    async fn put(&self, number: usize) {
        self.kv.put(key("", number), value(number, VALUE_BYTES)).await.expect("the put succeeds");
    }

    async fn check_keys(&self, keys: usize) {
        assert_eq!(self.kv.scan(Keys::all(), usize::MAX).await.expect("the scan succeeds").len(), keys);
    }
}

async fn gets(sharded: &mut Sharded, keys: usize) -> Sample {
    at_random(keys, async |number| {
        let entry = sharded.kv.get(key("", number)).await.expect("the get succeeds");
        assert_eq!(entry.expect("the key exists").value.len(), VALUE_BYTES);
    })
    .await
}

async fn scans(sharded: &mut Sharded, keys: usize) -> Sample {
    repeat([()], async |()| sharded.check_keys(keys).await).await.with_keys_per_call(keys)
}

async fn status(sharded: &mut Sharded, _: usize) -> Sample {
    admin::command(&sharded.nodes, &["sharded", "status", "--json"], "ranges").await
}

async fn restore(sharded: &mut Sharded, keys: usize) -> Sample {
    let (sample, restored) = admin::back_up_and_restore(&sharded.nodes, Service::Sharded).await;
    Sharded::connect(restored).await.check_keys(keys).await;
    sample
}

async fn restart(sharded: &mut Sharded, keys: usize) -> Sample {
    let sample = admin::restart(&mut sharded.nodes).await;
    sharded.check_keys(keys).await;
    sample
}

const KEYS: Size = ("keys", 10_000);
