//! Three processes on redb and TCP are killed, frozen and wiped under remote clients.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::Rng;
use quorate_kv::{Config, Handle, Keys, Kv, Log, Member, ServerConfig, Store};
use quorate_net::Endpoint;

use crate::workload::Workload;

const MEMBER: &str = "QUORATE_KV_MEMBER";

/// The test runs itself for each member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn histories_and_watches_survive_killed_frozen_and_wiped_processes() {
    if let Ok(role) = std::env::var(MEMBER) {
        serve(&role).await;
    }
    let seed = std::env::var("QUORATE_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("QUORATE_SEED={seed}");
    let (mut rng, directory) = (Rng::from_seed(seed), tempfile::tempdir().unwrap());
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = listeners.map(|listener| listener.local_addr().unwrap().to_string()).join(",");
    let start = |at: usize| Some(Process::start(directory.path(), at, &addresses));
    let mut processes = [0, 1, 2].map(start);
    let clients =
        [(); 6].map(|()| Kv::connect(Arc::new(Endpoint::client(1.into()).unwrap()), &addresses).unwrap());
    let (workload, admin) =
        (Workload::start(&clients, &mut rng, Duration::from_millis(4)), clients[0].admin());
    for round in 0..12 {
        workload.progress(100).await;
        while !admin.health().await.is_ok_and(|members| members.iter().all(|member| member.problem.is_none()))
        {
            workload.progress(20).await;
        }
        let leader =
            admin.members().await.ok().and_then(|members| members.leader).filter(|_| rng.index(4) > 0);
        let at = leader.map_or(rng.index(3), |leader| leader.get() as usize - 1);
        println!("fault {} at node {}", round % 4, at + 1);
        match round % 4 {
            0 => {
                processes[at].as_ref().unwrap().signal("STOP");
                workload.progress(200).await;
                processes[at].as_ref().unwrap().signal("CONT");
            }
            1 => {
                drop(processes);
                processes = [0, 1, 2].map(start);
            }
            kind => {
                processes[at] = None;
                if kind == 3 {
                    std::fs::remove_dir_all(directory.path().join((at + 1).to_string())).unwrap();
                }
                workload.progress(300).await;
                processes[at] = start(at);
            }
        }
    }
    let (entries, revision) = workload.check(&clients[0]).await;
    assert_eq!(clients[1].scan(Keys::all()).at(revision).all().await.unwrap(), entries);
    println!("{revision} revisions");
}

async fn serve(role: &str) -> ! {
    let (id, addresses) = role.split_once(' ').unwrap();
    let (directory, id, addresses) =
        (Path::new(id), id.parse::<u64>().unwrap(), Vec::from_iter(addresses.split(',')));
    let transport =
        Arc::new(Endpoint::builder(1.into(), id.into()).bind(addresses[id as usize - 1]).await.unwrap());
    let (log, store) =
        (Log::open(directory.join("log")).unwrap(), Store::open(directory.join("store"), 1 << 20).unwrap());
    let mut config = Config::new(id).members((1u64..).zip(addresses));
    (config.snapshot_after_entries, config.snapshot_keep_entries, config.feed_bytes_max) =
        (Some(150), 20, 20_000);
    let member = Member::start_with(config, log, transport, store, ServerConfig::default().with_admin())
        .await
        .unwrap();
    panic!("{}", member.stopped().await);
}

/// Dropping it sends SIGKILL.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    fn start(directory: &Path, at: usize, addresses: &str) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--include-ignored", "--nocapture", "processes::"])
            .env(MEMBER, format!("{} {addresses}", at + 1));
        Self(command.current_dir(directory).stdout(Stdio::null()).spawn().unwrap())
    }

    fn signal(&self, name: &str) {
        assert!(
            Command::new("sh")
                .args(["-c", &format!("kill -{name} {}", self.0.id())])
                .status()
                .unwrap()
                .success()
        );
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
