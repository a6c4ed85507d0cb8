//! Three processes on redb and TCP restart with damaged files, and are killed again while they heal.

use std::error::Error;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::Rng;
use quorate_kv::raft::StateMachine;
use quorate_kv::{Config, Handle, Keys, Kv, Log, Member, ServerConfig, Store};
use quorate_net::Endpoint;
use quorate_sim::Seeds;
use quorate_test_support::harm::Harm;
use tokio::time::{Instant, sleep};

use crate::cluster::SECOND;
use crate::processes::Process;

const MEMBER: &str = "QUORATE_KV_HEALING_MEMBER";
const KEYS: u8 = 30;
const POLL: Duration = Duration::from_millis(50);
/// The end of each kind of file's name: the database, a segment, a snapshot and the log's ID.
const FILES: [&str; 4] = [".redb", ".segment", ".sealed", "store"];

/// The test runs itself for each member.
#[tokio::test]
async fn a_damaged_minority_heals_and_a_majority_stops() {
    if let Ok(role) = std::env::var(MEMBER) {
        eprintln!("stopped: {}", serve(&role).await.unwrap_or_else(|error| error.to_string()));
        std::process::exit(0);
    }
    // A truncated database, a zeroed block in a segment, and all databases deleted.
    run([2, 5, 35].into()).await;
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
async fn each_kind_of_file_gets_each_kind_of_damage_on_one_two_and_three_nodes() {
    run(Seeds::from_env(0..48, "").unwrap().range().collect()).await;
}

/// Most of a case is waiting, so three run at a time.
async fn run(seeds: Vec<u64>) {
    let listeners = [(); 9].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let (addresses, seeds) = (listeners.map(|listener| listener.local_addr().unwrap().to_string()), &seeds);
    let lanes = addresses.chunks(3).enumerate().map(|(lane, addresses)| async move {
        let mut failures = Vec::new();
        for &seed in seeds.iter().skip(lane).step_by(3) {
            failures.extend(case(seed, &addresses.join(",")).await.err());
        }
        failures
    });
    let failures = futures_util::future::join_all(lanes).await.concat();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

async fn case(seed: u64, addresses: &str) -> Result<(), String> {
    let (harm, kind, count) =
        (Harm::ALL[seed as usize % 4], FILES[seed as usize / 4 % 4], seed as usize / 16 % 3 + 1);
    let (mut rng, directory) = (Rng::from_seed(seed), tempfile::tempdir().unwrap());
    let name = format!("QUORATE_SEED={seed} ({harm:?} of *{kind} on {count})");
    let nodes = ["1", "2", "3"].map(|id| directory.path().join(id));
    let start = |at: usize| Some(start(&nodes[at], at + 1, addresses));
    // Waits until all nodes are healthy with `keys` keys, or one stops. Returns the reason for a stop.
    let settle = async |keys: u8| {
        let deadline = Instant::now() + 30 * SECOND;
        loop {
            sleep(POLL).await;
            let outputs = nodes.each_ref().map(|node| fs::read_to_string(node.join("output")).unwrap());
            let last = outputs.each_ref().map(|it| it.rsplit('\n').nth(1).unwrap_or_default().to_owned());
            if outputs.iter().any(|output| output.contains("panicked")) || Instant::now() > deadline {
                return Err(format!("{name}: {outputs:#?}"));
            }
            let stop = last.iter().find(|line| line.starts_with("stopped"));
            if stop.is_some() || last.iter().all(|line| *line == format!("healthy with {keys}")) {
                return Ok(stop.cloned());
            }
        }
    };
    let mut processes = [0, 1, 2].map(start);
    assert_eq!(settle(0).await?, None);
    let kv = Kv::connect(Arc::new(Endpoint::client(1.into()).unwrap()), addresses).unwrap();
    for key in 0..KEYS {
        kv.put([key], [key + 1; 1000]).await.unwrap();
    }
    // Right after a kill, damage to the last block of a log looks like a write that was never made.
    for _ in 0..3 {
        kv.compare_and_set("absent", [1; 3000], "").await.unwrap();
    }
    assert_eq!(settle(KEYS).await?, None);
    fs::write(directory.path().join("written"), "").unwrap();

    let victims = Vec::from_iter((rng.index(3)..).take(count).map(|at| at % 3));
    victims.iter().for_each(|&at| processes[at] = None);
    for &at in &victims {
        let files = [nodes[at].clone(), nodes[at].join("log")].map(|path| fs::read_dir(path).unwrap());
        let mut files = Vec::from_iter(files.into_iter().flatten().map(|entry| entry.unwrap().path()));
        files.retain(|file| {
            file.to_str().unwrap().ends_with(kind) && fs::read(file).unwrap().iter().any(|it| *it > 0)
        });
        files.sort();
        harm.apply(&files[rng.index(files.len())], &mut rng);
        processes[at] = start(at);
    }
    for _ in 0..2 {
        sleep(rng.duration(POLL..10 * POLL)).await;
        let at = victims[rng.index(count)];
        processes[at] = None;
        processes[at] = start(at);
    }
    let mut stop = settle(KEYS).await?;
    if stop.is_none() {
        kv.put([KEYS], [KEYS + 1; 1000]).await.map_err(|error| format!("{name}: {error}"))?;
        stop = settle(KEYS + 1).await?;
    }
    println!("{name}: {}", stop.as_deref().unwrap_or("healed"));
    stop.filter(|stop| count == 1 || !stop.contains("restore a backup"))
        .map_or(Ok(()), |stop| Err(format!("{name}: {stop}")))
}

fn start(directory: &Path, id: usize, addresses: &str) -> Process {
    fs::create_dir_all(directory).unwrap();
    let mut output = File::options().append(true).create(true).open(directory.join("output")).unwrap();
    std::io::Write::write_all(&mut output, b"started\n").unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--nocapture", "damaged_files::a_damaged"]).env(MEMBER, format!("{id} {addresses}"));
    Process(command.current_dir(directory).stdout(Stdio::null()).stderr(output).spawn().unwrap())
}

/// Returns why the member stopped.
async fn serve(role: &str) -> Result<String, Box<dyn Error>> {
    let (id, addresses) = role.split_once(' ').unwrap();
    let (id, addresses) = (id.parse::<u64>()?, Vec::from_iter(addresses.split(',')));
    let transport = Arc::new(Endpoint::builder(1.into(), id.into()).bind(addresses[id as usize - 1]).await?);
    let (log, store) = (Log::open_healing("log")?, Store::open_healing("store.redb", 1 << 20)?);
    let mut config = Config::new(id).members((1u64..).zip(addresses));
    (config.snapshot_after_entries, config.snapshot_keep_entries, config.change_timeout) =
        (Some(20), 0, 6 * SECOND);
    let member = Member::start_with(config, log, transport, store, ServerConfig::default()).await?;
    tokio::select! {
        stop = member.stopped() => Ok(stop.to_string()),
        () = report(&member) => unreachable!(),
    }
}

/// Reads all of this member's data again and again. It panics at a wrong answer, and prints each change of
/// health.
async fn report(member: &Member) {
    let mut last = String::new();
    loop {
        let least = if Path::new("../written").exists() { KEYS.into() } else { 0 };
        let entries =
            tokio::time::timeout(SECOND, member.scan(Keys::all()).all()).await.ok().and_then(Result::ok);
        for (entry, key) in entries.iter().flatten().zip(0u8..) {
            assert!(
                *entry.key == [key]
                    && *entry.value == [key + 1; 1000]
                    && entry.mod_revision == u64::from(key) + 2
            );
        }
        let keys =
            entries.map(|entries| entries.len()).inspect(|keys| assert!(*keys >= least, "only {keys} keys"));
        let is_whole = member.node().local(|store| store.snapshot_writer().into_bytes().is_ok()).await;
        let line = match (member.health(), keys, is_whole) {
            (Ok(()), Some(keys), Ok(true)) if member.status().voter => format!("healthy with {keys}"),
            other => format!("{other:?}"),
        };
        if line != last {
            eprintln!("{line}");
        }
        last = line;
        sleep(3 * POLL).await;
    }
}
