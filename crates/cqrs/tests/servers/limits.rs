//! Size limits and lost commits.

use futures_util::future::join_all;
use quorate_cqrs::store::JetStreamConfig;
use quorate_cqrs::store::nats::async_nats::jetstream::stream::{Config, DiscardPolicy};
use quorate_cqrs::store::nats::async_nats::{Client, jetstream};
use quorate_cqrs::{Error, Repository};
use quorate_test_support::nats::NatsCluster;

use super::{client_of, connect, replicated};
use crate::account::{Account, Changed, Note, deposit, stream};

async fn change(client: &Client, change: impl FnOnce(&mut Config)) {
    let context = jetstream::new(client.clone());
    let mut config = context.get_stream("shop").await.unwrap().cached_info().config.clone();
    change(&mut config);
    context.update_stream(config).await.unwrap();
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_full_store_deletes_nothing_and_works_again_with_a_higher_limit() {
    let cluster = NatsCluster::start(3).await;
    let (client, stores) =
        (client_of(&cluster).await, join_all((0..3).map(|_| replicated(&cluster, "shop"))).await);
    deposit(&stores[0], "alice", 500).await;
    change(&client, |config| config.max_bytes = 8000).await;
    // Ever smaller commits find each gap that is left.
    let fill = async |writer: usize| {
        let (id, mut version) = (stream(&writer.to_string()), 0);
        for length in (0..400).rev().step_by(20) {
            match stores[writer % 3].append(&id, version, &[Note("x".repeat(length))]).await {
                Ok(_) => version += 1,
                Err(error) => assert!(matches!(error, Error::Full { .. }), "{error}"),
            }
        }
        version
    };
    let versions = join_all((0..6).map(fill)).await;
    let stored = stores[0].read_all(1, usize::MAX).await.unwrap().len() as u64;
    assert!(stored == 1 + versions.iter().sum::<u64>() && stored < 30, "{stored} of {versions:?}");
    assert_eq!(Repository::<Account>::new(&stores[0]).load("alice").await.unwrap().state.balance, 500);

    change(&client, |config| config.max_bytes = 1 << 20).await;
    for (writer, version) in versions.into_iter().enumerate() {
        stores[0].append(&stream(&writer.to_string()), version, &[Changed(1)]).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn deleted_commits_are_an_error() {
    let cluster = NatsCluster::start(1).await;
    let (client, store) = (client_of(&cluster).await, replicated(&cluster, "shop").await);
    for id in ["gone", "partly", "partly", "whole"] {
        deposit(&store, id, 500).await;
    }
    change(&client, |config| (config.max_messages, config.discard) = (2, DiscardPolicy::Old)).await;
    let repository = Repository::<Account>::new(&store);
    for id in ["gone", "partly"] {
        assert!(matches!(repository.load(id).await, Err(Error::Corrupt { .. })), "{id}");
    }
    assert!(matches!(store.append(&stream("gone"), 0, &[Changed(1)]).await, Err(Error::Corrupt { .. })));
    assert!(matches!(store.read_all(1, 9).await, Err(Error::Corrupt { .. })));
    assert_eq!(repository.load("whole").await.unwrap().state.balance, 500);
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_account_that_requires_max_bytes_can_have_a_store() {
    let account = "no_auth_user: shop
        accounts { shop { jetstream { max_bytes_required: true }, users: [{ user: shop, password: x }] } }";
    let cluster = NatsCluster::start_with(1, "", account).await;
    let (client, shop) = (client_of(&cluster).await, JetStreamConfig::new("shop"));
    assert!(matches!(connect(&client, shop.clone()).await, Err(Error::Invalid { field: "bytes_max", .. })));
    let store = connect(&client, shop.with_bytes_max(1 << 20)).await.unwrap();
    let repository = Repository::<Account>::new(&store).with_snapshots(1, 1);
    repository.execute("alice", vec![5]).await.unwrap();
    let account = repository.load("alice").await.unwrap().state;
    assert_eq!((account.balance, account.replayed), (5, 0));
}
