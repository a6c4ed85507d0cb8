//! A leaderless cluster is upgraded one node at a time, with operations between all steps.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_transport::MemoryNetwork;

/// Defines the same steps for one version of the crate.
macro_rules! version {
    ($module:ident, $version:ident) => {
        pub(crate) mod $module {
            pub(crate) use $version::Store;
            use $version::*;

            use super::*;

            pub(crate) fn config(node: u64, is_first: bool) -> Config {
                let view = View::new(3, (1..=4_u64).map(|node| Member::new(node.into())));
                let mut config = Config::new(node.into(), view);
                let modes =
                    [Keyspace::CAUSAL, Keyspace::LAST_WRITER, Keyspace::REGISTER, Keyspace::CONSENSUS];
                config.keyspaces = (0..).map(KeyspaceId::new).zip(modes).collect();
                config.start = if is_first { Start::Found } else { Start::Join };
                // The wall clock does not follow Tokio's paused clock.
                config.drift_max = Duration::from_secs(30);
                config
            }

            pub(crate) async fn start(
                network: &MemoryNetwork,
                file: &Path,
                node: u64,
                is_first: bool,
            ) -> Store {
                let config = config(node, is_first);
                Store::start(Arc::new(network.join(node.into())), Redb::open(file).unwrap(), config)
                    .await
                    .unwrap()
            }

            /// Checks the keys of all earlier steps in each mode, then writes this step's.
            pub(crate) async fn step(store: &Store, step: u8) {
                let id = KeyspaceId::new;
                let (causal, latest) = (store.causal(id(0)).unwrap(), store.last_writer(id(1)).unwrap());
                let latest = latest.within(Duration::from_secs(30));
                let (register, consensus) = (store.register(id(2)).unwrap(), store.consensus(id(3)).unwrap());
                for earlier in (0..step).map(|step| bytes::Bytes::from(vec![step])) {
                    let values = [
                        causal.get(earlier.clone()).await.unwrap().single().unwrap(),
                        latest.get(earlier.clone()).await.unwrap(),
                        register.read(earlier.clone()).await.unwrap(),
                        consensus.get(earlier.clone()).await.unwrap(),
                    ];
                    assert_eq!(values, [0; 4].map(|_| Some(earlier.clone())), "step {step}");
                }
                let name = || bytes::Bytes::from(vec![step]);
                causal.put(name(), name(), &Context::default()).await.unwrap();
                latest.put(name(), name()).await.unwrap();
                register.write(name(), name()).await.unwrap();
                let previous = step.checked_sub(1).map(|step| vec![step].into());
                consensus.set(name(), name()).await.unwrap();
                assert!(consensus.compare_and_set("step", previous, Some(name())).await.unwrap().applied);
            }
        }
    };
}

version!(old, released);
version!(new, current);

#[tokio::test(start_paused = true)]
async fn a_store_is_upgraded_one_node_at_a_time_and_then_changes_members() {
    let (network, directory) = (MemoryNetwork::new(1.into()), tempfile::tempdir().unwrap());
    let file = |name: u64| directory.path().join(name.to_string());
    let (mut olds, mut news, mut steps) = (Vec::new(), Vec::new(), 0..);
    for node in 1..=4 {
        olds.push(old::start(&network, &file(node), node, true).await);
    }
    for store in &olds {
        store.filled().await.unwrap();
    }
    let mut use_all = async |olds: &[old::Store], news: &[new::Store]| {
        for store in olds {
            old::step(store, steps.next().unwrap()).await;
        }
        for store in news {
            new::step(store, steps.next().unwrap()).await;
        }
    };
    for node in (1..=4).rev() {
        use_all(&olds, &news).await;
        olds.pop().unwrap().shutdown().await;
        use_all(&olds, &news).await;
        // Node 3 also loses its disk, and catches up from both versions.
        let store = new::start(&network, &file(if node == 3 { 13 } else { node }), node, false).await;
        tokio::time::timeout(Duration::from_secs(60), store.filled()).await.unwrap().unwrap();
        news.push(store);
        if node == 3 {
            let removed = news[0].remove_node(4).await;
            if crate::HAS_PROCEDURES {
                removed.unwrap();
                news[1].add_node(4).await.unwrap();
                news[0].viewed(news[1].view().epoch).await.unwrap();
            } else {
                assert!(matches!(removed, Err(current::quorum::procedure::ProcedureError::OlderRelease(_))));
            }
            // Submitted views still work.
            let joint = news[0].view().joint(news[0].view().members);
            news[0].change(joint.clone()).await.unwrap();
            news[0].change(joint.complete()).await.unwrap();
            news[0].viewed(joint.complete().epoch).await.unwrap();
        }
    }
    let joint = news[0].view().joint([2, 3, 4].map(|node| current::Member::new(node.into())));
    news[0].change(joint.clone()).await.unwrap();
    news[0].change(joint.complete()).await.unwrap();
    news[0].viewed(joint.complete().epoch).await.unwrap();
    use_all(&olds, &news).await;
    news[1].replace_node(4, 1).await.unwrap();
    use_all(&olds, &news).await;
    assert!(news.iter().all(|store| store.progress().mismatches.is_empty()));
}
