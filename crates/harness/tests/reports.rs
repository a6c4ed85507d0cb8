//! Panics, runs that do not replay, and users' text in the report and its page.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_harness::raft::client::Queryable;
use quorate_harness::raft::state_machine::Typed;
use quorate_harness::raft::{ApplyContext, Node, SerdeStateMachine};
use quorate_harness::{Harness, Machine, Report, Service, ServiceError};
use serde::{Deserialize, Serialize};

use crate::{assert_found, failure};

/// Keeps all commands, and panics at an empty one.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
struct Notes(Vec<String>);

impl SerdeStateMachine for Notes {
    type Command = String;
    type Response = String;

    fn apply(&mut self, note: String, _: &ApplyContext) -> String {
        assert!(!note.is_empty(), "an empty note");
        self.0.push(note.clone());
        note
    }
}

impl Queryable for Notes {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {
        panic!("no queries today");
    }
}

const MARKUP: &str = "</pre></td></title><img src=x><script>alert(1)</script>&lt;";

fn notes(note: &'static str) -> Harness<Notes> {
    Harness::new(Notes::default, move |_| note.to_owned()).calls(3).seeds(0..3)
}

fn with_markup() -> Report {
    failure(notes(MARKUP).invariant(MARKUP, |notes| notes.0.len() < 2))
}

#[test]
fn a_panic_in_apply_names_the_command() {
    assert_found(notes(""), "nothing panics", &["an empty note, at ", "applies \"\" at index"]);
}

#[test]
fn a_panic_that_raft_catches_fails_the_run() {
    assert_found(
        notes("a").queries(|_| ()),
        "nothing panics",
        &["no queries today, at ", "reports.rs:", "without a result is ()"],
    );
}

#[test]
fn a_panic_on_the_blocking_pool_fails_the_run() {
    let harness = notes("a").service(|_, _| drop(tokio::task::spawn_blocking(|| panic!("out of sight"))));
    assert_found(harness, "nothing panics", &["out of sight"]);
}

#[test]
fn a_panic_in_a_task_of_a_node_has_its_line() {
    let harness = notes("a").service(|_, boot| boot.spawn(async { panic!("one\ntwo\n3\n4\n5\n6\n7") }));
    assert_found(harness, "nothing panics", &["7, at ", "reports.rs:"]);
}

#[test]
fn a_service_that_hangs_after_its_first_call_fails() {
    struct Stuck(tokio::sync::Mutex<()>);
    impl Service<Notes> for Stuck {
        async fn command(&self, node: &Node<Notes>, note: Typed<String>) -> Result<String, ServiceError> {
            std::mem::forget(self.0.lock().await);
            Ok(node.propose(note).await?)
        }
    }
    let harness = || notes("a").calls(6).service(|_, _| Stuck(Default::default()));
    assert_found(harness(), "the service answers", &["has not returned", "allow_waiting"]);
    harness().allow_waiting().run().unwrap();
}

#[test]
fn a_service_that_never_knows_the_outcome_fails() {
    struct Lost;
    impl Service<Notes> for Lost {
        async fn command(&self, _: &Node<Notes>, _: Typed<String>) -> Result<String, ServiceError> {
            Err(ServiceError::unknown("the pool is empty"))
        }
    }
    assert_found(
        notes("a").service(|_, _| Lost),
        "the service answers",
        &["calls in a row", "the pool is empty"],
    );
}

#[test]
fn a_large_command_is_applied() {
    let harness = Harness::new(Notes::default, |_| "x".repeat(100_000)).calls(3).seeds(0..3);
    assert_found(harness.invariant("no notes", |notes| notes.0.is_empty()), "no notes", &[]);
}

#[test]
fn a_command_that_succeeds_without_being_proposed_is_named() {
    struct Forgetful;
    impl Service<Notes> for Forgetful {
        async fn command(&self, node: &Node<Notes>, note: Typed<String>) -> Result<String, ServiceError> {
            Ok(if note.0 == "0" { note.0 } else { node.propose(note).await? })
        }
    }
    let harness =
        Harness::new(Notes::default, |rng| rng.index(2).to_string()).calls(6).service(|_, _| Forgetful);
    assert_found(harness, "the history is linearizable", &["\"0\" succeeded, but is not in the log"]);
}

#[test]
fn a_clock_that_ticks_between_seeds_is_blamed_on_apply() {
    static HOURS: AtomicU64 = AtomicU64::new(0);
    #[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
    struct Stamped(u64);
    impl SerdeStateMachine for Stamped {
        type Command = ();
        type Response = ();

        fn apply(&mut self, (): (), _: &ApplyContext) {
            self.0 = HOUR.get();
        }
    }
    impl Queryable for Stamped {
        type Query = ();
        type Answer = ();

        fn query(&self, (): ()) {}
    }
    thread_local!(static HOUR: Cell<u64> = const { Cell::new(0) });
    // The generator runs before its seed, on the same thread.
    let harness = Harness::new(Stamped::default, |_| HOUR.set(HOURS.fetch_add(1, Ordering::Relaxed) + 1));
    assert_found(harness.calls(5).seeds(0..4), "replicas agree", &["the replay came after all seeds"]);
}

