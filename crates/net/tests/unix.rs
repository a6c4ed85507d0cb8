//! Unix sockets: what is replaced, what is left alone, and who may connect.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use crate::roads::{Echo, ONE, TWO, builder, echoed};
use quorate_net::Endpoint;
use quorate_net::connection::{Unix, UnixConfig, UnixError};
use tempfile::TempDir;

fn directory() -> TempDir {
    // Not below the target directory, whose path can be too long for a socket.
    TempDir::new_in("/tmp").expect("there is a directory for temporary files")
}

fn start(node: quorate_core::NodeId, path: &Path) -> Endpoint {
    let acceptor = Unix::bind(path, UnixConfig::default()).expect("the path is free");
    builder(node).start(Unix, acceptor).expect("the configuration is valid")
}

fn bind(path: &Path) -> Result<quorate_net::connection::UnixAcceptor, UnixError> {
    Unix::bind(path, UnixConfig::default())
}

#[tokio::test]
async fn nodes_talk_both_ways_and_leave_no_socket_behind() {
    let directory = directory();
    let paths: Vec<PathBuf> = ["one", "two"].iter().map(|name| directory.path().join(name)).collect();
    let (one, two) = (start(ONE, &paths[0]), start(TWO, &paths[1]));
    let _echoing = (Echo::register(&one), Echo::register(&two));
    one.set_peer(TWO, two.local_addr());
    two.set_peer(ONE, one.local_addr());
    echoed(&one, TWO, "to two").await;
    echoed(&two, ONE, "to one").await;
    one.shutdown().await;
    two.shutdown().await;
    assert!(!paths[0].exists() && !paths[1].exists());
}

#[tokio::test]
async fn the_socket_of_a_dead_process_is_replaced() {
    let directory = directory();
    let path = directory.path().join("socket");
    // Dropping a std listener leaves its socket file, as a killed process does.
    drop(UnixListener::bind(&path).expect("the path is free"));
    assert!(path.exists());
    let two = start(TWO, &path);
    let _echoing = Echo::register(&two);
    let one = start(ONE, &directory.path().join("one"));
    one.set_peer(TWO, two.local_addr());
    echoed(&one, TWO, "hi").await;
}

#[tokio::test]
async fn a_live_listener_is_not_replaced() {
    let directory = directory();
    let path = directory.path().join("socket");
    let foreign = UnixListener::bind(&path).expect("the path is free");
    assert!(matches!(bind(&path), Err(UnixError::InUse { .. })), "a process that takes no locks listens");
    drop(foreign);
    let ours = bind(&path).expect("what is there is dead");
    assert!(matches!(bind(&path), Err(UnixError::InUse { .. })), "the lock is held");
    assert!(path.exists());
    drop(ours);
    bind(&path).expect("the path is free again");
}

#[tokio::test]
async fn only_one_of_many_concurrent_binds_gets_the_path() {
    let directory = directory();
    let path = directory.path().join("socket");
    drop(UnixListener::bind(&path).expect("the path is free"));
    let mut bound = Vec::new();
    let handle = tokio::runtime::Handle::current();
    let threads: Vec<_> = (0..8)
        .map(|_| {
            let (path, handle) = (path.clone(), handle.clone());
            std::thread::spawn(move || {
                let _inside = handle.enter();
                bind(&path)
            })
        })
        .collect();
    for thread in threads {
        bound.push(thread.join().expect("no panic"));
    }
    assert_eq!(bound.iter().filter(|bound| bound.is_ok()).count(), 1, "{bound:?}");
    assert!(path.exists());
}

#[tokio::test]
async fn a_path_that_is_not_a_socket_is_left_alone() {
    let directory = directory();
    let path = directory.path().join("file");
    std::fs::write(&path, "precious").expect("the directory can be written to");
    assert!(matches!(bind(&path), Err(UnixError::NotASocket { .. })));
    let link = directory.path().join("link");
    std::os::unix::fs::symlink(&path, &link).expect("the directory can be written to");
    assert!(matches!(bind(&link), Err(UnixError::NotASocket { .. })));
    assert_eq!(std::fs::read_to_string(&path).expect("it is there"), "precious");
}

#[tokio::test]
async fn only_the_owner_may_connect_by_default() {
    let directory = directory();
    let mode = |path: &Path| std::fs::metadata(path).expect("it is there").permissions().mode() & 0o777;
    let path = directory.path().join("closed");
    let _closed = bind(&path).expect("the path is free");
    assert_eq!(mode(&path), 0o600);
    let path = directory.path().join("open");
    let mut config = UnixConfig::default();
    config.mode = 0o660;
    let _open = Unix::bind(&path, config).expect("the path is free");
    assert_eq!(mode(&path), 0o660);
}

#[tokio::test]
async fn unusable_paths_give_typed_errors() {
    let directory = directory();
    let long = directory.path().join("x".repeat(200));
    assert!(matches!(bind(&long), Err(UnixError::PathTooLong { .. })));
    let nowhere = directory.path().join("missing/socket");
    assert!(matches!(bind(&nowhere), Err(UnixError::Io { .. })));
    assert!(matches!(bind(Path::new("")), Err(UnixError::PathEmpty)));
    let left: Vec<_> = std::fs::read_dir(directory.path()).expect("it is there").collect();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test]
async fn limits_out_of_their_range_are_named() {
    let directory = directory();
    let path = directory.path().join("socket");
    let refused = |change: fn(&mut UnixConfig)| {
        let mut config = UnixConfig::default();
        change(&mut config);
        match Unix::bind(&path, config) {
            Err(UnixError::Config(error)) => error.field().to_owned(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(refused(|config| config.mode = 0o1777), "mode");
    assert_eq!(refused(|config| config.backlog = 0), "backlog");
}

#[tokio::test]
async fn a_symlink_at_the_lock_path_is_not_followed() {
    let directory = directory();
    let elsewhere = directory.path().join("elsewhere");
    std::os::unix::fs::symlink(&elsewhere, directory.path().join("socket.lock"))
        .expect("it can be written to");
    assert!(matches!(bind(&directory.path().join("socket")), Err(UnixError::Io { .. })));
    assert!(!elsewhere.exists());
}

#[tokio::test]
async fn a_socket_that_was_replaced_by_someone_else_is_not_removed() {
    let directory = directory();
    let path = directory.path().join("socket");
    let ours = bind(&path).expect("the path is free");
    std::fs::remove_file(&path).expect("it is there");
    std::fs::write(&path, "another's").expect("the directory can be written to");
    drop(ours);
    assert_eq!(std::fs::read_to_string(&path).expect("it is left alone"), "another's");
}
