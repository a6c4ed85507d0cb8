//! Sends the same random operations to the store and to a real etcd, and compares the replies.

mod etcd;

use std::time::Duration;

use quorate_core::Rng;
use quorate_kv::lock::Lock;
use quorate_kv::txn::Compare;
use quorate_kv::{Condition, Entry, Error, Keys, Kv, LeaseId, Op, Txn};
use serde_json::{Value, json};

use self::etcd::{Etcd, bytes, encode, list, number};
use crate::cluster::KvCluster;

#[tokio::test]
#[ignore = "needs etcd"]
async fn random_operations_match_etcd() {
    let (etcd, mut cluster) = (Etcd::start().await, KvCluster::formed().await);
    let mut pair = Pair { kv: cluster.client(100), etcd, rng: Rng::from_seed(1), lease: None, lock: None };
    let mut live = pair.kv.watch(Keys::prefix("k")).await.unwrap().with_previous();
    let mut changes = Vec::new();
    for _ in 0..2000 {
        match pair.rng.index(20) {
            0..8 => pair.txn().await,
            8 => pair.delete_in_parts().await,
            9 => pair.lease().await,
            10 => pair.lock().await,
            11..14 => pair.get().await,
            14..19 => pair.scan().await,
            _ => {
                let revision = pair.revision();
                while let Some(next) = live.next_until(revision).await.unwrap() {
                    changes.extend(next);
                }
                assert_eq!(live.progress(), revision);
            }
        }
    }
    let last = pair.etcd.call("kv/put", json!({ "key": encode("k") }));
    assert_eq!(pair.kv.put("k", "").await, Ok(number(&last["header"]["revision"])));
    while let Some(next) = live.next_until(pair.revision()).await.unwrap() {
        changes.extend(next);
    }
    let watch = json!({ "key": encode("k"), "range_end": encode("l"), "start_revision": 1, "prev_kv": true });
    let events = pair.etcd.stream("watch", json!({ "create_request": watch }));
    let mut events =
        Vec::from_iter(events.flat_map(|it| list(&it["result"]["events"]).to_vec()).take(changes.len()));
    // etcd keeps the order of a transaction's operations.
    events.sort_by_key(|event| (number(&event["kv"]["mod_revision"]), bytes(&event["kv"]["key"])));
    assert!(changes.len() > 500);
    for (change, event) in changes.iter().zip(&events) {
        assert_eq!(
            (change.revision, change.key.to_vec()),
            (number(&event["kv"]["mod_revision"]), bytes(&event["kv"]["key"]))
        );
        Pair::same(change.entry.as_slice(), Some(&event["kv"]).filter(|_| event["type"] != "DELETE"));
        Pair::same(change.previous.as_slice(), event.get("prev_kv"));
    }
}

struct Pair {
    kv: Kv,
    etcd: Etcd,
    rng: Rng,
    /// The latest one, which may have ended. etcd is given the same ID.
    lease: Option<LeaseId>,
    lock: Option<(Lock, Value)>,
}

impl Pair {
    fn key(&mut self) -> String {
        format!("k{}", self.rng.index(16))
    }

    fn range(&mut self) -> (Keys, Value) {
        let keys = match self.rng.index(3) {
            0 => Keys::range(self.key(), self.key()),
            1 => Keys::prefix(self.key()),
            _ => Keys::one(self.key()),
        };
        (keys.clone(), json!({ "key": encode(keys.start()), "range_end": encode(keys.end().unwrap()) }))
    }

    fn revision(&self) -> u64 {
        number(&self.etcd.call("kv/range", json!({ "key": encode("k") }))["header"]["revision"])
    }

