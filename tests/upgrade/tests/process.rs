//! One running `upgrade-node`, of either release.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::{Mutex as AsyncMutex, oneshot};
use tokio::time::timeout;

use crate::protocol::{Answer, Failure, Request, Settings};
use crate::wait::{PATIENCE, until};

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Release {
    Last,
    Current,
}

impl Release {
    /// The path of one of this release's programs.
    pub(crate) fn program(self, name: &str) -> PathBuf {
        match self {
            Self::Last => {
                let folder =
                    std::env::var_os("QUORATE_RELEASED").expect("`.ci/run upgrade` sets QUORATE_RELEASED");
                PathBuf::from(folder).join(name)
            }
            Self::Current => PathBuf::from(env!("CARGO_BIN_EXE_upgrade-node")).with_file_name(name),
        }
    }
}

/// The requests without an answer, by number. It is `None` once the process has ended.
type Pending = Mutex<Option<BTreeMap<u64, oneshot::Sender<Answer>>>>;

pub(crate) struct Process {
    pub(crate) name: String,
    child: AsyncMutex<Child>,
    input: AsyncMutex<Option<ChildStdin>>,
    pending: Arc<Pending>,
    requests: AtomicU64,
    may_end: AtomicBool,
}

impl Process {
    pub(crate) fn spawn(name: &str, release: Release, settings: &Settings, log: File) -> Arc<Self> {
        let mut child = Command::new(release.program("upgrade-node"))
            .arg(json!(settings).to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let pending = Arc::new(Mutex::new(Some(BTreeMap::new())));
        tokio::spawn(deliver_answers(child.stdout.take().unwrap(), Arc::clone(&pending)));
        Arc::new(Self {
            name: format!("{name} ({release:?})"),
            input: AsyncMutex::new(child.stdin.take()),
            child: AsyncMutex::new(child),
            pending,
            requests: AtomicU64::new(0),
            may_end: AtomicBool::new(false),
        })
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, request: &Request) -> Answer<T> {
        match timeout(PATIENCE, self.exchange(request)).await {
            Ok(Some(answer)) => Ok(serde_json::from_value(answer?).unwrap()),
            Ok(None) if self.may_end.load(Ordering::Relaxed) => Err(Failure::Unknown("stopped".to_owned())),
            Ok(None) => Err(Failure::Wrong(format!("{} has ended by itself", self.name))),
            Err(_) => Err(Failure::Wrong(format!("{} does not answer {request:?}", self.name))),
        }
    }

    /// Returns `None` if the process ends first.
    async fn exchange(&self, request: &Request) -> Option<Answer> {
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        self.pending.lock().unwrap().as_mut()?.insert(number, sender);
        let line = format!("{}\n", json!([number, request]));
        self.input.lock().await.as_mut()?.write_all(line.as_bytes()).await.ok()?;
        answer.await.ok()
    }

    /// Repeats a request until it succeeds.
    pub(crate) async fn insist<T: DeserializeOwned>(&self, request: Request) -> T {
        until(&format!("{request:?} on {}", self.name), async || self.ask(&request).await).await
    }

    /// Repeats a request until it gets this answer.
    pub(crate) async fn until_answer<T>(&self, request: Request, expected: &T)
    where
        T: DeserializeOwned + PartialEq + std::fmt::Debug,
    {
        let what = format!("{expected:?} for {request:?} on {}", self.name);
        until(&what, async || match self.ask::<T>(&request).await? {
            answer if answer == *expected => Ok(()),
            answer => Err(Failure::NotDone(format!("{answer:?}"))),
        })
        .await;
    }

    pub(crate) async fn stop(&self) {
        self.may_end.store(true, Ordering::Relaxed);
        self.input.lock().await.take();
        let status = self.exit_status().await;
        assert!(status.success(), "{} has stopped with {status}", self.name);
    }

    /// Sends SIGKILL.
    pub(crate) async fn kill(&self) {
        self.may_end.store(true, Ordering::Relaxed);
        self.child.lock().await.start_kill().unwrap();
        let status = self.exit_status().await;
        assert_eq!(status.code(), None, "{} had ended by itself", self.name);
    }

    async fn exit_status(&self) -> ExitStatus {
        let ended = timeout(PATIENCE, self.child.lock().await.wait()).await;
        ended.unwrap_or_else(|_| panic!("{} does not stop", self.name)).unwrap()
    }
}

async fn deliver_answers(output: ChildStdout, pending: Arc<Pending>) {
    let mut lines = BufReader::new(output).lines();
    // A killed process can leave half a line.
    while let Ok(Some(line)) = lines.next_line().await
        && let Ok((number, answer)) = serde_json::from_str::<(u64, Answer)>(&line)
    {
        let sender = pending.lock().unwrap().as_mut().and_then(|pending| pending.remove(&number));
        drop(sender.unwrap().send(answer));
    }
    pending.lock().unwrap().take();
}
