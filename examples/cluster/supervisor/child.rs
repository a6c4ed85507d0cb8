//! The supervisor's handle to a node process.

use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;

use crate::cli::{LevelName, StoreKind};
use crate::control::{Order, Report};

/// An event of a node's process.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) node: u64,
    /// The process's start number. Events of earlier processes are stale.
    pub(super) start: u32,
    pub(super) what: What,
}

#[derive(Debug)]
pub(super) enum What {
    Reported(Report),
    Exited(io::Result<ExitStatus>),
}

/// How to start a node.
#[derive(Clone, Debug)]
pub(super) struct Recipe {
    pub(super) program: PathBuf,
    pub(super) node: u64,
    pub(super) cluster: String,
    pub(super) dir: PathBuf,
    pub(super) redis_port: u16,
    pub(super) nodes: u64,
    pub(super) found: bool,
    pub(super) store: StoreKind,
    pub(super) replicas: u8,
    pub(super) level: LevelName,
    pub(super) refuse_after: Duration,
    pub(super) faulty: bool,
}

/// A started process. Dropping it closes its standard input, on which it ends by itself.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) pid: u32,
    orders: mpsc::Sender<Order>,
    kill: Arc<Notify>,
    /// Whether the process should be paused.
    halt: watch::Sender<bool>,
}

impl Process {
    /// Sends a command. A process that has exited or does not read its input misses it.
    pub(super) fn tell(&self, order: Order) {
        let _ = self.orders.try_send(order);
    }

    /// Sends SIGKILL, as the kernel's out-of-memory killer does.
    pub(super) fn kill(&self) {
        self.kill.notify_one();
    }

    /// Pauses the process with SIGSTOP, or resumes it with SIGCONT.
    pub(super) fn halt(&self, stands_still: bool) {
        self.halt.send_if_modified(|known| std::mem::replace(known, stands_still) != stands_still);
    }
}

/// Starts a process, whose events go to `events` until it has exited.
pub(super) fn start(recipe: &Recipe, start: u32, events: mpsc::Sender<Event>) -> io::Result<Process> {
    let mut command = Command::new(&recipe.program);
    command.arg("node").arg("--id").arg(recipe.node.to_string());
    command.arg("--cluster").arg(&recipe.cluster).arg("--dir").arg(&recipe.dir);
    command.arg("--redis-port").arg(recipe.redis_port.to_string());
    command.arg("--nodes").arg(recipe.nodes.to_string()).arg("--store").arg(recipe.store.to_string());
    command.arg("--replicas").arg(recipe.replicas.to_string()).arg("--level").arg(recipe.level.to_string());
    command.arg("--refuse-after").arg(recipe.refuse_after.as_millis().to_string());
    command.args(recipe.found.then_some("--found")).args(recipe.faulty.then_some("--faulty"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    // Leave the terminal's process group, so that Ctrl-C reaches only the supervisor, which stops the nodes
    // gracefully.
    command.process_group(0);
    let mut child = command.spawn()?;
    let missing = || io::Error::other("cannot open a pipe to the node process");
    let stdin = child.stdin.take().ok_or_else(missing)?;
    let stdout = BufReader::new(child.stdout.take().ok_or_else(missing)?).lines();
    let pid = child.id().ok_or_else(|| io::Error::other("the node process has no PID"))?;
    let (sender, orders) = mpsc::channel(ORDERS_MAX);
    let kill = Arc::new(Notify::new());
    let (halt, halted) = watch::channel(false);
    let keeper = Keeper { node: recipe.node, start, child, stdin: Some(stdin), halted, events };
    tokio::spawn(keeper.run(stdout, orders, kill.clone()));
    Ok(Process { pid, orders: sender, kill, halt })
}

struct Keeper {
    node: u64,
    start: u32,
    child: Child,
    stdin: Option<ChildStdin>,
    halted: watch::Receiver<bool>,
    events: mpsc::Sender<Event>,
}

impl Keeper {
    async fn run(
        mut self,
        mut stdout: Lines<BufReader<ChildStdout>>,
        mut orders: mpsc::Receiver<Order>,
        kill: Arc<Notify>,
    ) {
        let mut reading = true;
        let exited = loop {
            tokio::select! {
                exited = self.child.wait() => break exited,
                line = stdout.next_line(), if reading => match line {
                    Ok(Some(line)) => {
                        if let Some(report) = Report::from_line(&line) {
                            self.send(What::Reported(report)).await;
                        }
                    }
                    Ok(None) | Err(_) => reading = false,
                },
                // The process may have just exited, which the next iteration notices.
                () = kill.notified() => drop(self.child.start_kill()),
                Ok(()) = self.halted.changed() => self.signal(),
                order = orders.recv(), if self.stdin.is_some() => match order {
                    Some(order) => self.tell(&order).await,
                    // The handle was dropped. Closing standard input ends the process.
                    None => self.stdin = None,
                },
            }
        };
        self.send(What::Exited(exited)).await;
    }

    /// Only this task waits for the child, so its process ID cannot have been reused.
    fn signal(&mut self) {
        let signal = if *self.halted.borrow_and_update() { Signal::STOP } else { Signal::CONT };
        let pid = self.child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        if let Some(Err(error)) = pid.map(|pid| kill_process(pid, signal)) {
            tracing::warn!(node = self.node, %error, "a signal");
        }
    }

    /// A command is dropped if the process does not read it within a second. Such a process is killed
    /// eventually.
    async fn tell(&mut self, order: &Order) {
        if let Some(stdin) = &mut self.stdin {
            let line = order.to_line() + "\n";
            let _ = timeout(TELL_TIMEOUT, stdin.write_all(line.as_bytes())).await;
        }
    }

    async fn send(&self, what: What) {
        // An error means that the supervisor has stopped.
        let _ = self.events.send(Event { node: self.node, start: self.start, what }).await;
    }
}

/// The maximum number of queued commands per process. Further ones are dropped.
const ORDERS_MAX: usize = 64;
const TELL_TIMEOUT: Duration = Duration::from_secs(1);
