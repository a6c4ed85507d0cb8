//! Invalid settings, and tests that could check nothing.

use quorate_harness::raft::Node;
use quorate_harness::{Error, Harness, Machine, Service, ServiceError};

use crate::apps::{NONE, bank, scheduler};

fn rejected<S: Machine>(harness: Harness<S>) -> String {
    match harness.run() {
        Err(Error::Config(error)) => error.field().to_owned(),
        other => panic!("it was accepted: {other:?}"),
    }
}

#[test]
fn an_invalid_setting_is_named() {
    let (bank, next) = (bank::direct::<NONE>, scheduler::next::<NONE>);
    assert_eq!(rejected(bank().seeds(3..3)), "seeds");
    assert_eq!(rejected(bank().nodes(2)), "nodes");
    assert_eq!(rejected(bank().calls(0)), "calls");
    assert_eq!(rejected(bank().configure(|config| config.reads_max = 0)), "configure.reads_max");
    assert_eq!(rejected(bank().configure(|config| config.group = 1)), "configure.group");
    assert_eq!(rejected(next().upgrade_to(next()).upgrade_to(next())), "upgrade_to");
    let threaded = next().configure(|config| config.apply_on_thread = true);
    assert_eq!(rejected(next().upgrade_to(threaded)), "upgrade_to.configure.apply_on_thread");
}

#[test]
fn a_test_in_which_no_call_succeeds_does_not_pass() {
    struct Closed;
    impl<S: Machine> Service<S> for Closed {
        async fn command(&self, _: &Node<S>, _: S::Command) -> Result<S::Response, ServiceError> {
            Err(ServiceError::not_done("closed today"))
        }

        async fn query(&self, _: &Node<S>, _: S::Query) -> Result<S::Answer, ServiceError> {
            Err(ServiceError::not_done("closed today"))
        }
    }
    let error = bank::direct::<NONE>().service(|_, _| Closed).seeds(0..2).calls(2).run().unwrap_err();
    assert_eq!(
        error.to_string(),
        "2 of 2 runs checked nothing; in the first, no call succeeded: closed today"
    );
}

#[test]
fn a_test_in_which_only_the_queries_succeed_does_not_pass() {
    struct ReadOnly;
    impl<S: Machine> Service<S> for ReadOnly {
        async fn command(&self, _: &Node<S>, _: S::Command) -> Result<S::Response, ServiceError> {
            Err(ServiceError::not_done("read only"))
        }
    }
    let error = bank::direct::<NONE>().service(|_, _| ReadOnly).seeds(0..2).run().unwrap_err();
    assert!(matches!(&error, Error::Untested { what, .. } if what == "Transfer command"), "{error}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_cluster_that_makes_no_progress_fails() {
    let hour = std::time::Duration::from_secs(3600);
    let harness = bank::direct::<NONE>().calls(1).configure(move |config| {
        (config.election_timeout_min, config.election_timeout_max) = (hour, 2 * hour);
        config.disk_stall_max = 2 * hour;
    });
    crate::assert_found(
        harness.seeds(0..1),
        "the cluster forms",
        &["no progress for 30s", "node 1: NoLeader"],
    );
}

#[tokio::test]
async fn it_runs_inside_an_async_test() {
    assert_eq!(bank::direct::<NONE>().seeds(0..1).calls(3).run().unwrap().seeds, 1);
}
