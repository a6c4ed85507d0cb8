use proptest::prelude::*;
use quorate_raft::error::{Misconfiguration, StartError};
use quorate_raft::members::Change;
use quorate_raft::recovery::{Backup, RecoveryError, force_recover};
use quorate_raft::status::StopReason;
use quorate_raft::storage::Memory;

use super::fleet::{Fleet, listed, pass, soon, three};

async fn fence_and_rejoin(fleet: &mut Fleet) {
    fleet.start([2, 3]).await;
    for id in [2, 3] {
        assert!(matches!(
            soon(fleet[id].stopped()).await,
            StopReason::Misconfigured(Misconfiguration::Fenced)
        ));
        fleet.kill(id);
        assert!(matches!(
            fleet.try_start(id).await,
            Err(StartError::Misconfigured(Misconfiguration::Fenced))
        ));
        fleet.wipe(id);
    }
    fleet.start([2, 3]).await;
    fleet[1].change_members(Change::new().add_voter(2, "").add_voter(3, "")).await.expect("they join");
}

#[tokio::test(start_paused = true)]
async fn forced_recovery_keeps_the_log_and_fences_the_old_majority() {
    let mut fleet = Fleet::formed(0, listed).await;
    (1..=3).for_each(|id| fleet.kill(id));
    assert!(matches!(force_recover(Memory::new(0), 1), Err(RecoveryError::Empty)));
    assert!(matches!(force_recover(fleet.disks[&1].clone(), 2), Err(RecoveryError::Misconfigured(_))));
    for _ in 0..2 {
        force_recover(fleet.disks[&1].clone(), 1).unwrap();
    }
    fleet.start([1]).await;
    fleet.write(1).await;
    fence_and_rejoin(&mut fleet).await;
    fleet.all_hold(2).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_restores_its_state_and_fences_the_old_cluster() {
    let mut fleet = Fleet::formed(0, listed).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backup");
    fleet[2].backup().await.unwrap().save(&path).unwrap();
    fleet.write(1).await;
    assert!(matches!(fleet[2].backup().await.unwrap().save(&path), Err(RecoveryError::File { .. })));
    (1..=3).for_each(|id| fleet.kill(id));
    let backup = Backup::load(&path).unwrap();
    assert!(matches!(backup.restore(fleet.wipe(1), 1), Err(RecoveryError::NotEmpty)));
    backup.restore(fleet.disks.entry(1).or_insert(Memory::new(99)).clone(), 1).unwrap();
    fleet.start([1]).await;
    fence_and_rejoin(&mut fleet).await;
    fleet.all_hold(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_restored_copy_cannot_disturb_the_original() {
    let mut fleet = Fleet::formed(0, three).await;
    let backup = fleet[1].backup().await.unwrap();
    backup.restore(fleet.disks.entry(9).or_insert(Memory::new(99)).clone(), 9).unwrap();
    fleet.start([9]).await;
    fleet[9].change_members(Change::new().add_learner(1, "").add_learner(2, "")).await.unwrap();
    fleet.write(9).await;
    fleet[1].change_members(Change::new().add_learner(9, "")).await.unwrap();
    pass(5).await;
    fleet.kill(9);
    fleet.all_hold(1).await;
}

#[tokio::test(start_paused = true)]
async fn any_flipped_bit_or_truncation_of_a_backup_is_detected() {
    let bytes = Fleet::formed(0, three).await[1].backup().await.unwrap().to_bytes();
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(Backup::from_bytes(flipped).is_err() && Backup::from_bytes(bytes.slice(..bit / 8)).is_err());
    }
}

async fn restore_in_conflict(fleet: &mut Fleet, backup: &Backup, id: u64) {
    fleet.disks.insert(id, Memory::new(99));
    backup.restore(fleet.disks[&id].clone(), id).expect("the disk is empty");
    let reason = match fleet.try_start(id).await {
        Err(StartError::Misconfigured(problem)) => StopReason::Misconfigured(problem),
        _ => soon(fleet[id].stopped()).await,
    };
    assert!(matches!(reason, StopReason::Misconfigured(Misconfiguration::RecoveryConflict { .. })));
    fleet.kill(id);
    assert!(matches!(
        fleet.try_start(id).await,
        Err(StartError::Misconfigured(Misconfiguration::RecoveryAbandoned))
    ));
    fleet.wipe(id);
}

#[tokio::test(start_paused = true)]
async fn a_node_restored_beside_a_working_cluster_stops_itself() {
    let mut fleet = Fleet::formed(0, listed).await;
    let [leader, a, b] = fleet.roles();
    let backup = fleet[a].backup().await.unwrap();
    fleet.write(a).await;
    fleet.kill(a);
    for id in [a, 4] {
        restore_in_conflict(&mut fleet, &backup, id).await;
        fleet.all_hold(2).await;
    }
    // A restore on each node leaves one cluster.
    [leader, b].into_iter().for_each(|id| drop(fleet.wipe(id)));
    backup.restore(fleet.disks.entry(1).or_insert(Memory::new(99)).clone(), 1).unwrap();
    fleet.start([1]).await;
    assert_eq!(fleet[1].members().await.unwrap().nodes[0].address, "a:1");
    restore_in_conflict(&mut fleet, &backup, 2).await;
    fleet.all_hold(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_old_majority_is_fenced_when_it_returns() {
    let mut fleet = Fleet::formed(0, listed).await;
    fleet.kill(1);
    fleet.network.isolate(1.into());
    force_recover(fleet.disks[&1].clone(), 1).unwrap();
    fleet.start([1]).await;
    fleet.write(1).await;
    fleet.network.heal_all();
    for id in [2, 3] {
        assert!(matches!(
            soon(fleet[id].stopped()).await,
            StopReason::Misconfigured(Misconfiguration::Fenced)
        ));
    }
    fleet.write(1).await;
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn a_backup_that_decodes_encodes_to_the_same_bytes(body in prop::collection::vec(prop_oneof![Just(0u8), 0..3u8], 0..60)) {
        let mut bytes = [b"quorate-raft-backup\0\x01", &body[..]].concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        if let Ok(backup) = Backup::from_bytes(bytes.clone()) {
            prop_assert_eq!(backup.to_bytes(), bytes);
        }
    }
}
