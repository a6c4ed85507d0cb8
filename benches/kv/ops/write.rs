//! Deletes, transactions, updates and typed values.

use std::cell::Cell;

use quorate_core::Schema;
use quorate_kv::txn::Compare as Comparison;
use quorate_kv::{Condition, Keys, Op, Txn};
use tokio::time::Instant;

use super::calls::{Sample, VALUE_BYTES, at_random, for_each, key, new_prefix, repeat, value};
use super::store::{DELETE, Etcd, RANGE, Store, TXN, range};
use super::table::Table;
use crate::etcd_messages::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    TxnResponse,
};
use crate::load::CLIENTS;
use crate::node::services::Order;

pub(super) async fn rows(table: &mut Table<Store>) {
    table.row("write/delete", ("keys", 1000), delete).await;
    table.row("write/delete_prefix", ("keys", 5000), delete_prefix).await;
    table.row("write/compare_and_set", ("callers", 20), compare_and_set).await;
    table.row("write/txn", ("puts", 10), txn).await;
    table.row("write/update", ("callers", 10), update).await;
    table.alone("typed/put", ("items", 10), put_typed).await;
    table.alone("typed/get", ("items", 10), get_typed).await;
}

async fn delete(store: &mut Store, keys: usize) -> Sample {
    let prefix = &new_prefix();
    store.fill(prefix, keys, VALUE_BYTES).await;
    for_each(0..keys, CLIENTS, async |number| assert!(store.delete(&key(prefix, number)).await)).await
}

async fn delete_prefix(store: &mut Store, keys: usize) -> Sample {
    let prefix = &new_prefix();
    store.fill(prefix, keys, VALUE_BYTES).await;
    let start = Instant::now();
    let deleted = match store {
        Store::Ours(ours) => {
            ours.kv.delete_in_parts(Keys::prefix(prefix)).await.expect("it succeeds") as usize
        }
        Store::Etcd(etcd) => {
            let RangeRequest { key, range_end, .. } = range(prefix);
            etcd.call::<DeleteRangeResponse>(DELETE, DeleteRangeRequest { key, range_end }).await.deleted
                as usize
        }
    };
    assert_eq!(deleted, keys);
    Sample::since(start)
}

/// Each caller has a key of its own, so each comparison holds.
async fn compare_and_set(store: &mut Store, callers: usize) -> Sample {
    let prefix = &new_prefix();
    store.fill(prefix, callers, VALUE_BYTES).await;
    repeat((0..callers).map(|number| (key(prefix, number), number)), async |(key, number)| {
        let old = value(*number, VALUE_BYTES);
        *number += 1;
        let new = value(*number, VALUE_BYTES);
        let is_set = match &*store {
            Store::Ours(ours) => ours.kv.compare_and_set(&key, old, new).await.expect("the call succeeds"),
            Store::Etcd(etcd) => {
                let compare = vec![Compare::has_value(key, &old)];
                let txn =
                    TxnRequest { compare, success: vec![RequestOp::put(key, &new)], failure: Vec::new() };
                etcd.call::<TxnResponse>(TXN, txn).await.succeeded
            }
        };
        assert!(is_set);
    })
    .await
}

/// Each transaction checks one key, and overwrites others.
async fn txn(store: &mut Store, puts: usize) -> Sample {
    const KEYS: usize = 10_000;
    let prefix = &new_prefix();
    store.fill(prefix, KEYS, VALUE_BYTES).await;
    store.put(prefix, b"open").await;
    at_random(KEYS - puts, async |first| {
        let pairs = (first..first + puts).map(|number| (key(prefix, number), value(first, VALUE_BYTES)));
        let succeeded = match &*store {
            Store::Ours(ours) => {
                let guarded = Txn::new().when(Condition::value(prefix, Comparison::Equal, "open"));
                let txn = pairs.fold(guarded, |txn, (key, value)| txn.then(Op::put(key, value)));
                ours.kv.txn(txn).await.expect("the call succeeds").succeeded
            }
            Store::Etcd(etcd) => {
                let success = pairs.map(|(key, value)| RequestOp::put(&key, &value)).collect();
                let txn = TxnRequest {
                    compare: vec![Compare::has_value(prefix, b"open")],
                    success,
                    failure: Vec::new(),
                };
                etcd.call::<TxnResponse>(TXN, txn).await.succeeded
            }
        };
        assert!(succeeded);
    })
    .await
}

/// All callers increment one counter.
async fn update(store: &mut Store, callers: usize) -> Sample {
    let key = &new_prefix();
    let (calls, highest) = (Cell::new(0), Cell::new(0));
    let sample = repeat(0..callers, async |_| {
        let count = match &*store {
            Store::Ours(ours) => {
                let increment = |count: &mut Option<u64>| *count.insert(count.unwrap_or(0) + 1);
                ours.kv.update(key, Schema::exact(), increment).await.expect("the update succeeds")
            }
            Store::Etcd(etcd) => increment(etcd, key).await,
        };
        calls.set(calls.get() + 1);
        highest.set(highest.get().max(count));
    })
    .await;
    assert_eq!(highest.get(), calls.get(), "each update counts once");
    sample
}

/// As in Kubernetes, a transaction whose comparison fails returns the newer value.
async fn increment(etcd: &Etcd, key: &str) -> u64 {
    let mut found: RangeResponse =
        etcd.call(RANGE, RangeRequest { key: key.into(), ..Default::default() }).await;
    loop {
        let old = found.kvs.pop().unwrap_or_default();
        let count = old.value.try_into().map_or(0, u64::from_le_bytes) + 1;
        let txn = TxnRequest {
            compare: vec![Compare::has_revision(key, old.mod_revision)],
            success: vec![RequestOp::put(key, &count.to_le_bytes())],
            failure: vec![RequestOp::get(key)],
        };
        let mut response: TxnResponse = etcd.call(TXN, txn).await;
        if response.succeeded {
            return count;
        }
        found = response.responses.remove(0).range.expect("it has read the key");
    }
}

async fn put_typed(store: &mut Store, items: usize) -> Sample {
    let (kv, prefix, order) = (&store.ours().kv, &new_prefix(), &Order::with_items(items));
    at_random(TYPED_KEYS, async |number| {
        kv.put_typed(key(prefix, number), order).await.expect("the put succeeds");
    })
    .await
}

async fn get_typed(store: &mut Store, items: usize) -> Sample {
    let (kv, prefix, order) = (&store.ours().kv, &new_prefix(), &Order::with_items(items));
    for_each(0..TYPED_KEYS, CLIENTS, async |number| {
        kv.put_typed(key(prefix, number), order).await.expect("the put succeeds");
    })
    .await;
    at_random(TYPED_KEYS, async |number| {
        let found = kv.get_typed::<Order>(key(prefix, number)).await.expect("the get succeeds");
        assert_eq!(found.as_ref(), Some(order));
    })
    .await
}

const TYPED_KEYS: usize = 1000;
