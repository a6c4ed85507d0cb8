//! The engine's `consensus` module stands apart from its operational parts.

use std::path::{Path, PathBuf};

#[test]
fn consensus_imports_no_operational_part() {
    // Besides itself, it may name only the modules that define the engine's inputs and outputs.
    let allowed = ["consensus", "interface", "tasks"];
    let engine = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/engine");
    let root = engine.join("consensus.rs");
    let mut files = vec![root.clone()];
    add_files(&engine.join("consensus"), &mut files);
    assert!(files.len() > 10, "{files:?}");

    for file in files {
        let source = std::fs::read_to_string(&file).expect("a source file is read");
        let way_out = if file == root { "super::" } else { "super::super::" };
        assert!(!source.contains(way_out), "{} uses `{way_out}`", file.display());
        for rest in source.split("crate::engine::").skip(1) {
            let names = match rest.strip_prefix('{') {
                Some(list) => list.split('}').next(),
                None => rest.split([':', ';']).next(),
            };
            for name in names.expect("a path").split(',').map(str::trim) {
                let is_module = name.starts_with(char::is_lowercase);
                assert!(!is_module || allowed.contains(&name), "{} imports `{name}`", file.display());
            }
        }
    }
}

fn add_files(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a source folder is read") {
        let path = entry.expect("a folder's entry is read").path();
        if path.is_dir() { add_files(&path, files) } else { files.push(path) }
    }
}
