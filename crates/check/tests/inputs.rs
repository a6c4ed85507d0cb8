//! Ordinary files are read in full, and invalid input is rejected with its line number.

use quorate_check::history::Reply;
use quorate_check::read::{ModelName, ReadError, ReadErrorKind, parse};
use quorate_check::txn::{Access, Status, Workload};
use quorate_check::{Budget, Call, History, Register, Value, linearizable};

/// A stale read: process, type, function and value.
const STALE: [(&str, &str, &str, &str); 6] = [
    ("0", "invoke", "write", "7"),
    ("0", "ok", "write", "7"),
    ("0", "invoke", "write", "8"),
    ("0", "ok", "write", "8"),
    ("1", "invoke", "read", "nil"),
    ("1", "ok", "read", "7"),
];

fn log() -> String {
    STALE.map(|(process, kind, f, value)| format!("{process}\t:{kind}\t:{f}\t{value}\n")).concat()
}

fn edn() -> String {
    STALE
        .map(|(process, kind, f, value)| {
            format!("{{:process {process}, :type :{kind}, :f :{f}, :value {value}}}\n")
        })
        .concat()
}

fn json() -> String {
    let line = |(process, kind, f, value)| {
        format!("{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"{f}\",\"value\":{value}}}\n")
    };
    STALE.map(line).concat().replace("nil", "null")
}

fn history(bytes: impl AsRef<[u8]>) -> Result<History, ReadError> {
    Ok(parse(bytes.as_ref(), None)?.history(ModelName::CasRegister)?.history)
}

fn holds(text: &str) -> bool {
    linearizable(&Register::default(), &history(text).expect(text), &Budget::default()).holds()
}

fn rejection(text: &str) -> (u32, ReadErrorKind) {
    history(text).map(drop).map_err(|error| (error.line, error.kind)).expect_err(text)
}

/// `text` with another line before its third.
fn with_line(text: &str, line: &str) -> String {
    let (at, _) = text.match_indices('\n').nth(1).expect("a second line");
    format!("{}\n{line}{}", &text[..at], &text[at..])
}

#[test]
fn any_encoding_and_line_ending_gives_the_same_history_and_lines() {
    for text in [log(), edn(), json()] {
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.replace('\n', "\r").into_bytes(),
            text.replace('\n', "\r\n").into_bytes(),
            text.replace('\n', "\r\r\n").into_bytes(),
            text.replacen('\n', "\r", 3).into_bytes(),
            marked.replace('\n', "\n\u{feff}").into_bytes(),
            format!("\x1b[1;32m{}\0\0", text.replace('\n', "\x1b[0m\n")).into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect(),
        ] {
            let recorded = parse(&bytes, None).unwrap().history(ModelName::Register).unwrap();
            assert_eq!(
                (recorded.history, recorded.lines),
                (history(log()).unwrap(), vec![1, 3, 5]),
                "{bytes:?}"
            );
        }
    }
}

#[test]
fn values_that_differ_in_a_byte_that_is_not_utf8_stay_different() {
    let found = history(b"0 :invoke :write \"\xe9\"\n1 :invoke :write \"\xe8\"\n").unwrap();
    assert_ne!(found.operations()[0].call, found.operations()[1].call);
}

