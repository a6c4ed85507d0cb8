//! Holds the allocations of a call to a budget. Lower a budget when a change saves some.

mod workload;

use self::workload::{Allocated, Size, Work, count};

#[tokio::test]
async fn calls_allocate_within_their_budgets() {
    let size = Size { keys: 1024, history_bytes: 256 << 10, calls: 2048 };
    let budgets = [
        (Work::PutOnDisk, 1000.0, 1e9),
        (Work::PutInMemory, 1000.0, 1e9),
        (Work::Get, 1000.0, 1e9),
        (Work::TypedWrite, 1000.0, 1e9),
    ];
    for (work, count_max, bytes_max) in budgets {
        let Allocated { count, bytes } = count(work, size, async |_| {}).await;
        println!("{work:?}: {count:.1} allocations of {bytes:.0} bytes");
        assert!(count <= count_max && bytes <= bytes_max, "{work:?} is over its budget");
    }
}
