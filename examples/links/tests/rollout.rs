//! Rolls each step out on three processes, while clients send requests through a load balancer.

mod balancer;
mod database;
mod deployment;
mod http;
mod load;

use std::fs;

use tokio::time::Instant;

use self::balancer::Balancer;
use self::database::Database;
use self::deployment::Deployment;
use self::http::{Client, until};
use self::load::{Features, Load};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_step_rolls_out_without_a_failed_request_and_all_data_arrives() {
    let database = Database::start().await;
    let mut old = Deployment::new("links", &database);
    let mut new = Deployment::new("links-cluster", &database);
    let balancer = Balancer::start(old.targets("plain"), new.targets("cluster"));
    old.start_all("plain", &balancer).await;
    let load = Load::start(&balancer);

    roll(&mut old, "resilience", &balancer, &load).await;
    database.fail_some_repeatable_requests();

    roll(&mut old, "ring", &balancer, &load).await;
    until_one_process_caches_a_link(&old, &database).await;

    roll(&mut old, "clocks", &balancer, &load).await;

    roll(&mut old, "raft", &balancer, &load).await;
    old.admin("init").await;
    load.use_features(Features::Flags).await;

    roll(&mut old, "quorum", &balancer, &load).await;
    old.admin("init").await;
    load.use_features(Features::Hits).await;
    // The first rollout had no counters to keep available.
    roll(&mut old, "quorum", &balancer, &load).await;

    move_to_cluster(&mut old, &mut new, &balancer, &load).await;
    roll(&mut new, "cluster", &balancer, &load).await;
    until_one_process_caches_a_link(&new, &database).await;

    load.finish_and_read_all().await;
    assert!(database.failures() > 0, "the service had nothing to retry");
}

/// Replaces one process at a time, and waits until each replacement has served requests.
async fn roll(deployment: &mut Deployment, step: &str, balancer: &Balancer, load: &Load) {
    let began = Instant::now();
    for node in 0..3 {
        deployment.terminate(node).await;
        deployment.start(node, step);
        balancer.until_in_service(deployment.address(node)).await;
        load.progress().await;
    }
    println!("rolled out `{step}` in {:.1?}", began.elapsed());
}

/// Follows the chapter's procedure. The old processes serve reads until the balancer has switched.
async fn move_to_cluster(old: &mut Deployment, new: &mut Deployment, balancer: &Balancer, load: &Load) {
    let (client, folder) = (Client::new(), old.path("move"));
    let began = Instant::now();
    for node in 0..3 {
        client.send(old.address(node), "PUT", "/pause", "").await.unwrap();
    }
    fs::create_dir(&folder).unwrap();
    old.admin("backup move/flags.backup --group 0").await;
    old.admin("quorum backup move/hits.backup --whole-store").await;
    let backed_up = began.elapsed();

    fs::rename(folder, new.path("move")).unwrap();
    new.admin("restore move node-0/cluster --yes").await;
    new.start_all("cluster", balancer).await;
    let started = began.elapsed();
    new.admin("wait --timeout 90s").await;
    until("a write has met the pause", async || load.paused_writes() > 0).await;
    balancer.switch_to_new();
    let (flags, counters) = load.stored();
    println!(
        "writes paused for {:.1?} with {flags} flags and {counters} counters: backups {backed_up:.1?}, restore and \
         start {:.1?}, wait {:.1?}",
        began.elapsed(),
        started - backed_up,
        began.elapsed() - started,
    );

    // Afterwards no request is in flight on an old process.
    load.progress().await;
    old.kill_all().await;
    load.forbid_paused_writes();
}

/// All processes agree on an owner only once each of them knows that the others are up.
async fn until_one_process_caches_a_link(deployment: &Deployment, database: &Database) {
    let client = Client::new();
    until("three processes read a link from the database once", async || {
        let code = client.send(deployment.address(0), "POST", "/links", "https://example.org").await.unwrap();
        for node in 0..3 {
            client.send(deployment.address(node), "GET", &format!("/links/{code}"), "").await.unwrap();
        }
        database.reads_of(&code) == 1
    })
    .await;
}
