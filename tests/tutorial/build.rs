//! Saves the Rust blocks of the guide's tutorial as files, as a reader does.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

const PAGE: &str = "../../docs/guide/tutorial.md";

struct File {
    /// The path under which the page says to save the block.
    shown: &'static str,
    /// The name under which `tests/stock.rs` includes the block.
    included: &'static str,
}

/// In the page's order.
const FILES: [File; 6] = [
    File { shown: "src/lib.rs", included: "version_0.rs" },
    File { shown: "src/main.rs", included: "main.rs" },
    File { shown: "tests/failover.rs", included: "failover.rs" },
    File { shown: "src/lib.rs", included: "version_1.rs" },
    File { shown: "tests/upgrade.rs", included: "upgrade.rs" },
    File { shown: "src/handlers.rs", included: "handlers.rs" },
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={PAGE}");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let page = fs::read_to_string(PAGE)?;
    let pieces: Vec<&str> = page.split("\n```rust\n").collect();
    assert_eq!(page.matches("```rust").count(), FILES.len(), "each Rust block needs an entry in FILES");
    for (index, file) in FILES.iter().enumerate() {
        let instruction = format!("`{}`:\n", file.shown);
        assert!(pieces[index].ends_with(&instruction), "block {index} must follow {instruction}");
        let (code, _) = pieces[index + 1].split_once("\n```\n").ok_or("a block has no end")?;
        // The upgrade test needs a backup, so `tests/stock.rs` calls it after taking one.
        fs::write(out.join(file.included), code.replace("#[test]\n", ""))?;
    }
    Ok(())
}
