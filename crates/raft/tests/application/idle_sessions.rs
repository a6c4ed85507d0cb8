//! The size of an on-disk state machine's checkpoint.

use std::io;
use std::sync::{Arc, Mutex};

use proptest::prelude::*;
use quorate_raft::state_machine::Checkpoint;
use quorate_raft::state_machine::{Bytes, Command, DiskStateMachine, OnDisk, ResponseCodec, SnapshotWriter};
use quorate_raft::{ApplyContext, ProposeError};
use tokio::task::JoinSet;

use crate::group::Group;

/// Stores only its checkpoint, and answers with the command's index.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<Option<Bytes>>>);

impl Database {
    fn stored(&self) -> Option<Bytes> {
        self.0.lock().unwrap().clone()
    }
}

impl DiskStateMachine for Database {
    type Command = Bytes;
    type Response = Bytes;

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        self.stored().as_deref().map(Checkpoint::from_bytes).transpose()
    }

    fn apply(&mut self, _: Vec<Bytes>, context: &[ApplyContext]) -> io::Result<Vec<Bytes>> {
        Ok(context.iter().map(|context| context.index().to_string().into()).collect())
    }

    fn commit(&mut self, checkpoint: &Checkpoint, _: bool) -> io::Result<()> {
        *self.0.lock().unwrap() = Some(checkpoint.to_bytes());
        Ok(())
    }

    fn snapshot(&self) -> io::Result<SnapshotWriter> {
        Ok(Bytes::new().into())
    }

    fn restore(&mut self, _: &mut dyn io::Read) -> io::Result<()> {
        Ok(())
    }

    fn response_codec(&self) -> Option<ResponseCodec<Bytes>> {
        Some(ResponseCodec::new(Command::encode, Command::decode))
    }
}

#[tokio::test(start_paused = true)]
async fn idle_sessions_leave_the_checkpoint_and_survive_restarts_and_transfers() {
    let databases: [Database; 4] = Default::default();
    let machine = |id: u64| OnDisk::new(databases[id as usize].clone());
    let mut group = Group::new(|_| {}, machine).await;
    let mut opening = JoinSet::new();
    for node in std::iter::repeat_n(group[1].clone(), 2_000) {
        opening.spawn(async move { node.open_session().await.unwrap() });
    }
    let [idle, busy, closed, ..] = opening.join_all().await[..] else { unreachable!() };
    let first = group[2].propose_once(idle, 1, "").await.unwrap();
    for _ in 0..5 {
        group[2].propose("8 bytes.").await.unwrap();
    }
    let second = group[2].propose_once(busy, 1, "").await.unwrap();
    group[2].close_session(closed).await.unwrap();
    let size = databases[2].stored().unwrap().len();
    assert!(size < 300, "{size}");

    group[2].snapshot().await.unwrap();
    group.stop(2).await;
    group.start(2, machine(2)).await.unwrap();
    group[2].read(|_| ()).await.unwrap();
    group[2].transfer_leadership(2).await.unwrap();
    group.stop(3).await;
    group.disks.remove(&3);
    group.start(3, machine(0)).await.unwrap();
    group[3].read(|_| ()).await.unwrap();
    for id in [2, 3] {
        assert_eq!(group[id].propose_once(idle, 1, "").await, Ok(first.clone()));
        assert_eq!(group[id].propose_once(busy, 1, "").await, Ok(second.clone()));
        assert_eq!(group[id].propose_once(closed, 1, "").await, Err(ProposeError::SessionExpired));
    }
}

proptest! {
    #[test]
    fn a_checkpoint_of_format_2_1_decodes_as_it_was_encoded(head: [u8; 32], version: [u8; 12], base: Option<(u64, u128)>) {
        let mut body = [&[1; 24][..], &[2 + u8::from(base.is_some())], &head, &version].concat();
        if let Some((index, closed)) = base {
            body.extend([&index.to_le_bytes()[..], &[1, 0, 0, 0], &closed.to_le_bytes()].concat());
        }
        body.extend([0; 4]);
        let sealed = |body: &[u8]| [body, &crc32c::crc32c(body).to_le_bytes()].concat();
        prop_assert_eq!(Checkpoint::from_bytes(&sealed(&body)).unwrap().to_bytes(), sealed(&body));
        prop_assert!((0..body.len()).all(|cut| Checkpoint::from_bytes(&sealed(&body[..cut])).is_err()));
    }
}
