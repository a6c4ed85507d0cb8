use bytes::Bytes;

/// Merges two concurrent values, like the join of a state-based CRDT.
///
/// It must be commutative, associative and idempotent, or replicas may not converge. Test it with
/// [`conformance::merge`](crate::conformance::merge). It is a function pointer so that nodes can be cloned.
///
/// It receives any bytes that clients wrote, and should not panic. If it does, readers get that value as a
/// sibling, and the node emits `Event::Unmerged` until a write replaces it. With `panic = "abort"`, each such
/// read ends a process.
#[doc(alias = "CRDT")]
pub type MergeFn = fn(&[u8], &[u8]) -> Bytes;
