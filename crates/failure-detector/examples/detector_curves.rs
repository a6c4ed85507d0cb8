//! Compares the detectors on five synthetic traces and any recorded ones. Prints their quality of service at
//! 100, 10 and 1 false positives per hour, and plots false positives against detection time as SVG.
//!
//! `cargo run --release -p quorate-failure-detector --example detector_curves -- [--trace FILE]... [BEATS [SEED [SVG]]]`
//!
//! The defaults are 200000 heartbeats, seed 1 and `target/detector_curves.svg`. They reproduce
//! `docs/detector_curves.svg`; the small version uses 5000 heartbeats. A rate is skipped if it allows fewer
//! than five false positives in the calibration half. Recorded traces are also scored in full at each
//! detector's usual threshold.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use quorate_failure_detector::algorithm::Method;
use quorate_failure_detector::trace::{Kind, Panel, Score, Trace, calibrate, svg};

struct Options {
    recorded: Vec<PathBuf>,
    beats: u64,
    seed: u64,
    svg: PathBuf,
}

fn main() -> ExitCode {
    match options().and_then(|options| run(&options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn options() -> Result<Options, Box<dyn Error>> {
    let mut options = Options { recorded: Vec::new(), beats: 200_000, seed: 1, svg: SVG.into() };
    let mut arguments = std::env::args().skip(1);
    let mut plain = 0;
    while let Some(argument) = arguments.next() {
        let number =
            |name| argument.parse().map_err(|_| format!("{name} must be a whole number, got {argument}"));
        match argument.as_str() {
            "--trace" => options.recorded.push(arguments.next().ok_or("--trace needs a file")?.into()),
            flag if flag.starts_with('-') => return Err(format!("unknown option {flag}; {USAGE}").into()),
            _ => {
                plain += 1;
                match plain {
                    1 => options.beats = number("BEATS")?,
                    2 => options.seed = number("SEED")?,
                    3 => options.svg = argument.into(),
                    _ => return Err(USAGE.into()),
                }
            }
        }
    }
    Ok(options)
}

fn run(options: &Options) -> Result<(), Box<dyn Error>> {
    let mut traces = Vec::new();
    for file in &options.recorded {
        let name = file.display();
        let bytes = std::fs::read(file).map_err(|error| format!("{name}: {error}"))?;
        let trace = Trace::from_bytes(&bytes).map_err(|error| format!("{name}: {error}"))?;
        traces.push((file.file_stem().unwrap_or_default().to_string_lossy().into_owned(), trace, true));
    }
    for kind in Kind::ALL {
        traces.push((kind.to_string(), kind.generate(options.seed, options.beats), false));
    }
    println!("calibrated on the first half of each trace, scored on the second");
    for (name, trace, is_recorded) in &traces {
        let (first, second) = trace.halves();
        let hours = first.beats().len() as f64 * trace.interval().as_secs_f64() / 3_600.0;
        for per_hour in [100.0, 10.0, 1.0].into_iter().filter(|rate| rate * hours >= 5.0) {
            head(&format!("{name}, {per_hour} an hour"));
            for method in Method::ALL {
                let level = calibrate(method, &first, per_hour);
                row(method, level, second.replay(method, level));
            }
        }
        if *is_recorded {
            head(&format!("{name}, usual levels, all of it"));
            for method in Method::ALL {
                let level = usual(method, trace.interval().as_secs_f64());
                row(method, level, trace.replay(method, level));
            }
        }
    }
    let panels: Vec<_> = traces.iter().map(|(name, trace, _)| Panel::new(name, trace, POINTS)).collect();
    write(&options.svg, &svg(&panels)).map_err(|error| format!("{}: {error}", options.svg.display()))?;
    println!("\nthe curves: {}", options.svg.display());
    Ok(())
}

fn head(title: &str) {
    println!("\n{title:<28} level  detection ms  mistakes  an hour  accuracy  mistake ms");
}

fn row(method: Method, level: f64, score: Score) {
    let (detection, lasting) =
        (score.detection.as_secs_f64() * 1e3, score.mistake_duration.as_secs_f64() * 1e3);
    let (method, mistakes, rate) = (method.to_string(), score.mistakes, format!("{:.2}", score.rate()));
    println!(
        "  {method:<22} {level:>8.3} {detection:>13.1} {mistakes:>9} {rate:>8} {:>9.6} {lasting:>11.1}",
        score.accuracy
    );
}

/// A detector's usual threshold for this heartbeat interval, in seconds.
fn usual(method: Method, interval: f64) -> f64 {
    match method {
        // One false positive per hour.
        Method::Adaptive => (3_600.0 / interval).log10().clamp(0.5, 8.0),
        Method::Fixed => 5.0 * interval,
        Method::Phi | Method::Exponential => 8.0,
        Method::Chen | Method::TwoWindow => interval,
        Method::Bertier => 4.0,
        Method::Longest => 2.0,
    }
}

fn write(file: &Path, text: &str) -> std::io::Result<()> {
    if let Some(directory) = file.parent() {
        std::fs::create_dir_all(directory)?;
    }
    std::fs::write(file, text)
}

const USAGE: &str = "usage: detector_curves [--trace FILE]... [BEATS [SEED [SVG]]]";
const SVG: &str = "target/detector_curves.svg";
const POINTS: usize = 40;
