//! The searches keep their memory budget. This is its own binary, because it reads the process's peak memory.
#![cfg(target_os = "linux")]

use quorate_check::txn::{Access, Ordering, Status, Transaction, Workload, serial};
use quorate_check::{Budget, Value};

fn peak_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux has this file");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    line.and_then(|kib| kib.trim().parse::<usize>().ok()).expect("the peak resident size") * 1_024
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn hard_searches_of_several_key_groups_share_one_budget() {
    // In each group, forty concurrent writers of a repeated value, and a read that no order explains.
    let transaction = |number: i64| {
        let key = |place: i64| Value::Int(number / 41 * 1_000 + place);
        let accesses = match number % 41 {
            40 => (0..240)
                .map(|place| Access::Read { key: key(place), value: Value::Nil })
                .chain([Access::Read { key: key(0), value: 1.into() }])
                .collect(),
            own => (0..6).map(|page| Access::Write { key: key(page * 40 + own), value: 1.into() }).collect(),
        };
        Transaction { process: number as u64, accesses, invoked: 1, status: Status::Committed { at: 2 } }
    };
    let all: Vec<Transaction> = (0..4 * 41).map(transaction).collect();
    let (budget, before) = (Budget { bytes: 48 << 20, ..Budget::default() }, peak_bytes());
    let exhausted = serial(&all, Workload::RwRegister, Ordering::Free, &budget).unwrap_err();
    let used = peak_bytes() - before;
    assert!(exhausted.configurations < budget.configurations, "memory ran out first");
    assert!((budget.bytes / 4..budget.bytes).contains(&used), "{used} bytes");
}
