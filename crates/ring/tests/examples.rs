//! The examples' output matches the docs.

#[expect(dead_code, reason = "its main is not run here")]
#[path = "../examples/ring_picture.rs"]
mod ring_picture;

#[expect(dead_code, reason = "its main is not run here")]
#[path = "../examples/ring_report.rs"]
mod ring_report;

#[test]
fn the_picture_in_the_docs_is_what_the_program_draws() {
    let drawn = ring_picture::picture().unwrap();
    assert!(
        drawn == include_str!("../docs/ring_picture.svg"),
        "draw it again: cargo run -p quorate-ring --example ring_picture crates/ring/docs/ring_picture.svg"
    );
}

fn report(arguments: &[&str]) -> Result<String, String> {
    ring_report::report(arguments.iter().map(|argument| argument.to_string()))
        .map_err(|error| error.to_string())
}

#[test]
fn the_report_counts_shares_and_moves() {
    let report = report(&["1", "2:2", "3:0"]).unwrap();
    assert!(report.starts_with("3 nodes, 480 points"), "{report}");
    assert!(report.contains("peak over mean 1.0"), "{report}");
    assert!(report.contains("      3       0   0.00%"), "{report}");
    assert!(report.contains("hash % n would move 66.67%"), "{report}");
}

#[test]
fn the_report_names_what_it_can_not_read() {
    assert_eq!(report(&["one"]).unwrap_err(), "one: not a node number, or one with :weight");
    assert_eq!(
        report(&["1", "1"]).unwrap_err(),
        "duplicate node 1: nothing changed; list or add each node ID once"
    );
    assert_eq!(report(&[]).unwrap_err(), "no nodes");
}

#[test]
fn the_report_finds_an_unused_id_for_the_new_node() {
    let report = |last: u64| report(&["0", "1", &last.to_string()]).unwrap();
    assert!(report(9).contains("a node 10 of weight 1"));
    assert!(report(u64::MAX).contains("a node 2 of weight 1"));
}
