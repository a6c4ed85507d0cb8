//! `Node::propose_batch`, and the limits on pending proposals.

use bytes::Bytes;
use quorate_raft::ProposeError;

use super::cluster::{MemoryGroup, command, soon};

#[tokio::test(start_paused = true)]
async fn a_batch_gets_one_result_for_each_command() {
    let cluster =
        MemoryGroup::tuned(3, |config| (config.command_bytes_max, config.proposals_max) = (100, 3)).await;
    for id in 1..=3 {
        let (node, before) = (cluster.node(id), (id as usize - 1) * 3);
        let commands = ["a", &"x".repeat(101), "b", "c", "d"].map(|text| command(text.to_owned()));
        let expected = [
            Ok(before + 1),
            Err(ProposeError::TooLarge { len: 101, max: 100 }),
            Ok(before + 2),
            Ok(before + 3),
            Err(ProposeError::Overloaded("proposals_max")),
        ];
        assert_eq!(soon(node.propose_batch(commands)).await, expected);
        assert_eq!((soon(node.propose_batch(Vec::<Bytes>::new())).await, node.waiting()), (vec![], 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stopped_while_full_is_not_overloaded() {
    let cluster = MemoryGroup::tuned(3, |config| config.proposals_max = 2).await;
    let node = cluster.node(cluster.leader().await);
    cluster.hub.isolate(node.id());
    let (results, _) = tokio::join!(biased; node.propose_batch(["a", "b"].map(command)), node.shutdown());
    assert_eq!(results, [Err(ProposeError::Stopped), Err(ProposeError::Stopped)]);
    assert_eq!(node.propose_batch(["c"].map(command)).await, [Err(ProposeError::NotRunning)]);
    assert_eq!(node.waiting(), 0);
}
