#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// The README links to items of these features.
#![cfg_attr(
    not(all(
        feature = "admin",
        feature = "client",
        feature = "cluster-testing",
        feature = "full",
        feature = "harness",
        feature = "postgres"
    )),
    allow(rustdoc::broken_intra_doc_links)
)]

#[cfg(feature = "cluster")]
#[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
pub mod cluster;
#[cfg(feature = "cluster")]
#[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
#[doc(no_inline)]
pub use cluster::Cluster;

#[cfg(feature = "quorum")]
#[cfg_attr(docsrs, doc(cfg(feature = "quorum")))]
#[doc(alias("hinted handoff", "read repair", "anti-entropy"))]
pub mod replication;

#[cfg(feature = "metrics")]
#[cfg_attr(docsrs, doc(cfg(feature = "metrics")))]
pub mod telemetry;
#[cfg(feature = "metrics")]
#[cfg_attr(docsrs, doc(cfg(feature = "metrics")))]
#[doc(no_inline)]
pub use metrics;

#[cfg(feature = "admin")]
#[cfg_attr(docsrs, doc(cfg(feature = "admin")))]
pub use quorate_admin as admin;
#[cfg(feature = "balance")]
#[cfg_attr(docsrs, doc(cfg(feature = "balance")))]
#[doc(alias("load balancing", "load balancer"))]
pub use quorate_balance as balance;
#[cfg(feature = "check")]
#[cfg_attr(docsrs, doc(cfg(feature = "check")))]
#[doc(alias("linearizability", "Jepsen"))]
pub use quorate_check as check;
#[cfg(feature = "clocks")]
#[cfg_attr(docsrs, doc(cfg(feature = "clocks")))]
#[doc(alias("logical clock", "vector clock", "HLC"))]
pub use quorate_clocks as clocks;
#[doc(alias("sans-IO"))]
pub use quorate_core as core;
#[cfg(feature = "cqrs")]
#[cfg_attr(docsrs, doc(cfg(feature = "cqrs")))]
#[doc(alias("event sourcing", "outbox"))]
pub use quorate_cqrs as cqrs;
#[cfg(feature = "discovery")]
#[cfg_attr(docsrs, doc(cfg(feature = "discovery")))]
#[doc(alias("service discovery", "service registry"))]
pub use quorate_discovery as discovery;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
#[doc(alias("event loop"))]
pub use quorate_driver as driver;
#[cfg(feature = "failure-detector")]
#[cfg_attr(docsrs, doc(cfg(feature = "failure-detector")))]
#[doc(alias("phi accrual", "failure detection"))]
pub use quorate_failure_detector as failure_detector;
#[cfg(feature = "harness")]
#[cfg_attr(docsrs, doc(cfg(feature = "harness")))]
#[doc(alias("fault injection"))]
pub use quorate_harness as harness;
#[cfg(feature = "kv")]
#[cfg_attr(docsrs, doc(cfg(feature = "kv")))]
#[doc(alias("key-value store", "etcd"))]
pub use quorate_kv as kv;
#[cfg(feature = "membership")]
#[cfg_attr(docsrs, doc(cfg(feature = "membership")))]
#[doc(alias("gossip", "SWIM"))]
pub use quorate_membership as membership;
#[cfg(feature = "messaging")]
#[cfg_attr(docsrs, doc(cfg(feature = "messaging")))]
#[doc(alias("message queue", "publish/subscribe"))]
pub use quorate_messaging as messaging;
#[cfg(feature = "net")]
#[cfg_attr(docsrs, doc(cfg(feature = "net")))]
#[doc(alias("RPC", "mTLS"))]
pub use quorate_net as net;
#[cfg(feature = "partition")]
#[cfg_attr(docsrs, doc(cfg(feature = "partition")))]
#[doc(alias("sharding", "rebalancing"))]
pub use quorate_partition as partition;
#[cfg(feature = "postgres")]
#[cfg_attr(docsrs, doc(cfg(feature = "postgres")))]
#[doc(alias("PostgreSQL", "sqlx"))]
pub use quorate_postgres as postgres;
#[cfg(feature = "raft")]
#[cfg_attr(docsrs, doc(cfg(feature = "raft")))]
#[doc(alias("consensus", "leader election"))]
pub use quorate_raft as raft;
#[cfg(feature = "resilience")]
#[cfg_attr(docsrs, doc(cfg(feature = "resilience")))]
#[doc(alias("circuit breaker", "rate limit", "load shedding"))]
pub use quorate_resilience as resilience;
#[cfg(feature = "ring")]
#[cfg_attr(docsrs, doc(cfg(feature = "ring")))]
#[doc(alias("consistent hashing", "virtual node"))]
pub use quorate_ring as ring;
#[cfg(feature = "sharded")]
#[cfg_attr(docsrs, doc(cfg(feature = "sharded")))]
#[doc(alias("multi-raft"))]
pub use quorate_sharded as sharded;
#[cfg(feature = "sim")]
#[cfg_attr(docsrs, doc(cfg(feature = "sim")))]
#[doc(alias("deterministic simulation", "linearizability"))]
pub use quorate_sim as sim;
#[cfg(feature = "transport")]
#[cfg_attr(docsrs, doc(cfg(feature = "transport")))]
pub use quorate_transport as transport;
#[cfg(feature = "wal")]
#[cfg_attr(docsrs, doc(cfg(feature = "wal")))]
#[doc(alias("write-ahead", "write-ahead log"))]
pub use quorate_wal as wal;

#[cfg(all(doc, feature = "full"))]
include!(concat!(env!("OUT_DIR"), "/guide.rs"));
