//! The commands for `quorate-kv`.

mod format;

use std::io::{self, IsTerminal, Read, Write};
use std::time::Duration;

use quorate_kv::error::{ClientError, Outcome, Size};
use quorate_kv::lock::LeaseInfo;
use quorate_kv::{Error, Keys, Kv, Limits, Revision, Scan, Store, Watch};
use quorate_raft::client::Client;
use serde_json::{Value, json};

use crate::arguments::Arguments;
use crate::arguments::kv::Command;
use crate::connect::Connection;
use crate::output::{Report, json_line, printable, table};
use crate::{Failure, block_on, execute};

pub(crate) fn run(arguments: &Arguments, command: &Command) -> Result<Report, Failure> {
    let mut input = Vec::new();
    if let Command::Put { value: None, .. } = command {
        io::stdin().take(Size::Value.max() + 1).read_to_end(&mut input)?;
    }
    let work = async {
        let connection = Connection::open(arguments)?;
        let config = connection.config(arguments.group());
        let kv = Kv::from(Client::<Store>::with_config(connection.servers()?, config)?);
        let report = call(&kv, command, &input, arguments.json).await?;
        // If this fails, the session expires.
        let _ = tokio::time::timeout(CLOSE_WAIT, kv.close()).await;
        Ok(report)
    };
    // A read handles no signal, because it may block on its output.
    let result = if command.has_effect() { execute(true, work) } else { block_on(work) };
    result.or_else(|error| {
        if error.downcast_ref().is_some_and(|error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe) {
            return Ok(printed());
        }
        // The exit status follows the outcome of a client's error.
        Err(if let Some(Error::Client(error)) = error.downcast_ref() { error.clone().into() } else { error })
    })
}

async fn call(kv: &Kv, command: &Command, input: &[u8], as_json: bool) -> Result<Report, Failure> {
    match command {
        Command::Get { key } => get(kv, key.as_encoded_bytes(), as_json).await,
        Command::Put { key, value, ttl } => {
            let key = key.as_encoded_bytes();
            let value = value.as_ref().map_or(input, |it| it.as_encoded_bytes());
            let revision = match ttl {
                Some(ttl) => put_with_ttl(kv, key, value, *ttl).await?,
                None => kv.put(key, value).await?,
            };
            Ok(done(format!("revision {revision}\n"), json!({ "revision": revision })))
        }
        Command::Delete { key, prefix, all } => {
            let deleted = match prefix {
                true if key.is_empty() && !all => {
                    return Err("not done: the prefix is empty; add --all to delete all keys".into());
                }
                true => kv.delete_in_parts(Keys::prefix(key.as_encoded_bytes())).await?,
                false => kv.delete(key.as_encoded_bytes()).await?,
            };
            Ok(done(format!("deleted {deleted}\n"), json!({ "deleted": deleted })))
        }
        Command::Scan { prefix, keys_only, count, limit, revision } => {
            let scan = kv.scan(Keys::prefix(prefix.clone().unwrap_or_default().as_encoded_bytes()));
            let mut scan = revision.iter().fold(scan, |scan, revision| scan.at(*revision));
            if *count {
                let count = scan.count().await?;
                return Ok(done(
                    format!("{count}\n"),
                    json!({ "count": count, "revision": scan.revision() }),
                ));
            }
            list(scan, !keys_only, limit.unwrap_or(usize::MAX), as_json).await
        }
        Command::Watch { key, prefix, revision, previous } => {
            let keys = if *prefix {
                Keys::prefix(key.as_encoded_bytes())
            } else {
                Keys::one(key.as_encoded_bytes())
            };
            let watch = match revision {
                Some(revision) => kv.watch_from(keys, *revision),
                None => kv.watch(keys).await?,
            };
            follow(if *previous { watch.with_previous() } else { watch }, as_json).await
        }
        Command::Leases => Ok(leases(&kv.leases().await?)),
        Command::RevokeLease { lease } => {
            kv.revoke((*lease).into()).await?;
            Ok(done(format!("revoked lease {lease}\n"), json!({ "revoked": lease.to_string() })))
        }
        Command::Usage => {
            let usage = kv.usage().await?;
            Ok(numbers([
                ("revision", usage.revision),
                ("oldest_revision", usage.oldest_revision),
                ("keys", usage.keys),
                ("leases", usage.leases),
                ("bytes", usage.bytes),
                ("bytes_max", usage.limits.bytes_max),
                ("history_bytes", usage.history_bytes),
                ("history_bytes_max", usage.limits.history_bytes_max),
            ]))
        }
        Command::Limits { bytes_max, history_bytes_max } => {
            let limits = change_limits(kv, *bytes_max, *history_bytes_max).await?;
            Ok(numbers([("bytes_max", limits.bytes_max), ("history_bytes_max", limits.history_bytes_max)]))
        }
    }
}

