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

/// What happens to a process.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) node: u64,
    /// The process that it happened to, counted over all of the node's: news of an earlier one are stale.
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
    /// Whether it shall stand still.
    halt: watch::Sender<bool>,
}

impl Process {
    /// Passes an order on. One that has exited or doesn't read its orders won't hear of it.
    pub(super) fn tell(&self, order: Order) {
        let _ = self.orders.try_send(order);
    }

    /// SIGKILL: what the kernel does to a process when memory runs out.
    pub(super) fn kill(&self) {
        self.kill.notify_one();
    }

    /// SIGSTOP, and SIGCONT: a process that stands still without knowing of it.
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
    // Out of the terminal's group: Ctrl-C is for the parent, which then ends its nodes in order.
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
                // It may have exited a moment ago; then the next turn learns so.
                () = kill.notified() => drop(self.child.start_kill()),
                Ok(()) = self.halted.changed() => self.signal(),
                order = orders.recv(), if self.stdin.is_some() => match order {
                    Some(order) => self.tell(&order).await,
                    // The parent has lost interest, and the process ends with its standard input.
                    None => self.stdin = None,
                },
            }
        };
        self.send(What::Exited(exited)).await;
    }

    /// The child is waited for here alone, so its number is still its own.
    fn signal(&mut self) {
        let signal = if *self.halted.borrow_and_update() { Signal::STOP } else { Signal::CONT };
        let pid = self.child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        if let Some(Err(error)) = pid.map(|pid| kill_process(pid, signal)) {
            tracing::warn!(node = self.node, %error, "a signal");
        }
    }

    /// A process that doesn't read its orders for a second will not be told; it is killed in the end.
    async fn tell(&mut self, order: &Order) {
        if let Some(stdin) = &mut self.stdin {
            let line = order.to_line() + "\n";
            let _ = timeout(TELL_TIMEOUT, stdin.write_all(line.as_bytes())).await;
        }
    }

    async fn send(&self, what: What) {
        // Nobody listens any more when the whole supervisor is gone.
        let _ = self.events.send(Event { node: self.node, start: self.start, what }).await;
    }
}

/// How many orders may wait for a process; more are not passed on.
const ORDERS_MAX: usize = 64;
const TELL_TIMEOUT: Duration = Duration::from_secs(1);
