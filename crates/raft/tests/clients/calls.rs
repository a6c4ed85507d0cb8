//! Commands and queries.

use futures_util::future::join_all;
use quorate_raft::client::{ClientConfig, ClientError, Consistency, Servers};
use quorate_raft::error::{Outcome, StartError};
use quorate_raft::members::Change;
use tokio::time::{Instant, timeout};

use super::*;

#[tokio::test(start_paused = true)]
async fn commands_apply_once_through_loss_and_crashes() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    // A fifth of the attempts are lost. The default timeouts leave room for only four in a call.
    let (mut config, mut faults) = (ClientConfig::default().with_timeout(120 * SECOND), Faults::default());
    config.attempt_timeout = SECOND / 50;
    let client =
        Client::<Counter>::with_config(Servers::from_seed(cluster.join(100), SEED).unwrap(), config).unwrap();
    (faults.loss, faults.duplication, faults.jitter) = (100_000, 100_000, SECOND / 50);
    cluster.transports[&100].set(faults);
    let mut totals = Vec::new();
    for _ in 0..5 {
        let leader = cluster.leader().await;
        let restart = async {
            sleep(SECOND / 100).await;
            cluster.crash(leader);
            cluster.start(leader).await;
        };
        totals.extend(
            tokio::join!(join_all((0..20).map(|_| client.propose(1))), restart)
                .0
                .into_iter()
                .map(Result::unwrap),
        );
    }
    totals.sort();
    assert_eq!(totals, Vec::from_iter(1..=100));
    assert_eq!(client.query(0).await.unwrap().0, 100);
}

