//! The files of the guide's tutorial, which `build.rs` takes from the page. Each module `stock` stands for
//! the reader's library.

#![expect(unreachable_pub, reason = "the reader's library is a module here")]

macro_rules! include_block {
    ($name:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $name));
    };
}

/// The files that the reader builds with both versions of the library.
macro_rules! common_files {
    () => {
        #[expect(dead_code, reason = "the program is only compiled")]
        mod program {
            use super::stock;
            include_block!("main.rs");
        }

        mod failover {
            use super::stock;
            include_block!("failover.rs");
        }
    };
}

mod version_0 {
    pub mod stock {
        include_block!("version_0.rs");
    }

    common_files!();
}

mod version_1 {
    pub mod stock {
        include_block!("version_1.rs");
    }

    common_files!();

    mod upgrade {
        use quorate::cluster::TestCluster;

        use super::stock;
        use crate::version_0::stock as old;
        include_block!("upgrade.rs");

        #[tokio::test(start_paused = true)]
        async fn version_1_reads_a_backup_of_version_0() {
            // The page's test reads a relative path. The other tests use only absolute paths.
            let project = tempfile::tempdir().unwrap();
            std::env::set_current_dir(project.path()).unwrap();
            std::fs::create_dir("tests").unwrap();

            let cluster = TestCluster::start(1, old::start).await.unwrap();
            let node = cluster.app(cluster.leader().await.unwrap());
            node.propose(old::Command::Add { name: "bolt".into(), count: 5 }).await.unwrap();
            node.backup_to("tests/version-0.backup").await.unwrap();

            version_1_takes_over_the_data_of_version_0().unwrap();
        }
    }

    mod handlers {
        use quorate::cluster::TestCluster;

        use super::stock;
        include_block!("handlers.rs");

        #[tokio::test(start_paused = true)]
        async fn the_handlers_answer_on_a_follower() {
            let cluster = TestCluster::start(3, stock::start).await.unwrap();
            let leader = cluster.leader().await.unwrap();
            let follower = cluster.numbers().into_iter().find(|number| *number != leader).unwrap();
            let node = cluster.app(follower);
            node.propose(Command::Add { name: "bolt".into(), count: 5 }).await.unwrap();

            assert_eq!(take(node, "bolt".into(), 3).await, (200, "2 left".into()));
            assert_eq!(take(node, "bolt".into(), 3).await, (409, "too few".into()));
            assert_eq!(count(node, "bolt".into()).await, (200, "2".into()));
            assert_eq!(count(node, "nut".into()).await, (404, "no such item".into()));
        }
    }
}
