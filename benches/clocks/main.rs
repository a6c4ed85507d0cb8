//! Hybrid clocks versus uhlc, version vectors and causal delivery versus crdts, and interval tree clocks
//! versus itc.

mod causal;
mod hybrid;
mod trees;
mod vectors;

use quorate_benches::medians;

fn main() {
    hybrid::rows();
    [3, 16, 128].into_iter().for_each(vectors::rows);
    [3, 16, 128].into_iter().for_each(causal::rows);
    trees::rows();
}

/// Each closure returns CPU nanoseconds per operation.
fn compare(name: &str, peer_name: &str, mut ours: impl FnMut() -> f64, mut peer: impl FnMut() -> f64) {
    let [ours, peer] = medians(11, [&mut ours, &mut peer]);
    quorate_benches::versus(&format!("clocks/{name}"), ours, peer, peer_name, "ns_cpu/op");
}

const CRDTS: &str = "crdts-7.3.2";
