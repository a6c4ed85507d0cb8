//! The program that each of the three processes runs.

use std::{io, process, thread};

use quorate::cluster::{Cluster, Config};

use crate::Result;

/// Runs one node of a durable, encrypted key-value store. `Processes::start` sets its environment variables.
pub(crate) async fn run() -> Result {
    exit_with_parent();
    let cluster = Cluster::start(Config::from_env()?).await?;
    cluster.kv("kv").await?;
    Ok(cluster.run().await?)
}

/// Standard input is a pipe from the tour. The pipe closes however the tour ends, even by SIGKILL.
fn exit_with_parent() {
    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        process::exit(1);
    });
}
