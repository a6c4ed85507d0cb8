//! Clients that write and read all the time, never retry, and check each answer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::balancer::Balancer;
use super::http::{Client, until};

/// The routes that the clients use. Each variant includes the earlier ones.
#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
pub(super) enum Features {
    #[default]
    Links,
    Flags,
    Hits,
}

pub(super) struct Load {
    state: Arc<Mutex<State>>,
    visitors: JoinSet<()>,
}

#[derive(Default)]
struct State {
    features: Features,
    /// The rounds that each client has finished.
    rounds: [usize; CLIENTS],
    /// For each client, the answer that each path must give after the client's acknowledged writes.
    expected: [BTreeMap<String, String>; CLIENTS],
    failures: Vec<String>,
    paused_writes: usize,
    is_pause_over: bool,
    is_finished: bool,
}

impl Load {
    pub(super) fn start(balancer: &Balancer) -> Self {
        let state = Arc::<Mutex<State>>::default();
        let visitors = JoinSet::from_iter((0..CLIENTS).map(|number| {
            Visitor { number, client: Client::new(), balancer: balancer.clone(), state: Arc::clone(&state) }
                .run()
        }));
        Self { state, visitors }
    }

    pub(super) async fn use_features(&self, features: Features) {
        self.state().features = features;
        self.progress().await;
    }

    /// Waits until each client has begun and finished a further round, and checks that no request has failed.
    pub(super) async fn progress(&self) {
        let before = self.state().rounds;
        let has_progressed =
            async || self.state().rounds.iter().zip(before).all(|(now, then)| *now >= then + 2);
        until("all clients are served", has_progressed).await;
        assert_no_failure(&self.state);
    }

    pub(super) fn paused_writes(&self) -> usize {
        self.state().paused_writes
    }

    pub(super) fn forbid_paused_writes(&self) {
        self.state().is_pause_over = true;
    }

    /// The numbers of flags and of counters.
    pub(super) fn stored(&self) -> (usize, usize) {
        let state = self.state();
        let paths = state.expected.iter().flat_map(BTreeMap::keys);
        let count = |prefix| paths.clone().filter(|path| path.starts_with(prefix)).count();
        (count("/flags/"), count("/hits/"))
    }

    /// Ends the writes. Each client then reads all that it has ever written.
    pub(super) async fn finish_and_read_all(self) {
        self.state().is_finished = true;
        self.visitors.join_all().await;
        assert_no_failure(&self.state);
        let state = self.state.lock().unwrap();
        let paths: usize = state.expected.iter().map(BTreeMap::len).sum();
        println!("read {paths} links, flags and counters; {} writes met the pause", state.paused_writes);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

fn assert_no_failure(state: &Mutex<State>) {
    let failures = state.lock().unwrap().failures.clone();
    assert!(failures.is_empty(), "{failures:#?}");
}

/// One client. No other client writes its links, flags and counters, so it knows each right answer.
struct Visitor {
    number: usize,
    client: Client,
    balancer: Balancer,
    state: Arc<Mutex<State>>,
}

impl Visitor {
    async fn run(self) {
        let mut round = 0;
        while !self.state().is_finished {
            let features = self.state().features;
            self.use_link(round).await;
            if features >= Features::Flags {
                self.use_flag(round).await;
            }
            if features >= Features::Hits {
                self.use_counter(round).await;
            }
            round += 1;
            self.state().rounds[self.number] = round;
            sleep(ROUND_INTERVAL).await;
        }
        let paths = Vec::from_iter(self.state().expected[self.number].keys().cloned());
        for path in paths {
            self.read(&path).await;
        }
    }

    async fn use_link(&self, round: usize) {
        let target = format!("https://example.org/{}/{round}", self.number);
        if let Some(code) = self.write("POST", "/links", &target).await {
            let path = format!("/links/{code}");
            let earlier = self.state().expected[self.number].insert(path.clone(), target);
            assert_eq!(earlier, None, "two links have the code {code}");
            self.read(&path).await;
        }
    }

    /// Each flag is set twice.
    async fn use_flag(&self, round: usize) {
        let (path, value) = (format!("/flags/{}-{}", self.number, round / 2), round.to_string());
        if self.write("PUT", &path, &value).await.is_some() {
            self.state().expected[self.number].insert(path.clone(), value);
            self.read(&path).await;
        } else {
            self.read_any("/flags/", round).await;
        }
    }

    async fn use_counter(&self, round: usize) {
        let path = format!("/hits/{}-{}", self.number, round % COUNTERS);
        if self.write("POST", &path, "").await.is_some() {
            let count = self.expected(&path).map_or(0, |count| count.parse::<u64>().unwrap());
            self.state().expected[self.number].insert(path.clone(), (count + 1).to_string());
            self.read(&path).await;
        } else {
            self.read_any("/hits/", round).await;
        }
    }

    /// Returns `None` if the write was not acknowledged. That is a failure, except for the pause's refusal.
    async fn write(&self, method: &str, path: &str, body: &str) -> Option<String> {
        let failure = match self.send(method, path, body).await {
            Ok(answer) => return Some(answer),
            Err(failure) => failure,
        };
        let mut state = self.state();
        if failure.ends_with("writes are paused") && !state.is_pause_over {
            state.paused_writes += 1;
        } else {
            state.failures.push(failure);
        }
        None
    }

    /// Keeps the reads going while the writes are paused.
    async fn read_any(&self, prefix: &str, round: usize) {
        let mut paths = Vec::from_iter(self.state().expected[self.number].keys().cloned());
        paths.retain(|path| path.starts_with(prefix));
        if let Some(path) = paths.iter().cycle().nth(round) {
            self.read(path).await;
        }
    }

    async fn read(&self, path: &str) {
        let expected = self.expected(path).unwrap();
        match self.send("GET", path, "").await {
            Ok(answer) if answer == expected => {}
            Ok(answer) => self.state().failures.push(format!("GET {path}: {answer} instead of {expected}")),
            Err(failure) => self.state().failures.push(failure),
        }
    }

    async fn send(&self, method: &str, path: &str, body: &str) -> Result<String, String> {
        let address = self.balancer.pick().ok_or_else(|| format!("{method} {path}: no process is ready"))?;
        self.client.send(address, method, path, body).await
    }

    fn expected(&self, path: &str) -> Option<String> {
        self.state().expected[self.number].get(path).cloned()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

const CLIENTS: usize = 4;
/// The counters of each client.
const COUNTERS: usize = 16;
/// Paces a client, so that the test leaves processor time for the service.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);
