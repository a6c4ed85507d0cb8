//! The overload example has its documented results, and its pictures are those in the docs.

#[path = "../examples/overload/chart.rs"]
mod chart;
#[path = "../examples/overload/lab.rs"]
mod lab;

#[test]
fn the_service_collapses_without_the_policies_and_survives_with_them() {
    let report = lab::report();
    for line in report.lines() {
        println!("{line}");
    }
    let [collapsed, surviving @ ..] = report.overloaded;
    assert!(collapsed < 10, "{collapsed} %");
    assert!(
        surviving.iter().all(|percent| *percent > 90),
        "{surviving:?}: shedding, adaptive limit, both policies"
    );
    let [without, with @ ..] = report.back_after;
    assert_eq!(without, None, "the failure outlives its cause");
    assert!(
        with.iter().all(|seconds| seconds.is_some_and(|seconds| seconds <= 5)),
        "{with:?}: budget, both policies"
    );
    for (name, drawing) in report.drawings() {
        let path = format!("{}/docs/{name}", env!("CARGO_MANIFEST_DIR"));
        let committed = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(committed == *drawing, "{path} is out of date: cargo run --example overload");
    }
}
