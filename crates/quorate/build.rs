//! Converts the guide's Markdown pages to rustdoc modules when the `full` feature is on.
//!
//! Rustdoc neither copies images nor resolves links to files, so this script embeds the former and rewrites
//! the latter. `guide` and `pictures/*` are symlinks into the repository, which `cargo package` replaces with
//! copies.

use std::error::Error;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_FEATURE_FULL").is_none() {
        return Ok(());
    }
    let guide = resolve(Path::new("guide"));
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let mut modules = Vec::new();
    for entry in fs::read_dir(guide)? {
        let path = entry?.path();
        let Some(name) = path.file_name().and_then(|name| module_name(name.to_str()?)) else { continue };
        fs::write(out.join(format!("{name}.md")), convert(&read(&path)?)?)?;
        // The tutorial's blocks are the files of one project, so none compiles alone. `tests/tutorial` tests
        // them.
        let condition = if name == "tutorial" { "not(doctest)" } else { "doc" };
        if name != "README" {
            let page = format!("doc = include_str!(\"{name}.md\")");
            modules.push(format!("#[cfg_attr({condition}, {page})] pub mod {name} {{}}\n"));
        }
    }
    modules.sort();
    let source = format!("#[doc = include_str!(\"README.md\")] pub mod guide {{\n{}}}\n", modules.concat());
    Ok(fs::write(out.join("guide.rs"), source)?)
}

/// Drops the title, which rustdoc supplies, and converts the inline links outside code blocks.
fn convert(page: &str) -> Result<String> {
    let mut converted = String::new();
    let mut in_code = false;
    for mut line in page.lines().skip(1) {
        in_code ^= line.starts_with("```");
        while let Some((before, label, target, after)) = split_link(line).filter(|_| !in_code) {
            write!(converted, "{before}{}", convert_link(label, target)?)?;
            line = after;
        }
        writeln!(converted, "{line}")?;
    }
    Ok(converted)
}

fn split_link(line: &str) -> Option<(&str, &str, &str, &str)> {
    let (left, right) = line.split_once("](")?;
    let (before, label) = left.rsplit_once('[')?;
    let (target, after) = right.split_once(')')?;
    Some((before, label, target, after))
}

fn convert_link(label: &str, target: &str) -> Result<String> {
    let file = target.rsplit('/').next().unwrap_or(target);
    let target = if target.contains("://") || target.starts_with('#') {
        target.to_owned()
    } else if file.ends_with(".svg") {
        let mut url = "data:image/svg+xml,".to_owned();
        read(&resolve(&Path::new("pictures").join(file)))?
            .bytes()
            .try_for_each(|byte| write!(url, "%{byte:02X}"))?;
        url
    } else if label.contains("::") {
        // A label such as `raft::Node` is a path from the root of this crate.
        format!("crate::{}", label.trim_matches('`'))
    } else if target == "README.md" {
        "crate::guide".to_owned()
    } else if let Some(name) = module_name(target).filter(|_| target == file) {
        format!("crate::guide::{name}")
    } else {
        let path =
            target.strip_prefix("../../").map_or_else(|| target.replacen("../", "docs/", 1), str::to_owned);
        return Ok(format!("{label} (`{path}` in the repository)"));
    };
    Ok(format!("[{label}]({target})"))
}

fn module_name(file: &str) -> Option<String> {
    Some(file.strip_suffix(".md")?.replace('-', "_"))
}

/// Tracks an input. Where symlinks are off, as on Windows, git checks one out as a file that holds its
/// target.
fn resolve(link: &Path) -> PathBuf {
    let path = match fs::read_to_string(link) {
        Ok(target) if target.starts_with("../") => link.with_file_name(target),
        _ => link.to_owned(),
    };
    println!("cargo::rerun-if-changed={}", path.display());
    path
}

fn read(path: &Path) -> Result<String> {
    Ok(fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?)
}
