//! Administration from a client.

use quorate_raft::client::ClientError;
use quorate_raft::members::Change;
use quorate_raft::recovery::Backup;

use super::*;

#[tokio::test(start_paused = true)]
async fn administration_is_off_by_default() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let (admin, directory) = (cluster.client(100).admin(), tempfile::tempdir().unwrap());
    let errors = [
        admin.members().await.err(),
        admin.health().await.err(),
        admin.change_members(Change::new().remove(3)).await.err(),
        admin.transfer_leadership(1).await.err(),
        admin.snapshot(1).await.err(),
        admin.backup_to(directory.path().join("backup"), drop).await.err(),
    ];
    assert_eq!(errors.to_vec(), vec![Some(ClientError::AdminDisabled); 6]);
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_client_changes_members_moves_the_leader_and_sees_who_is_down() {
    let mut cluster = CounterService::formed(|_, server| server.admin = true).await;
    let admin = cluster.client(100).admin();
    let (version, change) =
        (admin.members().await.unwrap().version, Change::new().add_voter(4, "memory:4").remove(1));
    cluster.start(4).await;
    for refused in
        [change.clone().if_version(version + 1), change.clone().add_learner(4, ""), Change::new().remove(9)]
    {
        assert!(matches!(admin.change_members(refused).await, Err(ClientError::Refused(_))));
    }
    let members = admin.change_members(change.if_version(version)).await.unwrap();
    assert_eq!(Vec::from_iter(members.voters().map(|id| id.get())), [2, 3, 4]);
    admin.transfer_leadership(4).await.unwrap();
    assert_eq!(admin.snapshot(3).await, Ok(cluster.node(3).status().snapshot));
    assert!(matches!(admin.snapshot(9).await, Err(ClientError::Refused(_))));
    cluster.cut(2, Cut::Both);
    let health = admin.health().await.unwrap();
    assert_eq!(
        Vec::from_iter(health.iter().map(|it| (it.problem.is_none(), it.is_leader))),
        [(false, false), (true, false), (true, true)]
    );
    cluster.crash(3);
    sleep(2 * SECOND).await;
    let problems = Vec::from_iter(admin.health().await.unwrap().into_iter().filter_map(|it| it.problem));
    assert!(problems[1].contains("memory:3") && problems[2].contains("no leader"), "{problems:?}");
}

#[tokio::test]
async fn a_downloaded_backup_equals_a_local_one() {
    let (network, directory) = (MemoryNetwork::new(1.into()), tempfile::tempdir().unwrap());
    let config = Config::new(1).members([(1, "memory:1")]);
    let node =
        Node::start(config, Memory::new(1), Counter(7), Arc::new(network.join(1.into()))).await.unwrap();
    let _server = Server::admin_only(&node).unwrap();
    let client = Client::<Counter>::connect(Arc::new(network.join(100.into())), "memory:1").unwrap();
    assert!(matches!(client.propose(1).await, Err(ClientError::Refused(_))));
    for name in ["first", "second"] {
        let (path, mut bytes) = (directory.path().join(name), 0);
        let last = client.admin().backup_to(&path, |total| bytes = total).await.unwrap();
        let backup = Backup::load(&path).unwrap();
        assert_eq!((last, bytes), (backup.last(), backup.to_bytes().len() as u64));
        assert_eq!(Ok(backup), node.backup().await);
        assert!(matches!(client.admin().backup_to(&path, drop).await, Err(ClientError::File(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_learns_the_health_of_its_peers_with_administration_off() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let admin = Client::local(cluster.node(1)).admin();
    let healthy =
        async || Vec::from_iter(admin.health().await.unwrap().iter().map(|it| it.problem.is_none()));
    sleep(2 * SECOND).await;
    assert_eq!(healthy().await, [true; 3]);
    cluster.crash(3);
    sleep(3 * SECOND).await;
    assert_eq!(healthy().await, [true, true, false]);
}
