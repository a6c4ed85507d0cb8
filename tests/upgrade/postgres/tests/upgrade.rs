//! A process of the last release beside a current one, on one database.

use std::cell::Cell;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use quorate_test_support::postgres::Server;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// Only a failing test waits this long, so it allows for a busy machine.
const PATIENCE: Duration = Duration::from_secs(300);

struct Process {
    child: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn spawn(program: &Path, server: &Server, name: &str) -> Self {
        let mut command = Command::new(program);
        command.arg(server.url()).arg(name).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().expect("the program starts");
        let answers = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        Self { child, answers }
    }

    async fn ask(&mut self, request: &str) -> String {
        let input = self.child.stdin.as_mut().expect("it is piped");
        input.write_all(format!("{request}\n").as_bytes()).await.expect("the process runs");
        match timeout(PATIENCE, self.answers.next_line()).await {
            Ok(Ok(Some(answer))) => answer,
            failure => panic!("no answer to {request:?}: {failure:?}"),
        }
    }
}

#[tokio::test]
#[ignore = "needs the release's program"]
async fn a_rolling_upgrade_keeps_a_released_process_working_also_after_its_restart() {
    let folder =
        std::env::var("QUORATE_RELEASED").expect("`.ci/run postgres_versions` sets QUORATE_RELEASED");
    let released = Path::new(&folder).join("upgrade-postgres");
    let server = Server::start();
    let mut old = Process::spawn(&released, &server, "old");
    let mut jobs = 0;
    while jobs < 50 {
        do_own_job(&mut old, &mut jobs).await;
    }

    // The current process migrates the schema when it starts, while the released one goes on working.
    let mut new = Process::spawn(Path::new(env!("CARGO_BIN_EXE_upgrade-postgres")), &server, "new");
    let has_started = Cell::new(false);
    let start = async {
        new.ask("count").await;
        has_started.set(true);
    };
    let work = async {
        while !has_started.get() {
            do_own_job(&mut old, &mut jobs).await;
        }
    };
    tokio::join!(start, work);
    exchange_jobs(&mut old, &mut new, &mut jobs).await;

    drop(old);
    let mut restarted = Process::spawn(&released, &server, "restarted");
    exchange_jobs(&mut restarted, &mut new, &mut jobs).await;
    assert_eq!(restarted.ask("conform").await, "[]");
}

async fn do_own_job(process: &mut Process, jobs: &mut u64) {
    let job = process.ask(&format!("publish {jobs}")).await;
    assert_eq!(process.ask("work").await, job);
    *jobs += 1;
}

/// Each process does the other's jobs, and then both compete for jobs.
async fn exchange_jobs(old: &mut Process, new: &mut Process, jobs: &mut u64) {
    for _ in 0..25 {
        let job = old.ask(&format!("publish {jobs}")).await;
        assert_eq!(new.ask("work").await, job);
        let job = new.ask(&format!("publish {}", *jobs + 1)).await;
        assert_eq!(old.ask("work").await, job);

        let requests = [2, 3].map(|offset| format!("publish {}", *jobs + offset));
        let (first, second) = tokio::join!(old.ask(&requests[0]), new.ask(&requests[1]));
        let done = tokio::join!(old.ask("work"), new.ask("work"));
        assert!(done == (first.clone(), second.clone()) || done == (second, first), "{done:?}");
        *jobs += 4;
    }
    for process in [old, new] {
        assert_eq!(process.ask("count").await, format!("events={jobs} waiting=0"));
    }
}
