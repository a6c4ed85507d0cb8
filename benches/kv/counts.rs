//! What one remote call costs its client and three durable members together: instructions, allocations,
//! allocated bytes and system calls.
//!
//! It needs Valgrind. Instructions are those outside the kernel. `CALLS` (32,768), `KEYS` (50,000) and
//! `HISTORY_BYTES` (the default limit) size a row. `PROFILES` names a directory that keeps each row's
//! profile, for `callgrind_annotate`.

#[path = "../../crates/kv/tests/allocations/workload.rs"]
mod workload;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_benches::{measure, role, selected, setting, this_program};
use quorate_kv::Limits;
use tokio::runtime::Builder;

use self::workload::{Allocated, Size, Work, count};

const ROWS: [(&str, Work); 4] = [
    ("kv/put/redb", Work::PutOnDisk),
    ("kv/put/memory", Work::PutInMemory),
    ("kv/get/redb", Work::Get),
    ("raft/typed_write", Work::TypedWrite),
];

fn main() {
    let history_bytes = setting("HISTORY_BYTES", Limits::default().history_bytes_max);
    let (keys, calls) = (setting("KEYS", 50_000), setting("CALLS", 32_768));
    for (row, work) in ROWS {
        let size = Size { keys, history_bytes, calls };
        let name = |figure| format!("counts/{row}/{figure}");
        let runtime = || Builder::new_current_thread().enable_all().build().expect("a runtime");
        match role() {
            Some(role) if role == row => drop(runtime().block_on(count(work, size, instrument))),
            None if selected(&name("")) => {
                let Allocated { count, bytes } = runtime().block_on(count(work, size, async |_| {}));
                measure(&name("allocations"), count, "1/op");
                measure(&name("allocated"), bytes, "bytes/op");
                let [instructions, system_calls] = profile(row).map(|total| total / size.calls as f64);
                measure(&name("instructions"), instructions, "1/op");
                measure(&name("system_calls"), system_calls, "1/op");
            }
            _ => {}
        }
    }
}

/// Runs a row under Callgrind, and returns the instructions and system calls of its counted part.
fn profile(row: &str) -> [f64; 2] {
    let (child, temporary) = (this_program(row), tempfile::tempdir().expect("a temporary directory"));
    let file = setting("PROFILES", PathBuf::from(temporary.path())).join(row.replace('/', "-"));
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--instr-atstart=no", "--collect-systime=yes", "--compress-strings=no"])
        .arg(format!("--callgrind-out-file={}", file.display()))
        .arg(child.get_program())
        .envs(child.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .output()
        .expect("valgrind starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let profile = fs::read_to_string(file).expect("Callgrind writes its profile");
    let (mut totals, mut function, mut is_callee) = ([0.0; 2], "", false);
    for line in profile.lines() {
        function = line.strip_prefix("fn=").unwrap_or(function);
        let is_own_cost =
            !is_callee && line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first));
        // Reading the clock is a system call only under Valgrind.
        if is_own_cost && !function.starts_with("clock_gettime") {
            let costs = line.split(' ').skip(1).map(|cost| cost.parse::<f64>().expect("a number"));
            totals.iter_mut().zip(costs).for_each(|(total, cost)| *total += cost);
        }
        is_callee = line.starts_with("calls=");
    }
    totals
}

/// Starts or stops Callgrind's counting. The members keep running meanwhile.
async fn instrument(is_on: bool) {
    let mut command = Command::new("vgdb");
    command.arg(format!("--pid={}", std::process::id()));
    command.args(["--max-invoke-ms=0", "instrumentation", if is_on { "on" } else { "off" }]);
    let mut request = command.stdout(Stdio::null()).spawn().expect("vgdb starts");
    while request.try_wait().expect("it is a child").inspect(|status| assert!(status.success())).is_none() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
