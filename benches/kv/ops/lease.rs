//! Leases.

use std::cell::Cell;

use futures::channel::mpsc;
use futures::future::join_all;
use quorate_kv::Kv;

use super::calls::{Sample, TTL, repeat};
use super::store::{Etcd, Store};
use super::table::Table;
use crate::etcd_messages::{LeaseKeepAliveRequest, LeaseResponse};
use crate::failover::etcd::open;

pub(super) async fn rows(table: &mut Table<Store>) {
    table.row("lease/renew", ("callers", 20), renew).await;
    table.row("lease/grant_and_revoke", ("callers", 20), grant_and_revoke).await;
}

/// Each caller renews a lease of its own.
async fn renew(store: &mut Store, callers: usize) -> Sample {
    match store {
        Store::Ours(ours) => renew_in_log(&ours.kv, callers).await,
        Store::Etcd(etcd) => renew_on_streams(etcd, callers).await,
    }
}

/// It also counts the log entries, which shows how well the renewals share them.
async fn renew_in_log(kv: &Kv, callers: usize) -> Sample {
    let grant = async |_| kv.grant(TTL).await.expect("the grant succeeds");
    let leases = join_all((0..callers).map(&grant)).await;
    let before = applied(kv).await;
    let renewals = Cell::new(0_u32);
    let sample = repeat(leases, async |lease| {
        kv.renew(*lease).await.expect("the lease lives");
        renewals.set(renewals.get() + 1);
    })
    .await;
    let entries = (applied(kv).await - before) as f64;
    sample.with_cost("log", "entries/1000_calls", 1000.0 * entries / f64::from(renewals.get()))
}

/// The highest index that a member has applied.
async fn applied(kv: &Kv) -> u64 {
    let members = kv.admin().health().await.expect("the cluster serves");
    members.iter().filter_map(|member| member.applied).max().expect("a member answers")
}

/// etcd serves each stream in order, so each caller has a keep-alive stream of its own.
async fn renew_on_streams(etcd: &Etcd, callers: usize) -> Sample {
    let open_stream = async |_| {
        let id = etcd.grant().await;
        let (renewals, requests) = mpsc::unbounded();
        // etcd sends the response's headers only with its first message.
        renewals.unbounded_send(LeaseKeepAliveRequest { id }).expect("the stream is open");
        let opening = open::<LeaseResponse, _>(etcd.connection.clone(), KEEP_ALIVE, requests);
        let mut responses = opening.await.expect("the stream opens");
        responses.message().await.expect("the first renewal succeeds");
        (id, renewals, responses)
    };
    let streams = join_all((0..callers).map(&open_stream)).await;
    repeat(streams, async |(id, renewals, responses)| {
        renewals.unbounded_send(LeaseKeepAliveRequest { id: *id }).expect("the stream is open");
        let response = responses.message().await.expect("the renewal succeeds");
        assert!(response.is_some_and(|lease| lease.ttl > 0), "the lease lives");
    })
    .await
}

async fn grant_and_revoke(store: &mut Store, callers: usize) -> Sample {
    repeat(0..callers, async |_| match &*store {
        Store::Ours(ours) => {
            let lease = ours.kv.grant(TTL).await.expect("the grant succeeds");
            ours.kv.revoke(lease).await.expect("the lease lives");
        }
        Store::Etcd(etcd) => {
            let id = etcd.grant().await;
            etcd.call("/etcdserverpb.Lease/LeaseRevoke", LeaseKeepAliveRequest { id }).await
        }
    })
    .await
}

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