#[tokio::test(start_paused = true)]
async fn a_client_outlives_all_members_of_its_seed() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let client = cluster.client(100);
    for old in 1..=3 {
        let new = old + 3;
        cluster.start(new).await;
        cluster
            .node(3)
            .change_members(Change::new().add_voter(new, format!("memory:{new}")).remove(old))
            .await
            .unwrap();
        cluster.crash(old);
        sleep(6 * SECOND).await;
        assert_eq!(client.propose(1).await, Ok(old));
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_moves_to_the_leader_unless_it_cannot_reach_that() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let (client, mut slow) = (cluster.client(100), Faults::default());
    slow.delay = SECOND / 10;
    for leader in [1, 2, 3, 1] {
        cluster.node(1).transfer_leadership(leader).await.unwrap();
        (1..=3).for_each(|id| {
            cluster.transports[&100].set_peer(id.into(), if id == leader { Faults::default() } else { slow })
        });
        for _ in 0..3 {
            client.query(0).await.unwrap();
            sleep(SECOND).await;
        }
        assert!(timeout(SECOND / 20, client.query(0)).await.is_ok(), "the client is not at node {leader}");
    }
    slow.cut = Cut::Both;
    cluster.transports[&100].set_peer(1.into(), slow);
    client.propose(1).await.unwrap();
    for _ in 0..40 {
        timeout(SECOND / 2, client.propose(1)).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_outer_timeout_does_not_pin_the_client_to_a_frozen_server() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let client = cluster.client(100);
    client.query(0).await.unwrap();
    let leader = cluster.leader().await;
    cluster.cut(leader, Cut::Both);
    sleep(2 * SECOND).await;
    assert!(timeout(SECOND / 10, client.query(0)).await.is_err());
    assert!(timeout(SECOND / 10, client.query(0)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_link_that_is_slower_than_the_attempt_timeout_works() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let (client, mut faults) = (cluster.client(100), Faults::default());
    faults.delay = SECOND * 3 / 4;
    cluster.transports[&100].set(faults);
    assert_eq!([client.propose(1).await, client.propose(1).await], [Ok(1), Ok(2)]);
}

#[tokio::test(start_paused = true)]
async fn outcomes_tell_a_lost_answer_from_a_missing_majority() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let client = cluster.client(100);
    client.propose(1).await.unwrap();
    cluster.cut(100, Cut::Inbound);
    assert_eq!(client.propose(1).await.unwrap_err().outcome(), Outcome::Unknown);
    cluster.cut(100, Cut::None);
    [1, 2].into_iter().for_each(|id| cluster.crash(id));
    sleep(2 * SECOND).await;
    let start = Instant::now();
    assert!(
        matches!(client.propose(1).await, Err(ClientError::Unavailable(cause)) if cause.contains("majority"))
    );
    assert!(start.elapsed() <= 15 * SECOND);
    for (consistency, works) in
        [(Consistency::Lease, false), (Consistency::Sequential, true), (Consistency::Local, true)]
    {
        assert_eq!(client.query_with(consistency, 0).await.ok().map(|answer| answer.0), works.then_some(2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_sequential_query_reflects_an_adopted_token() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    cluster.node(1).transfer_leadership(1).await.unwrap();
    let (writer, reader) =
        (cluster.client(100), Client::<Counter>::connect(cluster.join(101), "memory:3").unwrap());
    [1, 2].into_iter().for_each(|id| cluster.network.cut(id.into(), 3.into()));
    writer.propose(7).await.unwrap();
    assert_eq!(reader.query_with(Consistency::Sequential, 0).await.unwrap().0, 0);
    reader.adopt_token(writer.read_token());
    assert_eq!(reader.query_with(Consistency::Sequential, 0).await.unwrap().0, 7);
}

#[tokio::test(start_paused = true)]
async fn sessions_are_replaced_after_their_timeout_and_freed_with_the_client() {
    let mut cluster =
        CounterService::formed(|config, _| (config.sessions_max, config.session_timeout) = (1, 60 * SECOND))
            .await;
    for round in 0..3 {
        let client = cluster.client(100 + round);
        assert_eq!(client.propose(1).await, Ok(2 * round + 1));
        sleep(100 * SECOND).await;
        assert_eq!(client.propose(1).await, Ok(2 * round + 2));
        if round == 1 {
            client.close().await.unwrap();
            std::mem::forget(client);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_commands_do_not_use_up_the_sessions() {
    let mut cluster = CounterService::formed(|config, _| config.sessions_max = 20).await;
    let (client, mut slow) = (cluster.client(100), Faults::default());
    slow.delay = SECOND / 100;
    cluster.transports[&100].set(slow);
    for _ in 0..200 {
        assert!(timeout(SECOND * 3 / 200, client.propose(0)).await.is_err());
    }
    assert_eq!(cluster.client(101).propose(1).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_busy_client_is_limited_and_another_is_served() {
    let mut cluster = CounterService::formed(|_, server| server.calls_max = 4).await;
    let (busy, other, mut slow) = (cluster.client(100), cluster.client(101), Faults::default());
    slow.delay = SECOND / 100;
    (1..=3).for_each(|id| cluster.transports[&id].set(slow));
    let flood = tokio::spawn(async move { join_all((0..300).map(|_| busy.propose(1))).await });
    while !flood.is_finished() {
        assert!((1..=3).all(|id| cluster.node(id).waiting() <= 4));
        timeout(SECOND / 5, other.query(0)).await.unwrap().unwrap();
    }
    assert!(flood.await.unwrap().iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn mistakes_get_typed_errors() {
    #[derive(Serialize, Deserialize)]
    struct Other;
    impl SerdeStateMachine for Other {
        type Command = Result<u64, String>;
        type Response = ();
        fn apply(&mut self, _: Self::Command, _: &ApplyContext) {}
    }
    impl Queryable for Other {
        type Query = isize;
        type Answer = bool;
        fn query(&self, _: isize) -> bool {
            true
        }
    }
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let (client, transport) = (cluster.client(100), cluster.join(101));
    assert!(matches!(client.query(-1).await, Err(ClientError::Refused(cause)) if cause.contains("negative")));
    assert!(matches!(client.query(5 << 20).await, Err(ClientError::TooLarge(_))));
    assert!(matches!(client.propose(u64::MAX).await, Err(ClientError::VersionRequired(_))));
    let other = Client::<Other>::connect(transport.clone(), SEED).unwrap();
    assert!(matches!(other.propose(Ok(1)).await, Err(ClientError::Codec(_))));
    assert!(matches!(other.query(0).await, Err(ClientError::Codec(_))));
    assert!(matches!(other.propose(Err(" ".repeat(5 << 20))).await, Err(ClientError::TooLarge(_))));
    assert!(matches!(Client::<Counter>::connect(transport.clone(), " "), Err(ClientError::Config(_))));
    let misspelt = Client::<Counter>::connect(transport.clone(), "db:7000").unwrap();
    assert!(matches!(misspelt.query(0).await, Err(ClientError::Refused(cause)) if cause.contains("db:7000")));
    let servers = Servers::from_list(transport, [(1, ""), (2, "")]).unwrap();
    let lost = Client::<Counter>::with_config(servers, ClientConfig::default().with_group(9)).unwrap();
    assert!(lost.query(0).await.unwrap_err().to_string().contains("serves no clients of group 9"));
    assert!(matches!(cluster.node(1).serve(), Err(StartError::Transport(_))));
    cluster.network.crash(100.into());
    assert_eq!(client.propose(1).await, Err(ClientError::Closed));
    assert_eq!(Client::local(cluster.node(2)).propose(1).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn the_sessions_of_dead_clients_make_room_and_those_of_members_stay() {
    let mut cluster = CounterService::formed(|config, _| config.sessions_max = 3).await;
    let own = cluster.node(1).open_session().await.unwrap();
    let idle = cluster.client(100);
    assert_eq!(idle.propose(1).await, Ok(1));
    for id in 101..110 {
        let client = cluster.client(id);
        assert_eq!(client.propose(1).await, Ok(id - 99));
        cluster.network.crash(id.into());
    }
    assert_eq!(idle.propose(1).await, Ok(11));
    assert_eq!(cluster.node(1).propose_once(own, 1, 1).await, Ok(12));
}

#[tokio::test(start_paused = true)]
async fn a_plain_state_machine_is_served_with_the_serde_codec() {
    use quorate_raft::state_machine::{Bytes, ResponseCodec, RestoreError};

    struct Lengths;
    impl quorate_raft::StateMachine for Lengths {
        type Command = Bytes;
        type Response = usize;
        fn apply(&mut self, batch: Vec<Bytes>) -> Vec<usize> {
            batch.iter().map(Bytes::len).collect()
        }
        fn snapshot(&self) -> Bytes {
            Bytes::new()
        }
        fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
            Ok(())
        }
        fn response_codec(&self) -> Option<ResponseCodec<usize>> {
            Some(ResponseCodec::serde())
        }
    }
    impl Queryable for Lengths {
        type Query = ();
        type Answer = ();
        fn query(&self, (): ()) {}
    }

    let (network, config) = (MemoryNetwork::new(1.into()), Config::new(1).members([(1, "memory:1")]));
    let node = Node::start(config, Memory::new(1), Lengths, Arc::new(network.join(1.into()))).await.unwrap();
    assert_eq!(Client::local(&node).propose("four").await, Ok(4));
    let session = node.open_session().await.unwrap();
    assert_eq!(node.propose_once(session, 1, "one").await, Ok(3));
    assert_eq!(node.propose_once(session, 1, "a retry").await, Ok(3));
}