#[test]
fn a_panic_in_the_generator_is_reported() {
    let harness = Harness::new(Notes::default, |_| -> String { panic!("no ideas") });
    assert_found(harness, "nothing panics", &["no ideas, at ", "reports.rs:"]);
}

#[test]
fn a_clock_that_moves_only_after_the_run_is_blamed_on_apply() {
    /// Stores whether it runs outside the simulation, as the model does.
    #[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
    struct Late(bool);
    impl SerdeStateMachine for Late {
        type Command = ();
        type Response = ();

        fn apply(&mut self, (): (), _: &ApplyContext) {
            self.0 = tokio::runtime::Handle::try_current().is_err();
        }
    }
    impl Queryable for Late {
        type Query = ();
        type Answer = ();

        fn query(&self, (): ()) {}
    }
    assert_found(
        Harness::new(Late::default, |_| ()).calls(2),
        "replicas agree",
        &["a later replay: Late(true)"],
    );
}

#[test]
fn an_unbiased_select_is_seeded_or_reported() {
    struct Undecided;
    impl<S: Machine> Service<S> for Undecided {
        async fn command(&self, node: &Node<S>, command: S::Command) -> Result<S::Response, ServiceError> {
            for _ in 0..8 {
                let millis = tokio::select! { () = async {} => 1, () = async {} => 2 };
                tokio::time::sleep(std::time::Duration::from_millis(millis)).await;
            }
            Ok(node.propose(command).await?)
        }
    }
    let harness = notes("a").calls(8).service(|_, _| Undecided).require_replay();
    if cfg!(tokio_unstable) {
        harness.run().unwrap();
    } else {
        assert!(
            !assert_found(harness, "a seed replays", &["first differ here", "one: ", "select!"]).replays()
        );
    }
}

#[test]
fn long_values_and_line_breaks_do_not_lengthen_the_report() {
    let harness = Harness::new(Notes::default, |rng| format!("{}{}", "é\n".repeat(500), rng.index(9)));
    let report = assert_found(
        harness.calls(3).invariant("one\nline\x1b[2J", |notes| notes.0.len() < 2),
        "one\nline\x1b[2J",
        &[],
    );
    let text = report.to_string();
    assert!(text.starts_with("seed 0 violates: one\\nline\\u{1b}[2J\n"));
    assert!(text.lines().all(|line| line.chars().count() < 250));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_failure_that_needs_many_steps_still_has_a_short_report() {
    let text = failure(notes("a").calls(40).invariant("few notes", |notes| notes.0.len() < 25)).to_string();
    assert!(text.lines().count() + 1 < 30 && text.contains("are in the timeline"), "{text}");
}

#[test]
fn check_saves_a_page_in_which_markup_is_text() {
    let check = || notes(MARKUP).invariant(MARKUP, |notes| notes.0.is_empty()).check();
    let message = catch_unwind(AssertUnwindSafe(check)).unwrap_err().downcast::<String>().unwrap();
    assert!(message.contains("--exact reports::check_saves_a_page_in_which_markup_is_text\n"), "{message}");
    let path = message.rsplit_once("\ntimeline: ").unwrap().1;
    let page = std::fs::read_to_string(path).unwrap();
    std::fs::remove_file(path).unwrap();
    assert!(page.contains("&lt;img src=x&gt;&lt;script&gt;alert(1)&lt;/script&gt;&amp;lt;"));
    assert!(
        page.contains("<th>clients<th>node 1<th>node 2<th>node 3") && page.contains("<tfoot><tr tabindex")
    );
    assert!(!page.contains("<img") && !page.contains("<script"));
}

mod browser {
    use std::io::Write;
    use std::process::Command;

    #[test]
    #[ignore = "needs Chromium"]
    fn the_timeline_filters_by_node_and_shows_markup_as_text() {
        let Some(chromium) = std::env::var_os("QUORATE_CHROMIUM") else {
            return writeln!(
                std::io::stderr(),
                "skipped: the_timeline_filters_by_node: QUORATE_CHROMIUM is not set"
            )
            .unwrap();
        };
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        std::fs::write(path("timeline.html"), super::with_markup().timeline()).unwrap();
        std::fs::write(path("driver.html"), include_str!("timeline-driver.html")).unwrap();
        let mut command = Command::new(chromium);
        command.args(["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking"]);
        command.args(["--disable-component-update", "--disable-sync", "--allow-file-access-from-files"]);
        // Chromium refuses to start as root with its sandbox.
        #[cfg(unix)]
        if std::os::unix::fs::MetadataExt::uid(&directory.path().metadata().unwrap()) == 0 {
            command.arg("--no-sandbox");
        }
        command.arg(format!("--user-data-dir={}", path("profile").display()));
        let output = command
            .args(["--timeout=60000", "--virtual-time-budget=5000", "--dump-dom"])
            .arg(path("driver.html"))
            .output()
            .unwrap();
        let dom = String::from_utf8_lossy(&output.stdout);
        assert!(
            dom.contains("<output>passed</output>"),
            "{dom}\n{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}
