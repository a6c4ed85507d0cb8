//! Range and hash-slot partitioning: a versioned map, a router, a rebalancing planner and a resumable executor.
