//! The CPU time of checksums and of the scrub. Both are smaller than the noise of a comparison by throughput.

use std::cell::RefCell;
use std::process::Command;
use std::time::Duration;

use quorate_benches::{measure, median, medians, selected};
use tokio::runtime::Runtime;
use tokio::time::sleep;

use crate::load::{self, CLIENTS, Client, Operation, fill, throughput};
use crate::ours::{KvProcesses, Scrub};

pub(crate) fn run(runtime: &Runtime) {
    if !std::env::args().any(|argument| argument.contains("integrity")) || !selected("kv/integrity") {
        return;
    }
    let cluster = KvProcesses::start();
    let clients = runtime.block_on(async { vec![cluster.connect(); CLIENTS] });
    runtime.block_on(fill(&clients));
    for (name, operation) in [("put", Operation::Put), ("get", Operation::Get)] {
        let turn = |_| hash_share(&cluster, || runtime.block_on(throughput(&clients, operation)));
        measure(&format!("kv/integrity/checksums/{name}"), median((0..5).map(turn)), "%_of_members_cpu");
    }
    let cluster = RefCell::new(cluster);
    let idle = |scrub| runtime.block_on(idle_share(&mut cluster.borrow_mut(), scrub));
    let [on, off] = medians(5, [&mut || idle(Scrub::AtOnce), &mut || idle(Scrub::Off)]);
    measure("kv/integrity/scrub/during_a_pass", on - off, "%_of_a_core/member");
}

/// The percentage of the members' samples that are in the store's hash functions.
fn hash_share(cluster: &KvProcesses, load: impl FnOnce() -> f64) -> f64 {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let perf = |arguments: &str| {
        let mut command = Command::new("perf");
        command.args(arguments.split(' ')).current_dir(&directory);
        command
    };
    let (pids, seconds) = (cluster.pids().map(|pid| pid.to_string()).join(","), load::turn().as_secs_f64());
    let mut recording =
        perf(&format!("record -q -N -e cpu-clock -F 2000 -o samples -p {pids} -- sleep {seconds}"))
            .spawn()
            .expect("perf is installed");
    load();
    assert!(recording.wait().is_ok_and(|status| status.success()), "perf may not sample the members");
    let samples = perf("script -i samples -F ip,sym").output().expect("perf runs").stdout;
    let samples = String::from_utf8_lossy(&samples);
    let hashes = samples.lines().filter(|line| HASHES.iter().any(|name| line.contains(name))).count();
    assert!(hashes > 0, "no sample names a hash function");
    100.0 * hashes as f64 / samples.lines().count() as f64
}

/// The percentage of a core that an idle member uses just after a start, when a pass begins.
async fn idle_share(cluster: &mut KvProcesses, scrub: Scrub) -> f64 {
    cluster.restart(scrub);
    Client::get(&mut cluster.connect(), b"key").await;
    sleep(WINDOW).await;
    let before = cluster.pids().map(cpu_seconds);
    sleep(WINDOW).await;
    let used = cluster.pids().map(cpu_seconds).iter().sum::<f64>() - before.iter().sum::<f64>();
    100.0 * used / before.len() as f64 / WINDOW.as_secs_f64()
}

/// From the fields `utime` and `stime`, which count hundredths of a second.
fn cpu_seconds(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the member runs");
    let fields = stat.rsplit_once(") ").expect("it names the program").1.split(' ');
    fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().expect("a number") / 100.0).sum()
}

const HASHES: [&str; 4] = ["xxh3", "rows::hash", "blocks::checksum", "layout::checksum"];
/// Two of these are shorter than a pass over the store.
const WINDOW: Duration = Duration::from_secs(5);
