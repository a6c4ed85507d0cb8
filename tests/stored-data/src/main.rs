//! Data written by a release must stay readable.
//!
//! Each module has a `write` function, which the `generate` script runs against a release, and a test, which
//! reads that data back from `fixtures/` with the current crates.

mod leaders;
mod quorum;
mod raft;
mod wal;

use std::path::PathBuf;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let data = PathBuf::from(std::env::args_os().nth(1).ok_or("name a directory to create")?);
    std::fs::create_dir(&data)?;
    wal::write(&data)?;
    raft::write(&data).await?;
    quorum::write(&data).await?;
    leaders::write_single(&data).await?;
    leaders::write_multi(&data).await
}

/// The keys and values that every key-value store holds.
fn pairs() -> impl Iterator<Item = (String, bytes::Bytes)> {
    (0..20).map(|n| (format!("key-{n}"), format!("value-{n};").repeat(n).into()))
}

/// Runs `check` on a temporary copy of each release's data.
#[cfg(test)]
async fn for_each_release(check: impl AsyncFn(&std::path::Path) -> Result) -> Result {
    const RELEASES: &[&str] = &["590fed3"];
    for release in RELEASES {
        println!("reading the data of {release}");
        let archive = format!("{}/fixtures/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        let data = tempfile::tempdir()?;
        let status =
            std::process::Command::new("tar").args(["-xzf", &archive]).current_dir(&data).status()?;
        assert!(status.success(), "cannot unpack {archive}");
        tokio::time::timeout(std::time::Duration::from_secs(60), check(data.path())).await??;
    }
    Ok(())
}
