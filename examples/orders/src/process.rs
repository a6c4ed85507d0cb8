//! A child process that runs some of the roles.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::Result;
use crate::roles::Role;
use crate::service::{Report, Request};
use crate::storage::Storage;

/// Dropping it kills the process.
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) roles: &'static [Role],
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    pub(crate) fn start(storage: &Storage, roles: &'static [Role]) -> Result<Self> {
        let names: Vec<_> = roles.iter().map(|role| role.name()).collect();
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("run").args(&names).args(storage.arguments()?);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let output = BufReader::new(child.stdout.take().ok_or("the process has no output")?).lines();
        Ok(Self { name: names.join(" + "), roles, child, output })
    }

    pub(crate) async fn send(&mut self, request: &Request) -> Result {
        let input = self.child.stdin.as_mut().ok_or("the process has no input")?;
        Ok(input.write_all(format!("{}\n", serde_json::to_string(request)?).as_bytes()).await?)
    }

    /// Waits for the next report. It is cancel safe.
    pub(crate) async fn receive(&mut self) -> Result<Report> {
        let line = self.output.next_line().await?.ok_or_else(|| format!("{} has exited", self.name))?;
        Ok(serde_json::from_str(&line)?)
    }

    /// Kills the process with SIGKILL, and starts it again. Its unread reports are lost.
    pub(crate) async fn restart(&mut self, storage: &Storage) -> Result {
        self.child.kill().await?;
        *self = Self::start(storage, self.roles)?;
        Ok(())
    }

    /// Lets the process finish its work, and returns its remaining reports.
    pub(crate) async fn stop(mut self) -> Result<Vec<Report>> {
        self.child.stdin = None;
        let mut reports = Vec::new();
        while let Some(line) = self.output.next_line().await? {
            reports.push(serde_json::from_str(&line)?);
        }
        let status = self.child.wait().await?;
        if status.success() { Ok(reports) } else { Err(format!("{} failed: {status}", self.name).into()) }
    }
}
