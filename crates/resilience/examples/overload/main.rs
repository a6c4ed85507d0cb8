//! Simulates a metastable failure: a service collapses under overload and retries unless it is protected.
//!
//! Prints the results and writes goodput charts:
//!
//! ```text
//! cargo run --release --example overload [OUTPUT_DIRECTORY]
//! ```

mod chart;
mod lab;

use std::path::PathBuf;

fn main() -> std::io::Result<()> {
    let folder = std::env::args_os()
        .nth(1)
        .map_or_else(|| PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/docs")), PathBuf::from);
    std::fs::create_dir_all(&folder)?;
    let report = lab::report();
    for line in report.lines() {
        println!("{line}");
    }
    for (name, drawing) in report.drawings() {
        let path = folder.join(name);
        std::fs::write(&path, drawing)?;
        println!("wrote {}", path.display());
    }
    let survives = report.overloaded[1..].iter().all(|percent| *percent > 90);
    let is_back = |seconds: &Option<usize>| seconds.is_some_and(|seconds| seconds <= 5);
    let as_promised = survives && report.back_after[1..].iter().all(is_back);
    if !as_promised {
        return Err(std::io::Error::other("expected over 90 % goodput and recovery within 5 s"));
    }
    Ok(())
}
