//! Restores of `raft.backup`, finished and interrupted. `run_examples.py` makes the two that use
//! `quorate-admin`.

use quorate_raft::Log;
use quorate_raft::recovery::Backup;

use crate::Result;

#[tokio::test]
async fn a_released_restore_flag_keeps_a_node_from_starting_empty() -> Result {
    use crate::ledger::Ledger;

    crate::since("045c3594", async |data| {
        let log = data.join("raft-half-restored");
        let started = crate::raft_state::start(log.clone(), Ledger::default()).await;
        let refusal = started.err().ok_or("the node has started")?;
        assert!(format!("{refusal:?}").contains("RestoreInterrupted"), "{refusal:?}");

        Backup::restore_file(data.join("raft.backup"), Log::open(&log)?, 1)?;
        crate::raft_state::check_history(data, log).await
    })
    .await
}

#[tokio::test]
async fn a_released_marker_of_an_unfinished_restore_keeps_the_log_closed() -> Result {
    crate::since("045c3594", async |data| {
        let refusal = Log::open(data.join("admin-interrupted/log")).err().ok_or("the log has opened")?;
        assert!(refusal.to_string().contains("raft-restoring-0"), "{refusal}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_released_marker_of_a_finished_restore_points_to_its_log() -> Result {
    crate::since("045c3594", async |data| {
        let refusal = Log::open(data.join("admin-restored")).err().ok_or("an empty log has opened")?;
        assert!(refusal.to_string().contains("a backup was restored into"), "{refusal}");

        let log = data.join("admin-restored/log");
        crate::raft_state::check_history(data, log.clone()).await?;
        assert!(!log.join("raft-restored").exists(), "the first start removes the marker");
        Ok(())
    })
    .await
}
