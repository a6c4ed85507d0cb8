// The first definition of a label wins, so an item whose feature is off links to the table of features.
#![cfg_attr(not(feature = "admin"), doc = "[`admin`]: #features")]
#![cfg_attr(not(feature = "balance"), doc = "[`balance`]: #features")]
#![cfg_attr(not(feature = "check"), doc = "[`check`]: #features")]
#![cfg_attr(not(feature = "client"), doc = "[`balance::Client`]: #features")]
#![cfg_attr(not(feature = "clocks"), doc = "[`clocks`]: #features")]
#![cfg_attr(not(feature = "cluster"), doc = "[`Cluster`]: #features")]
#![cfg_attr(not(feature = "cluster"), doc = "[cluster module]: #features")]
#![cfg_attr(not(feature = "cluster"), doc = "[`docs/cluster.md`]: #features")]
#![cfg_attr(not(feature = "cluster"), doc = "[`docs/embedding.md`]: #features")]
#![cfg_attr(not(feature = "cluster-testing"), doc = "[`cluster::TestCluster`]: #features")]
#![cfg_attr(not(feature = "cqrs"), doc = "[`cqrs`]: #features")]
#![cfg_attr(not(feature = "discovery"), doc = "[`discovery`]: #features")]
#![cfg_attr(not(feature = "driver"), doc = "[`driver`]: #features")]
#![cfg_attr(not(feature = "failure-detector"), doc = "[`failure_detector`]: #features")]
#![cfg_attr(not(feature = "full"), doc = "[`docs/guide/`]: #features")]
#![cfg_attr(not(feature = "full"), doc = "[`guide`]: #features")]
#![cfg_attr(not(feature = "harness"), doc = "[`harness`]: #features")]
#![cfg_attr(not(feature = "http"), doc = "[`ClientLayer`]: #features")]
#![cfg_attr(not(feature = "http"), doc = "[`resilience::http_middleware`]: #features")]
#![cfg_attr(not(feature = "kv"), doc = "[`kv`]: #features")]
#![cfg_attr(not(feature = "membership"), doc = "[`membership`]: #features")]
#![cfg_attr(not(feature = "messaging"), doc = "[`messaging`]: #features")]
#![cfg_attr(not(feature = "net"), doc = "[`net`]: #features")]
#![cfg_attr(not(feature = "partition"), doc = "[`partition`]: #features")]
#![cfg_attr(not(feature = "postgres"), doc = "[`postgres`]: #features")]
#![cfg_attr(not(feature = "raft"), doc = "[`raft`]: #features")]
#![cfg_attr(not(feature = "quorum"), doc = "[`replication`]: #features")]
#![cfg_attr(not(all(feature = "quorum", feature = "wal")), doc = "[`HintsOnDisk`]: #features")]
#![cfg_attr(not(feature = "resilience"), doc = "[`resilience`]: #features")]
#![cfg_attr(not(feature = "ring"), doc = "[`ring`]: #features")]
#![cfg_attr(not(feature = "sharded"), doc = "[`sharded`]: #features")]
#![cfg_attr(not(feature = "sim"), doc = "[`sim`]: #features")]
#![cfg_attr(not(feature = "tokio"), doc = "[`TokioClock`]: #features")]
#![cfg_attr(not(feature = "transport"), doc = "[`Transport`]: #features")]
#![cfg_attr(not(feature = "transport"), doc = "[transport module]: #features")]
#![cfg_attr(not(feature = "wal"), doc = "[`wal`]: #features")]
//! [`admin`]: crate::admin
//! [`balance`]: crate::balance
//! [`balance::Client`]: crate::balance::Client
//! [`check`]: crate::check
//! [`ClientLayer`]: crate::resilience::http_middleware::ClientLayer
//! [`clocks`]: crate::clocks
//! [`Cluster`]: cluster::Cluster
//! [cluster module]: cluster
//! [`cluster::TestCluster`]: cluster::TestCluster
//! [`Core`]: crate::core::Core
//! [core module]: crate::core
//! [`cqrs`]: crate::cqrs
//! [`discovery`]: crate::discovery
//! [`docs/cluster.md`]: cluster
//! [`docs/embedding.md`]: cluster::manual::embedding
//! [`docs/guide/`]: crate::guide
//! [`driver`]: crate::driver
//! [`failure_detector`]: crate::failure_detector
//! [`guide`]: crate::guide
//! [`harness`]: crate::harness
//! [`HintsOnDisk`]: crate::replication::quorum::hints::HintsOnDisk
//! [`kv`]: crate::kv
//! [`membership`]: crate::membership
//! [`messaging`]: crate::messaging
//! [`net`]: crate::net
//! [`partition`]: crate::partition
//! [`postgres`]: crate::postgres
//! [`raft`]: crate::raft
//! [`replication`]: crate::replication
//! [`resilience`]: crate::resilience
//! [`resilience::http_middleware`]: crate::resilience::http_middleware
//! [`ring`]: crate::ring
//! [`sharded`]: crate::sharded
//! [`sim`]: crate::sim
//! [`TokioClock`]: crate::resilience::clock::TokioClock
//! [`Transport`]: crate::transport::Transport
//! [transport module]: crate::transport
//! [`wal`]: crate::wal
//! [`quorate-admin`]: #repository
//!
#![doc = include_str!("../README.md")]
#![doc = "\n<style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>"]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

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
