//! Checks which modules of a crate import each other, by reading its source. Comments and tests are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Asserts that each module in the folder `source` imports only from its own layer and earlier ones, and
/// never in a cycle.
///
/// `layers` must list all modules. An import through the crate's root fails too, because it would hide the
/// layer.
pub fn assert_layers(source: &Path, layers: &[&[&str]]) {
    let mut allowed = BTreeSet::new();
    let mut graph = BTreeMap::new();
    for layer in layers {
        allowed.extend(layer.iter().copied());
        for module in *layer {
            let mut names = imports(source, "crate::", module);
            names.remove(*module);
            for name in &names {
                assert!(
                    allowed.contains(name.as_str()),
                    "`{module}` imports `{name}`, which is in no layer up to its own"
                );
            }
            graph.insert(*module, names);
        }
    }
    for entry in fs::read_dir(source).unwrap() {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        assert!(module == "lib" || allowed.contains(module), "`{module}` is in no layer");
    }
    assert_no_cycle(graph);
}

/// The names that `module` imports from its parent, which has the files in `folder` and the path `prefix`.
///
/// It panics if the module reaches its parent through `super`.
pub fn imports(folder: &Path, prefix: &str, module: &str) -> BTreeSet<String> {
    let mut files = vec![folder.join(module).with_extension("rs")];
    add_files(&folder.join(module), &mut files);
    let mut names = BTreeSet::new();
    for file in files {
        let code = read_code(&file);
        let depth = file.strip_prefix(folder).unwrap().components().count();
        let way_out = "super::".repeat(depth);
        assert!(!code.contains(&way_out), "{} uses `{way_out}`", file.display());
        for rest in code.split(prefix).skip(1) {
            names.extend(first_segments(rest));
        }
    }
    names
}

/// Removes the modules that import none of the remaining ones, until none is left.
fn assert_no_cycle(mut graph: BTreeMap<&str, BTreeSet<String>>) {
    while !graph.is_empty() {
        let remaining = BTreeSet::from_iter(graph.keys().copied());
        graph.retain(|_, names| names.iter().any(|name| remaining.contains(name.as_str())));
        assert!(graph.len() < remaining.len(), "there is a cycle among {remaining:?}");
    }
}

fn add_files(folder: &Path, files: &mut Vec<PathBuf>) {
    if !folder.is_dir() {
        return;
    }
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let is_test = path.file_stem().is_some_and(|name| name == "tests" || name == "frozen");
        if is_test {
            continue;
        }
        if path.is_dir() {
            add_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// A file without its comment lines and the test modules at its end.
fn read_code(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap();
    let lines = text.lines().take_while(|line| !matches!(*line, "mod tests {" | "mod frozen {"));
    Vec::from_iter(lines.filter(|line| !line.trim_start().starts_with("//"))).join("\n")
}

/// The first segment of the path at the start of `text`, or of each path in a list such as `{a::{b, c}, d}`.
fn first_segments(text: &str) -> Vec<String> {
    let Some(list) = text.strip_prefix('{') else { return vec![identifier(text)] };
    let mut segments = vec![identifier(list)];
    let mut depth = 0;
    for (at, character) in list.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => segments.push(identifier(&list[at + 1..])),
            _ => {}
        }
    }
    // A list may end with a comma.
    segments.retain(|segment| !segment.is_empty());
    segments
}

fn identifier(text: &str) -> String {
    text.trim_start()
        .chars()
        .take_while(|character| character.is_alphanumeric() || *character == '_')
        .collect()
}
