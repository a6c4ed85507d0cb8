//! The key-value store of a release beside the current one. Both run on the current Raft.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv::lock::job::Job;
use kv::raft::client::Queryable;
use kv::raft::state_machine::Command;
use kv::raft::{Node, StateMachine, storage::Memory};
use kv::{Bytes, Config, Handle, Keys, Kv, Limits, Op, ServerConfig, Txn};
use quorate_core::Rng;
use quorate_transport::MemoryNetwork;

enum Member {
    Released(released::Member),
    Current(kv::Member),
}

macro_rules! either {
    ($member:expr, $name:ident => $work:expr) => {
        match $member {
            Member::Released($name) => $work,
            Member::Current($name) => $work,
        }
    };
}

async fn start(network: &MemoryNetwork, id: u64, log: Memory, file: &Path, is_current: bool) -> Member {
    let mut config = Config::new(id).members((1..=3u64).map(|id| (id, format!("memory:{id}"))));
    (config.snapshot_after_entries, config.snapshot_keep_entries) = (Some(25), 0);
    let (transport, server) = (Arc::new(network.join(id.into())), ServerConfig::default());
    if is_current {
        let store = kv::Store::open_healing(file, 1 << 20).unwrap();
        Member::Current(kv::Member::start_with(config, log, transport, store, server).await.unwrap())
    } else {
        let store = released::Store::open(file, 1 << 20).unwrap();
        Member::Released(released::Member::start_with(config, log, transport, store, server).await.unwrap())
    }
}

async fn write(kv: &Kv, rng: &mut Rng) {
    let lease = kv.grant(Duration::from_secs(3600)).await.unwrap();
    for _ in 0..60 {
        let (key, longest) = (rng.index(12) as u8, [200, 40_000][rng.index(2)]);
        let value = vec![rng.next_u64() as u8; rng.index(longest)];
        let txn = match rng.index(5) {
            0 => Txn::new().then(Op::delete(Keys::range([key], [key + 3]))),
            1 => Txn::new().then(Op::put_with_lease([key], value, lease)).then(Op::put("busy", [key])),
            _ => Txn::new().then(Op::put([key], value)),
        };
        kv.txn(txn).await.unwrap();
    }
    // Without a lease, the clock stands still while the members are compared.
    kv.revoke(lease).await.unwrap();
}

/// The snapshot, which has the usage, and the encoded pages of scans and watches at many revisions.
async fn answers<S: StateMachine + Queryable<Query: Command, Answer: Command>>(node: &Node<S>) -> Vec<Bytes> {
    node.wait(|status| status.voter && status.availability == kv::raft::status::Availability::Ready)
        .await
        .unwrap();
    let read = node.read(|store| {
        let queries = (128..700u16).step_by(53).flat_map(|revision| {
            let (low, high) = (revision as u8 | 0x80, (revision >> 7) as u8);
            let (scan, all, one) = (&[1, 1, 0, 0, 1][..], &[1, 2, 0, 0][..], &[1, 2, 1, 5, 1, 1, 6][..]);
            [(scan, 99), (all, 0), (one, 0)].map(|(start, end)| [start, &[low, high, end]].concat())
        });
        let answers =
            queries.map(|query| store.query(Command::decode(query.into()).unwrap()).encode().unwrap());
        answers.chain([store.snapshot()]).collect()
    });
    read.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn members_of_both_releases_answer_alike_and_exchange_snapshots() {
    let (network, directory) = (MemoryNetwork::new(1.into()), tempfile::tempdir().unwrap());
    let (mut logs, mut members, mut rng) = ([1, 2, 3].map(Memory::new), Vec::new(), Rng::from_seed(1));
    let file = |at: usize| directory.path().join(at.to_string());
    for (at, log) in logs.iter().enumerate() {
        members.push(start(&network, at as u64 + 1, log.clone(), &file(at), false).await);
    }
    let kv = Kv::connect(Arc::new(network.join(9.into())), "memory:1,memory:2,memory:3").unwrap();
    kv.set_limits(Limits::default().with_history_bytes_max(900_000)).await.unwrap();
    write(&kv, &mut rng).await;
    // A wiped member gets a snapshot from the other release. The others migrate their files.
    let mut steps =
        vec![(0, true, true), (1, true, false), (2, true, false), (2, false, true), (2, true, false)];
    if crate::CAN_DOWNGRADE {
        // A member also goes back with its file, and then forward again.
        steps.extend([(1, false, false), (1, true, false)]);
    }
    for (at, is_current, is_wiped) in steps {
        either!(members.remove(at), member => member.shutdown().await);
        network.crash((at as u64 + 1).into());
        if !is_current && !crate::CAN_DOWNGRADE {
            let before = std::fs::read(file(at)).unwrap();
            assert!(
                released::Store::open(file(at), 0).is_err() && std::fs::read(file(at)).unwrap() == before
            );
        }
        if is_wiped {
            std::fs::remove_file(file(at)).unwrap();
            logs[at] = Memory::new(10 + at as u128);
        }
        members.insert(at, start(&network, at as u64 + 1, logs[at].clone(), &file(at), is_current).await);
        for _ in 0..2 {
            // Long enough for the leader to compare digests.
            tokio::time::sleep(Duration::from_secs(5)).await;
            let mut all = Vec::new();
            for member in &members {
                all.push(either!(member, member => answers(member.node()).await));
            }
            assert!(all[0] == all[1] && all[1] == all[2], "after restarting member {at}");
            write(&kv, &mut rng).await;
        }
    }
    assert!(kv.usage().await.unwrap().oldest_revision > 300);
    if crate::HAS_VERSION_1 {
        kv.with_batching().await.unwrap();
    } else {
        let refusal = kv.with_batching().await.unwrap_err();
        assert!(
            matches!(refusal, kv::Error::Client(kv::error::ClientError::VersionRequired(_))),
            "{refusal}"
        );
    }

    // The upgraded cluster commits version 2 by itself when a job meets the store's limit.
    kv.set_limits(Limits::default().with_bytes_max(1)).await.unwrap();
    let runner = Job::every("job", Duration::from_secs(60), |_| async { Ok(()) }).start(&kv).unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(runner.status().last_success.map(|success| success.number), Some(1));
}
