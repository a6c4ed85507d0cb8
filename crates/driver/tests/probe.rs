//! A core and a host that record what the driver does.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use quorate_driver::{Builder, Context, Core, Driver, Host, StopReason, Storage, Time};
use tokio::sync::oneshot::Sender;

#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    pub(crate) fn push(&self, line: impl Into<String>) {
        self.0.lock().expect("no panic under the lock").push(line.into());
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().expect("no panic under the lock"))
    }
}

pub(crate) enum Input {
    Note(&'static str),
    /// Becomes an output, and then a storage job.
    Store(&'static str),
    Wake(Time),
    Timer,
}

#[derive(Default)]
pub(crate) struct Probe {
    log: Log,
    deadline: Option<Time>,
    jobs: VecDeque<&'static str>,
}

impl Core for Probe {
    type Input = Input;
    type Output = &'static str;

    fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::Note("poison") => panic!("poisoned core"),
            Input::Note(note) => self.log.push(note),
            Input::Store(job) => self.jobs.push_back(job),
            Input::Wake(at) => self.deadline = Some(at),
            Input::Timer => {
                self.deadline = None;
                self.log.push(format!("timer at {:?}", now - Time::ZERO));
            }
        }
    }

    fn poll(&mut self) -> Option<&'static str> {
        self.jobs.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    fn fingerprint(&self) -> u64 {
        0
    }
}

pub(crate) enum Request {
    Input(Input),
    Priority(&'static str),
    AtEndOfTurn(Input),
    /// Asks how many turns have ended.
    Turns(Sender<u64>),
    /// Gets no reply, unless it is rejected.
    Hold(Sender<&'static str>),
    /// Makes a shutdown last until the output "stop", and the host's close hang.
    Linger,
}

#[derive(Default)]
pub(crate) struct ProbeHost {
    log: Log,
    turns: u64,
    held: Vec<Sender<&'static str>>,
    at_end: Option<Input>,
    lingers: bool,
}

impl Host for ProbeHost {
    type Core = Probe;
    type Request = Request;
    type Job = &'static str;
    type Error = &'static str;

    fn timer() -> Input {
        Input::Timer
    }

    fn is_priority(request: &Request) -> bool {
        matches!(request, Request::Priority(_))
    }

    fn request(&mut self, request: Request, cx: &mut Context<'_, Self>) {
        match request {
            Request::Input(input) => cx.handle(input),
            Request::Priority(note) => cx.handle(Input::Note(note)),
            Request::AtEndOfTurn(input) => self.at_end = Some(input),
            Request::Turns(reply) => _ = reply.send(self.turns),
            Request::Hold(reply) if reply.is_closed() => self.log.push("caller gone"),
            Request::Hold(reply) => self.held.push(reply),
            Request::Linger => self.lingers = true,
        }
    }

    fn output(&mut self, job: &'static str, cx: &mut Context<'_, Self>) {
        if job == "stop" { cx.stop(StopReason::Shutdown) } else { cx.submit(job) }
    }

    fn tick(&mut self, cx: &mut Context<'_, Self>) {
        self.log.push(format!("tick at {:?}", cx.now() - Time::ZERO));
    }

    fn end_turn(&mut self, cx: &mut Context<'_, Self>) {
        self.turns += 1;
        assert!(self.turns < 1_000, "the driver spins");
        if let Some(input) = self.at_end.take() {
            cx.handle(input);
        }
        cx.defer(1);
        if self.turns % 2 == 0 {
            cx.free_buffers();
        }
    }

    fn is_deferred(input: &Input, key: u64) -> bool {
        matches!((input, key), (Input::Note("deferred"), 1))
    }

    fn shutdown(&mut self, cx: &mut Context<'_, Self>) {
        self.log.push("shutdown");
        if !self.lingers {
            cx.stop(StopReason::Shutdown);
        }
    }

    fn reject(request: Request) {
        if let Request::Hold(reply) = request {
            let _ = reply.send("rejected");
        }
    }

    async fn close(self, _: &StopReason<&'static str>) {
        if self.lingers {
            std::future::pending().await
        }
    }
}

/// Completes each job with a note of the same name.
pub(crate) struct Disk {
    pub(crate) log: Log,
    pub(crate) blocks: bool,
    /// The job "wait" signals on the first channel, then blocks on the second.
    pub(crate) gate: Option<(Sender<()>, std::sync::mpsc::Receiver<()>)>,
}

impl Storage<ProbeHost> for Disk {
    fn run(
        &mut self,
        jobs: impl Iterator<Item = &'static str>,
        mut complete: impl FnMut(Input),
    ) -> Result<(), &'static str> {
        let jobs = Vec::from_iter(jobs);
        self.log.push(jobs.join("+"));
        for job in jobs {
            match job {
                "fail" => return Err("disk full"),
                "panic" => panic!("poisoned disk"),
                "wait" => {
                    let (entered, resume) = self.gate.take().expect("a gate");
                    let _ = entered.send(());
                    let _ = resume.recv();
                }
                _ => complete(Input::Note(job)),
            }
        }
        Ok(())
    }

    fn blocks(&self) -> bool {
        self.blocks
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.log.push("dropped");
    }
}

pub(crate) fn start_on(
    builder: Builder<ProbeHost>,
    disk: impl Storage<ProbeHost>,
) -> (Driver<ProbeHost>, Log) {
    let log = Log::default();
    let core = Probe { log: log.clone(), ..Probe::default() };
    (builder.start(core, ProbeHost { log: log.clone(), ..ProbeHost::default() }, disk), log)
}

pub(crate) fn start(builder: Builder<ProbeHost>) -> (Driver<ProbeHost>, Log) {
    start_on(builder, Disk { log: Log::default(), blocks: false, gate: None })
}

pub(crate) fn send(driver: &Driver<ProbeHost>, input: Input) {
    driver.send(Request::Input(input)).expect("the request is queued");
}

/// Waits until the input queued so far is handled. Returns the number of earlier turns.
pub(crate) async fn turn(driver: &Driver<ProbeHost>) -> u64 {
    driver.call(Request::Turns).await.expect("the driver runs")
}
