//! The committed diagram is what the program draws.

#[path = "../examples/space_time.rs"]
mod space_time;

#[test]
fn the_diagram_of_the_guide_is_what_the_program_draws() {
    let drawn = space_time::draw().expect("the script runs");
    let committed = std::fs::read_to_string(space_time::PATH).expect("the diagram is committed");
    assert_eq!(drawn, committed, "run `cargo run -p quorate-clocks --example space_time`");
    assert!(!drawn.contains("\n\n"), "an empty line would end it in Markdown");
}

#[test]
fn the_guides_text_matches_the_diagram() {
    let (drawn, guide) = (space_time::draw().expect("the script runs"), include_str!("../docs/guide.md"));
    for shown in ["a · 1", "b · 2", "c · 1", "f · 2", "[0 0 1]", "[2 0 0]", "[1 3 3]"] {
        assert!(drawn.contains(&format!(">{shown}<")), "{shown} is not in the diagram");
    }
    for told in ["`a · 1`", "`b · 2`", "`[0 0 1]`", "`[2 0 0]`", "`[1 3 3]`"] {
        assert!(guide.contains(told), "{told} is not in the guide");
    }
}
