//! The archived data of each release.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// The released commits, oldest first.
const RELEASES: &[&str] = &["590fed3", "82db914", "f24fc02", "045c3594", "9bbc8f43", "f2b00856"];

/// A temporary copy of the data of `first`, and of each later release.
pub fn since(first: &str) -> impl Iterator<Item = TempDir> {
    let first = RELEASES.iter().position(|release| *release == first).expect("a released commit");
    RELEASES[first..].iter().map(|release| {
        println!("reading the data of {release}");
        let name = format!("tests/stored-data/fixtures/{release}.tar.gz");
        let mut places = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().map(|root| root.join(&name));
        let archive = places.find(|path| path.exists()).expect("the release has a fixture");
        let data = TempDir::with_prefix(release).expect("a temporary directory");
        let status = Command::new("tar").arg("-xzf").arg(archive).current_dir(&data).status();
        assert!(status.is_ok_and(|status| status.success()), "cannot unpack {name}");
        data
    })
}
