//! The source has the layers that docs/design.md describes.

use std::path::Path;

use quorate_test_support::layers::assert_layers;

#[test]
fn no_module_imports_from_a_higher_layer_or_in_a_cycle() {
    let layers: &[&[&str]] = &[
        &["types"],
        &["upgrade"],
        &["hints", "replication"],
        &["maintenance"],
        &["node"],
        &["store"],
        &["admin", "api", "client", "manual"],
    ];
    assert_layers(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), layers);
}
