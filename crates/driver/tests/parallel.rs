//! Blocking work on several threads.

use std::sync::Barrier;

use quorate_driver::parallel::{Sink, pipeline};

#[test]
fn a_pipeline_overlaps_its_sides_and_stops_when_an_item_is_refused() {
    let both = Barrier::new(2);
    let mut consumed = Vec::new();
    let produce = |sink: Sink<'_, u32>| {
        let mut count = 0;
        while sink(count) {
            both.wait();
            count += 1;
        }
        count
    };
    let produced = pipeline(produce, |item| {
        both.wait();
        consumed.push(item);
        item < 2
    });
    assert_eq!((produced, consumed), (3, vec![0, 1, 2]));
}
