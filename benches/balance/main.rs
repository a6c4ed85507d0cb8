//! CPU time and allocations of quorate-balance, beside tower's p2c and pingora-load-balancing.
//!
//! `cargo bench -p quorate-benches --bench balance [-- FILTER]`

mod picks;
mod service;

const SIZES: [usize; 3] = [10, 100, 1_000];
const TURNS: usize = 7;
/// Operations per turn.
const COUNT: u64 = 200_000;

fn main() {
    // Nothing drives this runtime, so no background task runs during a measurement of the picks.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts");
    let entered = runtime.enter();
    SIZES.into_iter().for_each(picks::run);
    drop(entered);
    SIZES.into_iter().for_each(service::run);
}
