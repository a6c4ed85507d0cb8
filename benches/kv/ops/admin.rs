//! An operator's tasks, for any service. The time of a command includes the start of `quorate-admin`.

use std::path::Path;

use tempfile::TempDir;
use tokio::time::Instant;

use super::calls::{Sample, repeat};
use crate::node::{Nodes, Service};

/// Runs `quorate-admin`, and returns its output. It blocks, because no other call runs meanwhile.
pub(super) fn run(nodes: &Nodes, arguments: &[&str]) -> String {
    let output = nodes.admin().args(arguments).output().expect("the program starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{arguments:?} failed: {text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    text
}

/// Repeats a command whose output must contain `expected`.
pub(super) async fn command(nodes: &Nodes, arguments: &[&str], expected: &str) -> Sample {
    repeat([()], async |()| {
        let output = run(nodes, arguments);
        assert!(output.contains(expected), "{arguments:?} printed {output}");
    })
    .await
}

/// Times a backup, its verification, and its restore into a new cluster until all three nodes are ready.
/// Returns that cluster, so that the caller can check the data.
pub(super) async fn back_up_and_restore(nodes: &Nodes, service: Service) -> (Sample, Nodes) {
    let directory = TempDir::new().expect("a temporary directory");
    let folder = directory.path().join("backup");
    let start = Instant::now();
    run(nodes, &["backup", text(&folder)]);
    let backup_time = start.elapsed();

    let start = Instant::now();
    run(nodes, &["verify", text(&folder)]);
    let verify_time = start.elapsed();

    let mut restored = Nodes::unstarted(service);
    let start = Instant::now();
    run(&restored, &["restore", text(&folder), text(&restored.directory_of(0)), "--yes"]);
    for node in 0..3 {
        restored.spawn(node);
    }
    restored.ready().await;
    (Sample::since(start).with_time("backup", backup_time).with_time("verify", verify_time), restored)
}

/// The time from a SIGKILL of all nodes until all are ready.
pub(super) async fn restart(nodes: &mut Nodes) -> Sample {
    let start = Instant::now();
    nodes.restart_all();
    nodes.ready().await;
    Sample::since(start)
}

pub(super) fn text(path: &Path) -> &str {
    path.to_str().expect("the temporary directory's name is UTF-8")
}
