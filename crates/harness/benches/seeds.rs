//! Seeds per second for a small application with the default settings, on all cores.

#[path = "../tests/apps/bank.rs"]
#[allow(dead_code, reason = "only the correct bank is measured")]
mod bank;

use std::time::Instant;

#[expect(clippy::disallowed_methods, reason = "it measures the time that a user waits")]
fn main() -> Result<(), quorate_harness::Error> {
    let mut rates = Vec::new();
    for turn in 0..5 {
        let start = Instant::now();
        let summary = bank::direct::<0>().seeds(turn * 40..(turn + 1) * 40).run()?;
        rates.push(summary.seeds as f64 / start.elapsed().as_secs_f64());
    }
    rates.sort_by(f64::total_cmp);
    let build = if cfg!(debug_assertions) { "debug" } else { "release" };
    println!("measure harness/bank/{build} value={:.1} unit=seeds/s", rates[2]);
    Ok(())
}