    fn same<'a>(ours: &[Entry], theirs: impl IntoIterator<Item = &'a Value>) {
        let ours = ours.iter().map(|it| {
            (
                [it.key.to_vec(), it.value.to_vec()],
                [it.create_revision, it.mod_revision, it.version, it.lease.map_or(0, u64::from)],
            )
        });
        let theirs = theirs.into_iter().map(|it| {
            (
                ["key", "value"].map(|name| bytes(&it[name])),
                ["create_revision", "mod_revision", "version", "lease"].map(|name| number(&it[name])),
            )
        });
        assert_eq!(Vec::from_iter(ours), Vec::from_iter(theirs));
    }

    fn op(&mut self) -> (Op, Value) {
        let (key, value, (keys, range)) = (self.key(), self.key(), self.range());
        let put = |lease: u64| json!({ "request_put": { "key": encode(&key), "value": encode(&value), "lease": lease.to_string() } });
        match (self.rng.index(8), self.lease) {
            (0, _) => (Op::delete(keys), json!({ "request_delete_range": range })),
            (1, _) => (Op::get(keys), json!({ "request_range": range })),
            (2, Some(lease)) => (Op::put_with_lease(&key, &value, lease), put(lease.into())),
            _ => (Op::put(&key, &value), put(0)),
        }
    }

    fn condition(&mut self) -> (Condition, Value) {
        let compares = [
            (Compare::Equal, "EQUAL"),
            (Compare::NotEqual, "NOT_EQUAL"),
            (Compare::Less, "LESS"),
            (Compare::Greater, "GREATER"),
        ];
        let ((compare, result), key, value) = (compares[self.rng.index(4)], self.key(), self.key());
        let (version, revision) = (self.rng.index(3) as u64, self.rng.index(600) as u64);
        let (condition, target, field, operand) = match self.rng.index(4) {
            0 => (Condition::value(&key, compare, &value), "VALUE", "value", encode(&value)),
            1 => (Condition::version(&key, compare, version), "VERSION", "version", version.into()),
            2 => (
                Condition::create_revision(&key, compare, revision),
                "CREATE",
                "create_revision",
                revision.into(),
            ),
            _ => (Condition::mod_revision(&key, compare, revision), "MOD", "mod_revision", revision.into()),
        };
        (condition, json!({ "key": encode(&key), "result": result, "target": target, field: operand }))
    }

    async fn txn(&mut self) {
        let (condition, [first, second, third]) = (self.condition(), [(); 3].map(|()| self.op()));
        let ours =
            self.kv.txn(Txn::new().when(condition.0).then(first.0).then(second.0).otherwise(third.0)).await;
        let request =
            json!({ "compare": [condition.1], "success": [first.1, second.1], "failure": [third.1] });
        let theirs = self.etcd.call("kv/txn", request);
        let error = theirs["message"].as_str().unwrap_or("");
        let result = match ours {
            Err(Error::DuplicateKey(_)) => return assert!(error.contains("duplicate key"), "{theirs}"),
            Err(Error::LeaseNotFound(_)) => return assert!(error.contains("lease not found"), "{theirs}"),
            result => result.unwrap(),
        };
        assert_eq!(
            (result.succeeded, result.revision),
            (theirs["succeeded"] == true, number(&theirs["header"]["revision"]))
        );
        for (result, response) in result.results.iter().zip(list(&theirs["responses"])) {
            Self::same(&result.entries, list(&response["response_range"]["kvs"]));
            let count = number(&response["response_range"]["count"])
                + number(&response["response_delete_range"]["deleted"]);
            assert_eq!(result.count, count + u64::from(response.get("response_put").is_some()));
        }
    }

    async fn delete_in_parts(&mut self) {
        let (keys, range) = self.range();
        assert_eq!(
            self.kv.delete_in_parts(keys).await,
            Ok(number(&self.etcd.call("kv/deleterange", range)["deleted"]))
        );
    }

    async fn lease(&mut self) {
        if let Some(lease) = self.lease.filter(|_| self.rng.index(2) == 0) {
            let theirs = self.etcd.call("lease/revoke", json!({ "ID": lease.to_string() }));
            return assert_eq!(self.kv.revoke(lease).await.is_ok(), theirs.get("message").is_none());
        }
        let lease = self.kv.grant(TTL).await.unwrap();
        self.etcd.call("lease/grant", json!({ "ID": lease.to_string(), "TTL": TTL.as_secs() }));
        self.lease = Some(lease);
    }

    /// A token is the revision at which etcd's lock service creates its key.
    async fn lock(&mut self) {
        if let Some((lock, key)) = self.lock.take() {
            self.etcd.call("lock/unlock", json!({ "key": key }));
            return lock.release().await.unwrap();
        }
        let lock = self.kv.lock("lock", TTL).await.unwrap();
        let lease = lock.lease().id().to_string();
        self.etcd.call("lease/grant", json!({ "ID": lease, "TTL": TTL.as_secs() }));
        let key =
            self.etcd.call("lock/lock", json!({ "name": encode("lock"), "lease": lease }))["key"].take();
        assert_eq!(
            lock.token(),
            number(&self.etcd.call("kv/range", json!({ "key": key }))["kvs"][0]["create_revision"])
        );
        self.lock = Some((lock, key));
    }

    async fn get(&mut self) {
        let key = self.key();
        let (entry, revision) = self.kv.get_with_revision(&key).await.unwrap();
        let theirs = self.etcd.call("kv/range", json!({ "key": encode(key) }));
        Self::same(entry.as_slice(), list(&theirs["kvs"]));
        assert_eq!(revision, number(&theirs["header"]["revision"]));
    }

    async fn scan(&mut self) {
        let (current, (keys, mut range), keys_only) = (self.revision(), self.range(), self.rng.index(2) == 0);
        let revision = 1 + self.rng.index(current as usize) as u64;
        (range["revision"], range["keys_only"]) = (revision.into(), keys_only.into());
        let theirs = self.etcd.call("kv/range", range);
        let scan = self.kv.scan(keys).at(revision).page_size(1 + self.rng.index(4));
        assert_eq!(scan.clone().count().await, Ok(number(&theirs["count"])));
        let mut scan = if keys_only { scan.keys_only() } else { scan };
        Self::same(&scan.all().await.unwrap(), list(&theirs["kvs"]));
        assert_eq!(scan.store_revision(), Some(number(&theirs["header"]["revision"])));
    }
}

const TTL: Duration = Duration::from_secs(3600);
