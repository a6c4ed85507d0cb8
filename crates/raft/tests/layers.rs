//! The engine's `consensus` module stands apart from its operational parts.

use std::path::Path;

use quorate_test_support::layers::imports;

#[test]
fn consensus_imports_no_operational_part() {
    // Besides itself, it may name only the modules that define the engine's inputs and outputs.
    let allowed = ["consensus", "interface", "tasks"];
    let engine = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/engine");
    let names = imports(&engine, "crate::engine::", "consensus");
    assert!(!names.is_empty());
    for name in names {
        let is_module = name.starts_with(char::is_lowercase);
        assert!(!is_module || allowed.contains(&name.as_str()), "`consensus` imports `{name}`");
    }
}
