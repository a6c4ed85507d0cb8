//! The guide's chapter quotes the program.

use std::fs;
use std::path::Path;

/// A block's first line is a comment with the path of its file. The other lines are consecutive lines of that
/// file, with any indentation.
#[test]
fn each_rust_block_of_the_chapter_is_in_the_file_that_it_names() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let chapter = fs::read_to_string(package.join("../../docs/guide/growing.md")).unwrap();
    let blocks = Vec::from_iter(chapter.split("```rust").skip(1));
    assert!(!blocks.is_empty());
    for block in blocks {
        let mut lines = block.lines().skip(1).take_while(|line| *line != "```").map(str::trim);
        let path = lines.next().unwrap().strip_prefix("// ").unwrap();
        let quoted = Vec::from_iter(lines);
        let file = fs::read_to_string(package.join(path)).unwrap();
        let source = Vec::from_iter(file.lines().map(str::trim));
        assert!(source.windows(quoted.len()).any(|lines| lines == quoted), "{path} lacks {quoted:#?}");
    }
}
