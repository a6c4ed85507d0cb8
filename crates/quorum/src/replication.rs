//! The replication protocol: how reads and writes reach a key's replicas.
//!
//! It follows Dynamo (DeCandia et al. 2007). Any node coordinates an operation. It sends a write to the key's
//! N replicas and waits for W of them. It asks R replicas for a read, merges their records, and repairs the
//! stale ones. If R + W > N, a read meets each acknowledged write on at least one replica.
//!
//! | Part of the paper | Here |
//! |---|---|
//! | Partitioning and preference lists (4.2, 4.3) | `types/view.rs`. The default is rendezvous hashing, not a ring. |
//! | Vector clocks and siblings (4.4) | `coordinator/causal.rs` and `replica/apply.rs`, with dotted version vectors |
//! | `get` and `put` (4.5) | `coordinator/read.rs` and `coordinator/write.rs`; the other side is [`replica`] |
//! | Sloppy quorums (4.6) | `coordinator/sloppy.rs`. A write asks for one; the default is a strict quorum. |
//! | Hinted handoff (4.6) | [`hinted_handoff`]; the queue on disk is [`hints`](crate::hints) |
//! | Anti-entropy (4.7) | `maintenance/anti_entropy.rs`, with coded symbols in place of Merkle trees |
//! | Membership (4.8) | [`membership`]. The members agree on each view, where Dynamo gossips. |
//! | Adding and removing nodes (4.9) | `maintenance/state_transfer.rs` and `maintenance/procedure.rs` |
//! | Read repair (5) | `coordinator/read_repair.rs` |
//!
//! Beyond the paper, there are linearizable registers (`coordinator/register.rs`), compare-and-set
//! (`coordinator/consensus.rs`), key listings ([`scan`]) and a handshake that guards against operators'
//! mistakes ([`peers`]).
//!
//! Each component owns its state. It gets the shared [`context`] with each call, and the node routes results
//! between components.
//!
//! The API has its own words for some terms: an *owner* is a replica of a key, a *manner* is a
//! keyspace's consistency mode, to *mint* is to assign a dot, to *fill* is to receive a state transfer, and
//! to *forsake* a node is to accept the loss of its data. The [design page](crate::manual::design) defines
//! the other terms.

pub(crate) mod context;
pub(crate) mod coordinator;
pub(crate) mod hinted_handoff;
pub(crate) mod membership;
pub(crate) mod peers;
pub(crate) mod replica;
pub(crate) mod scan;