#[test]
fn other_lines_and_records_are_skipped_and_counted() {
    let lines =
        ["Run of 3 May", "[main] WARN 1 ok, 2 retried", "\tat a.b(C.java:3)", "(see above)", "#tag", "café"];
    for (text, records) in [
        (log(), &[":nemesis :info [:cut 1] #<Net>", " {:type :ok :f :read}", " {:fail 3 :ok 5}"][..]),
        (edn(), &["{:f [1 2] :type :begin :process :nemesis :value #\"\\d\"}", "{:level :warn}"]),
        (json(), &[r#"{"process":"nemesis","type":7,"f":{},"value":NaN}"#, r#"{"type":"config","nodes":3}"#]),
    ] {
        for line in lines.iter().chain(records) {
            for text in [format!("{line}\n{text}"), with_line(&text, line), format!("{text}{line}\n")] {
                // Only the first event distinguishes a log from EDN.
                if text.trim_start().starts_with('{') && text.contains("\t:ok") {
                    continue;
                }
                let bytes: Vec<u8> = text.chars().map(|c| c as u8).collect();
                assert_eq!(history(&bytes), history(log()), "{text}");
                let counts = parse(&bytes, None).unwrap().counts();
                assert_eq!(counts.to_string(), "3 ok, 0 failed, 0 unknown, 1 skipped", "{text}");
            }
        }
    }
}

#[test]
fn a_last_line_of_other_text_needs_no_newline() {
    for text in [edn(), json()] {
        for line in
            ["Done", "Run of 3 May", "[main] WARN 1 ok, 2 retried", "(see above)", "took {3 s}", "café"]
        {
            let text = format!("{text}{line}");
            assert_eq!(history(&text), history(log()), "{text}");
            assert_eq!(parse(text.as_bytes(), None).unwrap().counts().skipped, 1, "{text}");
        }
    }
}

#[test]
fn an_event_that_is_cut_off_anywhere_is_an_error() {
    let tagged = |tag: &str| edn().replace('{', &format!("{tag}{{"));
    for text in [edn(), json(), tagged("#jepsen.history.Op"), tagged("#op "), tagged("^:late ")] {
        let last = text.trim_end().rfind('\n').unwrap() + 1;
        for end in last + 1..text.trim_end().len() {
            assert_eq!(rejection(&text[..end]).0, 6, "{}", &text[..end]);
        }
        assert_eq!(rejection(&format!("{text}INFO {{:proc")).0, 7);
    }
}

#[test]
fn other_fields_may_hold_anything() {
    let deep = "[".repeat(100) + &"]".repeat(100);
    for value in [
        &deep,
        "#\"\\d+\"",
        "#object[a.B 0x1f \"c\"]",
        "#<Socket a>",
        "#'a/b",
        "{:odd}",
        "\"C:\\dir\"",
        "##NaN",
    ] {
        for field in ["debug", "error"] {
            let text = edn().replace(":value", &format!(":{field} {value} :value"));
            assert_eq!(history(&text), history(log()), "{text}");
        }
    }
    for value in [&deep, "NaN", "None", r#""\ud800 C:\dir""#, r#"{"a":[1,"}"],}"#] {
        for field in ["debug", "error"] {
            let text = json().replace("\"value\"", &format!("\"{field}\":{value},\"value\""));
            assert_eq!(history(&text), history(log()), "{text}");
        }
    }
    assert_eq!(history(json().replace("\"value\"", "\"Value\"").replace("\"ok", "\"OK")), history(log()));
}

#[test]
fn clients_may_have_names_in_a_log() {
    for prefix in ["", "INFO  jepsen.util - ", "10:00:01 [worker] "] {
        let named: String = log().lines().map(|line| format!("{prefix}client-{line}\n")).collect();
        assert_eq!(history(&named).unwrap().counts().ok, 3, "{named}");
        assert!(!holds(&named));
    }
}

#[test]
fn a_damaged_event_is_an_error_with_its_line() {
    for (text, lines) in [
        (
            log(),
            &[
                "0 :okay :read 7",
                "0 ok read 7",
                "ann :ok :read 7",
                ":ok :read 7",
                "2 :invoke :write x 7",
                "{\"type\":\"invoke\"}",
            ][..],
        ),
        (
            edn(),
            &[
                ":process 0, :type :ok}",
                "INFO {:process 2 :type :ok}",
                "{:process nil :type :ok :f :read}",
                "2 :invoke :read",
            ],
        ),
        (
            json(),
            &[
                r#"{"client":2,"event":"invoke"}"#,
                r#"{"process":2,"type":"invoke","op":"read"}"#,
                r#"{"process":2,"type":"invoke","f":"write","value":None}"#,
            ],
        ),
    ] {
        for line in lines {
            assert_eq!(rejection(&with_line(&text, line)).0, 3, "{line}");
        }
    }
}

#[test]
fn a_value_under_another_name_is_an_error() {
    let missing = ReadErrorKind::Missing("value");
    assert_eq!(rejection(&json().replace("value", "data")), (1, missing.clone()));
    assert_eq!(rejection(&edn().replace(":value", ":value nil :data")), (1, missing.clone()));
    assert_eq!(rejection(&edn().replace(":read, :value 7", ":read, :result 7")), (6, missing.clone()));
    assert_eq!(rejection("0 :invoke :write\n0 :ok :write\n"), (1, missing));
    assert!(holds("{:process 0 :type :invoke :f :read}{:process 0 :type :ok :f :read :time 5}"));
    let unanswered = parse(b"0 :invoke :contains 4\n0 :ok :contains 4\n", None).unwrap();
    assert_eq!(unanswered.history(ModelName::Set).unwrap_err().line, 2);
}

#[test]
fn the_value_of_the_completion_counts_unless_it_only_acknowledges() {
    let call = |f: &str, argument: &str, response: &str| {
        history(format!("0 :invoke :{f} {argument}\n0 :ok :{f} {response}\n")).unwrap().operations()[0]
            .call
            .clone()
    };
    for (argument, response) in
        [("nil", "4"), ("", "4"), ("3", "4"), ("4", "nil"), ("4", "true"), ("4", "\"OK\""), ("4", "")]
    {
        assert_eq!(call("write", argument, response), Call::Write(4.into()), "{argument}, {response}");
    }
    assert_eq!(call("cas", "nil", "[1 2]"), Call::Cas { expected: 1.into(), new: 2.into() });
}

/// Two clients' files, the reader's first. Each pair is the times of an invocation and its completion.
fn joined(read: [&str; 2], write: [&str; 2]) -> String {
    let event = |process, kind, f, value, time| {
        format!("{{:process {process} :type :{kind} :f :{f} :value {value} :time {time}}}\n")
    };
    event(0, "invoke", "read", "nil", read[0])
        + &event(0, "ok", "read", "nil", read[1])
        + &event(1, "invoke", "write", "1", write[0])
        + &event(1, "ok", "write", "1", write[1])
}

#[test]
fn joined_files_are_sorted_by_time() {
    let dates = ["02-29T23:59:59.5Z", "03-01T02:00:00+02:00", "03-01T00:00:00.25Z", "02-29T23:01:00-01:00"];
    let dates = dates.map(|date| format!("#inst \"2024-{date}\""));
    for [a, b, c, d] in
        [["9", "10", "11", "12"], ["0.9", "1.25", "1.3", "2"], dates.each_ref().map(String::as_str)]
    {
        assert!(!holds(&joined([c, d], [a, b])), "the read began after the write");
        assert!(holds(&joined([b, d], [a, c])) && holds(&joined([b, d], [a, b])), "they overlap");
    }
    let text = joined(["3", "4"], ["1", "2"]);
    let recording = parse(text.as_bytes(), None).unwrap();
    assert_eq!(recording.history(ModelName::Register).unwrap().lines, [3, 1]);
    assert_eq!(recording.ignore_times().history(ModelName::Register).unwrap().lines, [1, 3]);
}

#[test]
fn times_that_give_no_order_are_rejected() {
    let text = joined(["3", "4"], ["1", "2"]);
    let instant = joined(["5", "5"], ["5", "5"]);
    for (text, line) in [
        (text.replace(":process 1", ":process 0"), 3),
        (text.replace(":time 2", ""), 4),
        (instant.repeat(2) + &text.replace(":process ", ":process 1"), 7),
    ] {
        assert!(matches!(rejection(&text), (found, ReadErrorKind::Unordered(_)) if found == line), "{text}");
    }
}

#[test]
fn a_log_is_sorted_if_it_was_joined_but_not_for_jitter() {
    let stamped = |lines: [(u32, &str); 4]| {
        lines.map(|(millis, line)| format!("2024-05-01 10:00:00,{millis:03} INFO {line}\n")).concat()
    };
    let (read, seen, write, done) =
        ("0 :invoke :read nil", "0 :ok :read nil", "1 :invoke :write 1", "1 :ok :write 1");
    assert!(!holds(&stamped([(3, read), (4, seen), (1, write), (2, done)])));
    assert!(holds(&stamped([(1, write), (3, read), (2, done), (4, seen)])));
}

#[test]
fn transactions_may_take_the_short_forms_of_elle() {
    let expected = [
        Access::Read { key: 1.into(), value: Value::list([2]) },
        Access::Append { key: 1.into(), value: 3.into() },
    ];
    let done = ":type :ok :value [[:r 1 [2]] [:append 1 3]]";
    for text in [
        format!("{{{done}}}"),
        format!("{{:process 0 :f :transfer {done}}}"),
        format!("{{:process 0 :type :invoke :value [[:r 1] [:append 1 nil]]}}{{:process 0 {done}}}"),
        format!("{{:process 0 :type :invoke :f nil}}{{:process 0 {done}}}"),
    ] {
        let read = parse(text.as_bytes(), None).unwrap().transactions(Workload::ListAppend).unwrap();
        assert_eq!(read.transactions[0].accesses, expected, "{text}");
        assert!(matches!(read.transactions[0].status, Status::Committed { .. }), "{text}");
    }
}

#[test]
fn a_transaction_without_a_process_may_time_out() {
    let read =
        parse(b"{:type :info :value [[:w 1 2]]}", None).unwrap().transactions(Workload::RwRegister).unwrap();
    assert_eq!((read.transactions[0].status, read.transactions[0].accesses.len()), (Status::Unknown, 1));
}

#[test]
fn a_failure_that_only_mentions_a_timeout_had_no_effect() {
    let text = "0 :invoke :txn [[:w 1 2]]\n0 :fail :txn [[:w 1 2]] :timeout\n";
    let read = parse(text.as_bytes(), None).unwrap().transactions(Workload::RwRegister).unwrap();
    assert_eq!(read.transactions[0].status, Status::Aborted);
    let text = "0 :invoke :write 2\n0 :fail :write 2 [:rejected :timeout]\n";
    assert_eq!(history(text).unwrap().operations()[0].reply, Reply::Failed);
}

#[test]
fn a_null_value_beside_a_result_is_an_error() {
    let read = |result: &str| {
        let event = |kind| format!(r#"{{"process":0,"type":"{kind}","f":"read","value":null"#);
        format!("{}}}\n{},\"result\":{result}}}\n", event("invoke"), event("ok"))
    };
    assert_eq!(rejection(&read("7")), (2, ReadErrorKind::Missing("value")));
    assert!(holds(&read("null")));
}

#[test]
fn the_name_of_the_time_field_may_have_a_unit() {
    let stale = |name: &str| {
        let events = [
            (0, "invoke", "read", "null", 30),
            (0, "ok", "read", "null", 40),
            (1, "invoke", "write", "1", 10),
            (1, "ok", "write", "1", 20),
        ];
        let line = |(process, kind, f, value, time)| {
            format!(
                "{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"{f}\",\"value\":{value},\"{name}\":{time}}}\n"
            )
        };
        events.map(line).concat()
    };
    for name in ["time_ms", "timestampNanos", "ts-us"] {
        assert!(!holds(&stale(name)), "{name}");
    }
    assert!(holds(&stale("timeout_ms")));
}