async fn get(kv: &Kv, key: &[u8], as_json: bool) -> Result<Report, Failure> {
    let (entry, revision) = kv.get_with_revision(key).await?;
    let json =
        json!({ "revision": revision, "entry": entry.as_ref().map(|entry| format::entry(entry, true)) });
    match entry {
        _ if as_json => Ok(Report { status: entry.is_none().into(), ..done(String::new(), json) }),
        None => Err(format!("the key {} does not exist", format::escaped(key)).into()),
        Some(entry) if io::stdout().is_terminal() => Ok(done(format::escaped(&entry.value) + "\n", json)),
        Some(entry) => Ok(print(&entry.value).map(|()| printed())?),
    }
}

/// Each case is one call, because a read and then a write could undo another operator's change.
async fn change_limits(
    kv: &Kv,
    bytes_max: Option<u64>,
    history_bytes_max: Option<u64>,
) -> Result<Limits, Error> {
    let result = match (bytes_max, history_bytes_max) {
        (None, None) => kv.usage().await.map(|usage| usage.limits),
        (Some(bytes), None) => kv.set_bytes_max(bytes).await,
        (None, Some(history)) => kv.set_history_bytes_max(history).await,
        (Some(bytes), Some(history)) => {
            let limits = Limits::default().with_bytes_max(bytes).with_history_bytes_max(history);
            kv.set_limits(limits).await.map(|()| limits)
        }
    };
    result.map_err(|error| match error {
        Error::Client(ClientError::VersionRequired(_)) => {
            let advice = "changing one limit needs the store's version 1; give both limits, or upgrade all members and run \
                          `commit-version 1`";
            ClientError::VersionRequired(advice.into()).into()
        }
        error => error,
    })
}

async fn put_with_ttl(kv: &Kv, key: &[u8], value: &[u8], ttl: Duration) -> Result<Revision, Error> {
    let lease = kv.grant(ttl).await?;
    let result = kv.put_with_lease(key, value, lease).await;
    if result.as_ref().is_err_and(|error| error.outcome() == Outcome::NotDone) {
        let _ = tokio::time::timeout(CLOSE_WAIT, kv.revoke(lease)).await;
    }
    result
}

async fn list(scan: Scan, has_values: bool, mut limit: usize, as_json: bool) -> Result<Report, Failure> {
    let mut scan = if has_values { scan } else { scan.keys_only() }.page_size(limit);
    while limit > 0 {
        let Some(mut page) = scan.next_page().await? else { break };
        page.truncate(limit);
        limit -= page.len();
        let lines = page.iter().map(|entry| match as_json {
            true => json_line(&format::entry(entry, has_values)),
            false => format::line([&entry.key].into_iter().chain(has_values.then_some(&entry.value))),
        });
        print(String::from_iter(lines).as_bytes())?;
    }
    Ok(printed())
}

async fn follow(mut watch: Watch, as_json: bool) -> Result<Report, Failure> {
    loop {
        match watch.next().await {
            Ok(changes) => {
                print(String::from_iter(changes.iter().map(|it| format::change(it, as_json))).as_bytes())?
            }
            Err(error) if error.is_transient() => eprintln!("warning: {}", printable(&error.to_string())),
            Err(error) => return Err(error.into()),
        }
    }
}

fn leases(leases: &[LeaseInfo]) -> Report {
    let time = |time: Duration| {
        let millis = Duration::from_millis(time.as_millis() as u64);
        humantime::format_duration(millis).to_string().replace(' ', "")
    };
    let row = |lease: &LeaseInfo| {
        let keys = Vec::from_iter(lease.keys.iter().map(|key| format::escaped(key)));
        [lease.id.to_string(), time(lease.ttl), time(lease.remaining), keys.join(" ")]
    };
    let text = table(["ID", "TTL", "REMAINING", "KEYS"], leases.iter().map(row));
    done(text, json!({ "leases": Vec::from_iter(leases.iter().map(format::lease)) }))
}

fn numbers<const N: usize>(rows: [(&str, u64); N]) -> Report {
    let text = table(["NAME", "VALUE"], rows.map(|(name, number)| [name.to_owned(), number.to_string()]));
    done(text, rows.into_iter().collect())
}

fn print(bytes: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush())
}

fn done(text: String, json: Value) -> Report {
    Report { text, json, status: 0 }
}

fn printed() -> Report {
    done(String::new(), Value::Null)
}

const CLOSE_WAIT: Duration = Duration::from_secs(1);
