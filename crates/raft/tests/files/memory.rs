//! The peak memory of a streamed backup and its restore.

use std::io::{self, Read};
use std::process::Command;

use quorate_raft::recovery::Backup;
use quorate_raft::state_machine::{Bytes, RestoreError, SnapshotWriter};
use quorate_raft::{Log, StateMachine};

use super::start;

/// A state of this many zeros, which takes no memory.
struct Zeros(u64);

impl StateMachine for Zeros {
    type Command = Bytes;
    type Response = ();

    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<()> {
        batch.iter().map(drop).collect()
    }

    fn snapshot_writer(&self) -> SnapshotWriter {
        let blocks = self.0 >> 16;
        SnapshotWriter::new(move |out| (0..blocks).try_for_each(|_| out.write_all(&[0; 1 << 16])))
    }

    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        self.0 = io::copy(snapshot, &mut io::sink())?;
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        self.snapshot_writer().into_bytes().unwrap()
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.restore_from(&mut &snapshot[..])
    }
}

fn peak_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap();
    kib.parse::<u64>().unwrap() >> 10
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_backup_and_its_restore_take_bounded_memory() {
    const ALONE: &str = "QUORATE_TEST_RUNS_ALONE";
    const STATE_MIB: u64 = 128;
    // Other tests would add to the peak, so this one repeats itself in a new process.
    if std::env::var_os(ALONE).is_none() {
        let arguments = ["--include-ignored", "a_backup_and_its_restore_take_bounded_memory"];
        let output = Command::new(std::env::current_exe().unwrap()).args(arguments).env(ALONE, "1").output();
        let report = String::from_utf8(output.unwrap().stdout).unwrap();
        return assert!(report.contains("ok. 1 passed"), "{report}");
    }
    let directory = tempfile::tempdir().unwrap();
    let [old, file, new] = ["old", "backup", "new"].map(|name| directory.path().join(name));
    let node = start(Log::open(old).unwrap(), Zeros(STATE_MIB << 20)).await.unwrap();
    let before = peak_mib();
    node.backup_to(&file).await.unwrap();
    Backup::restore_file(file, Log::open(&new).unwrap(), 1).unwrap();
    let restored = start(Log::open(new).unwrap(), Zeros(0)).await.unwrap();
    assert_eq!(restored.local(|zeros| zeros.0).await, Ok(STATE_MIB << 20));
    assert!(peak_mib() - before < STATE_MIB / 2, "from {before} to {} MiB", peak_mib());
}
