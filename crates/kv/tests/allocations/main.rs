//! Holds the allocations of a call to a budget. Lower a budget when a change saves some.
//!
//! Each is about a tenth above the count, which a busy machine moves by up to 2%.

mod workload;

use self::workload::{Allocated, Size, Work, count};

#[tokio::test]
async fn calls_allocate_within_their_budgets() {
    let budgets = [
        (Work::PutOnDisk, 30.0, 9_400.0),
        (Work::PutInMemory, 27.0, 9_000.0),
        (Work::Get, 7.5, 5_500.0),
        (Work::TypedWrite, 28.0, 13_700.0),
    ];
    for (work, count_max, bytes_max) in budgets {
        let size = Size { keys: 1024, history_bytes: 256 << 10, calls: 2048 };
        let Allocated { count, bytes } = count(work, size, async |_| {}).await;
        println!("{work:?}: {count:.1} allocations of {bytes:.0} bytes");
        assert!(count <= count_max && bytes <= bytes_max, "{work:?} is over its budget");
    }
}
