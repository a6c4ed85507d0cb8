//! The log readers, on realistic files and on malformed ones.

use proptest::prelude::*;
use quorate_check::history::Reply;
use quorate_check::models::{CasRegister, Queue};
use quorate_check::read::{FailedCas, Format, ModelName, ReadError, ReadErrorKind, parse, parse_strict};
use quorate_check::txn::Workload;
use quorate_check::{Budget, Call, History, Value, linearizable};
use quorate_core::Rng;

fn history(text: &str, model: ModelName) -> Result<History, ReadError> {
    parse(text.as_bytes(), None)?.history(model).map(|recorded| recorded.history)
}

fn error(text: &str, model: ModelName) -> (u32, u32, ReadErrorKind) {
    let error = history(text, model).expect_err("an invalid file");
    (error.line, error.column, error.kind)
}

#[test]
fn the_format_is_detected_from_the_file() {
    for (text, format) in [
        ("{:process 0, :type :invoke, :f :read, :value nil}", Format::Edn),
        ("\u{feff}\n [ {:process 0 :type :invoke :f :read}]", Format::Edn),
        ("; a remark\n({:process 0 :type :invoke :f :read})", Format::Edn),
        ("#jepsen.history.Op{:process 0 :type :invoke :f :read}", Format::Edn),
        ("[]", Format::Edn),
        ("{:process 0, :type :invoke, :f :get, :key \"0\", :value nil}", Format::PorcupineKv),
        ("{\"process\":0,\"type\":\"invoke\",\"f\":\"read\"}", Format::JsonLines),
        ("[{\"process\":0,\"type\":\"invoke\",\"f\":\"read\"}]", Format::JsonLines),
        ("INFO  jepsen.util - 0\t:invoke\t:read\tnil", Format::JepsenLog),
        ("2016-01-02 10:00:00 INFO [worker 3] jepsen.util: 3 :invoke :read nil", Format::JepsenLog),
    ] {
        let recording = parse(text.as_bytes(), None).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(recording.format(), format, "{text}");
    }
}

#[test]
fn all_formats_give_the_same_history() {
    let edn = "[{:process 0, :type :invoke, :f :cas, :value [1 2]} ; nobody knows\n\
               {:type :info, :f :cas, :value :timed-out, :process 0, :error :timeout},\n\
               {:process 1, :type :invoke, :f :read}{:process 1, :type :ok, :f :read, :value -7}]";
    let json = "{\"process\":0,\"type\":\"invoke\",\"f\":\"cas\",\"value\":[1,2],\"time\":1.5e3}\r\n\
                {\"process\":0,\"type\":\"info\",\"f\":\"cas\",\"value\":null}\r\n\
                {\"process\":1,\"type\":\"invoke\",\"f\":\"read\",\"value\":null}\r\n\
                {\"process\":1,\"type\":\"ok\",\"f\":\"read\",\"value\":-7}";
    let log = "INFO  jepsen.core - Worker 0 starting\r\nINFO  jepsen.util - 0\t:invoke\t:cas\t[1 2]\r\n\
               INFO  jepsen.util - 0\t:info\t:cas\t:timed-out\r\nINFO  jepsen.util - :nemesis :info :start nil\r\n\
               java.lang.Exception: at 3\r\n\
               INFO  jepsen.util - 1 :invoke :read nil\r\nINFO  jepsen.util - 1 :ok :read -7\r\n";
    let expected = history(edn, ModelName::CasRegister).unwrap();
    assert_eq!(expected.operations().len(), 2);
    assert_eq!(expected.operations()[0].reply, Reply::Unknown);
    assert_eq!(expected.operations()[1].output(), Some(&Value::Int(-7)));
    for text in [json, log] {
        assert_eq!(history(text, ModelName::CasRegister).unwrap(), expected, "{text}");
    }
}

#[test]
fn pairs_hold_keys_only_if_every_value_is_a_pair() {
    let keyed = "{:process 0 :type :invoke :f :cas :value [7 [1 2]]}{:process 0 :type :ok :f :cas :value [7 [1 2]]}\
                 {:process 0 :type :invoke :f :read :value [8 nil]}{:process 0 :type :ok :f :read :value [8 1]}";
    let keyed = history(keyed, ModelName::CasRegister).unwrap();
    let keys: Vec<&Value> = keyed.operations().iter().map(|operation| &operation.key).collect();
    assert_eq!(keys, [&Value::Int(7), &Value::Int(8)]);
    assert_eq!(keyed.operations()[0].call, Call::Cas { expected: 1.into(), new: 2.into() });
    assert_eq!(keyed.operations()[1].output(), Some(&Value::Int(1)));
    let plain = "{:process 0 :type :invoke :f :cas :value [1 2]}{:process 0 :type :ok :f :cas :value [1 2]}";
    assert_eq!(history(plain, ModelName::CasRegister).unwrap().operations()[0].key, Value::Nil);
    let vectors = "{:process 0 :type :invoke :f :write :value [1 2]}{:process 1 :type :invoke :f :read}";
    let vectors = history(vectors, ModelName::Register).unwrap();
    assert_eq!(vectors.operations()[0].call, Call::Write(Value::list([1i64, 2])));
}

#[test]
fn a_failed_cas_means_a_mismatch_only_in_logs_by_default() {
    let log = "INFO  jepsen.util - 0 :invoke :write 1\nINFO  jepsen.util - 0 :ok :write 1\n\
               INFO  jepsen.util - 0 :invoke :cas [1 2]\nINFO  jepsen.util - 0 :fail :cas [1 2]\n";
    let edn = "{:process 0 :type :invoke :f :write :value 1}{:process 0 :type :ok :f :write :value 1}\
               {:process 0 :type :invoke :f :cas :value [1 2]}{:process 0 :type :fail :f :cas :value [1 2]}";
    let holds = |text: &str, meaning: Option<FailedCas>| {
        let recording = parse(text.as_bytes(), None).unwrap();
        let recording = match meaning {
            Some(meaning) => recording.failed_cas(meaning),
            None => recording,
        };
        let history = recording.history(ModelName::CasRegister).unwrap().history;
        linearizable(&CasRegister::default(), &history, &Budget::default()).holds()
    };
    assert!(!holds(log, None));
    assert!(holds(edn, None));
    assert!(holds(log, Some(FailedCas::Nothing)));
    assert!(!holds(edn, Some(FailedCas::Mismatch)));
}

#[test]
fn an_operation_without_a_completion_is_unknown() {
    let text = "{:process 0 :type :invoke :f :write :value 1}{:process 0 :type :invoke :f :write :value 2}\
                {:process 0 :type :ok :f :write :value 2}{:process 5 :type :invoke :f :write :value 3}";
    let history = history(text, ModelName::Register).unwrap();
    let replies: Vec<bool> =
        history.operations().iter().map(|operation| operation.reply == Reply::Unknown).collect();
    assert_eq!(replies, [true, false, true]);
}

fn read_of(written: &str, format: &str) -> Value {
    let text = match format {
        "json" => format!(
            "{{\"process\":0,\"type\":\"invoke\",\"f\":\"read\"}}\n\
             {{\"process\":0,\"type\":\"ok\",\"f\":\"read\",\"value\":{written}}}"
        ),
        _ => {
            format!("{{:process 0 :type :invoke :f :read}}{{:process 0 :type :ok :f :read :value {written}}}")
        }
    };
    let history = history(&text, ModelName::Register).expect("a read that was written above");
    history.operations()[0].output().cloned().expect("a response")
}

#[test]
fn numbers_are_equal_however_they_are_written() {
    let assert_equal = |format: &str, written: &[&str]| {
        for other in written {
            assert_eq!(read_of(written[0], format), read_of(other, format), "{} and {other}", written[0]);
        }
    };
    let long = "123456789012345678901234567890";
    assert_equal("edn", &[long, &format!("{long}N"), &format!("+{long}"), &format!("00{long}N")]);
    assert_equal("edn", &["-123456789012345678901234567890", "-0123456789012345678901234567890N"]);
    assert_equal("edn", &["7", "+7", "7N"]);
    assert_equal("edn", &["1.5", "1.50", "+01.5", "15e-1"]);
    assert_equal("json", &["1", "1.0", "10e-1", "1e0", "100E-2"]);
    assert_equal("json", &["-2000", "-2e3", "-2000.00"]);
    assert_equal("json", &["0.25", "25e-2", "0.250"]);
    assert_equal("json", &["0", "-0", "0.0", "-0.0", "0e9"]);
    assert_equal("json", &["123456789012345678901234567890", "123456789012345678901234567890.0"]);
    // In Clojure a floating-point number is never equal to an integer.
    assert_ne!(read_of("1.0", "edn"), read_of("1", "edn"));
    assert_ne!(read_of("1e99999999999999999999", "json"), read_of("1e9999999999999999999", "json"));
    assert_eq!(read_of("1e400000", "json"), Value::Number("1e400000".into()));
    for format in ["edn", "json"] {
        let least = "1e-9223372036854775808";
        assert_eq!(read_of(least, format), Value::Number(least.into()));
    }
    assert_eq!(read_of("22/7", "edn"), Value::Number("22/7".into()));
}

#[test]
fn a_timed_out_write_is_unknown_even_if_logged_as_failed() {
    let log = "INFO  jepsen.util - 0 :invoke :write 3\nINFO  jepsen.util - 0 :fail :write :timed-out\n\
               INFO  jepsen.util - 1 :invoke :read nil\nINFO  jepsen.util - 1 :ok :read 3\n";
    let timed_out = history(log, ModelName::CasRegister).unwrap();
    assert_eq!(timed_out.operations()[0].reply, Reply::Unknown);
    assert!(linearizable(&CasRegister::default(), &timed_out, &Budget::default()).holds());
    let refused = history(&log.replace(":timed-out", ":refused"), ModelName::CasRegister).unwrap();
    assert_eq!(refused.operations()[0].reply, Reply::Failed);
}

#[test]
fn comments_and_commas_between_events_are_skipped() {
    let json = "{\"process\":0,\"type\":\"invoke\",\"f\":\"read\"}";
    let log = "0\t:invoke\t:read\tnil";
    let edn = "{:process 0 :type :invoke :f :read}";
    for (text, format) in [
        (format!("# made by hand\n{json},\n// a remark\n{json},\n"), Format::JsonLines),
        (format!("// made by hand\n[{json},\n{json}]"), Format::JsonLines),
        (format!("; made by hand\n{log}\n{log}\n"), Format::JepsenLog),
        (format!("# made by hand\n{log}\n{log}\n"), Format::JepsenLog),
        (format!("# made by hand\n{edn}\n# more\n{edn}"), Format::Edn),
        (format!("; made by hand\n{edn}{edn}"), Format::Edn),
    ] {
        let recording = parse(text.as_bytes(), None).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!((recording.format(), recording.events().len()), (format, 2), "{text}");
    }
}

#[test]
fn a_drain_dequeues_its_items_in_order() {
    let put = |item: i64| {
        format!(
            "{{:process 0 :type :invoke :f :enqueue :value {item}}}{{:process 0 :type :ok :f :enqueue :value {item}}}\n"
        )
    };
    let with = |items: &str| {
        let drain = format!(
            "{{:process 1 :type :invoke :f :drain}}\n{{:process 1 :type :ok :f :drain :value {items}}}"
        );
        history(&(put(1) + &put(2) + &put(3) + &drain), ModelName::Queue)
    };
    let holds = |items: &str| linearizable(&Queue, &with(items).unwrap(), &Budget::default()).holds();
    assert!(holds("[1 2 3]") && holds("[1 2]") && holds("[]"));
    assert!(!holds("[2 1]") && !holds("[1 2 3 4]") && !holds("[1 1]"));
    let drained = "{:process 1 :type :invoke :f :drain}\n{:process 1 :type :ok :f :drain :value [1 2]}\n\
                   {:process 0 :type :invoke :f :enqueue :value 7}";
    let drained = put(1) + drained;
    let recording = parse(drained.as_bytes(), None);
    assert_eq!(recording.unwrap().history(ModelName::Queue).unwrap().lines, [1, 2, 2, 4]);
    // A drain that never returned may have removed any number of items.
    assert!(matches!(
        error(&(put(1) + "{:process 1 :type :invoke :f :drain}"), ModelName::Queue).2,
        ReadErrorKind::BadValue { .. }
    ));
    let empty = "{:process 0 :type :invoke :f :dequeue}{:process 0 :type :ok :f :dequeue :value :empty}";
    assert_eq!(history(empty, ModelName::Queue).unwrap().operations()[0].output(), Some(&Value::Nil));
}

#[test]
fn a_compare_and_set_may_name_its_parts() {
    let text = "{\"process\":0,\"type\":\"invoke\",\"f\":\"cas\",\"value\":{\"old\":1,\"new\":2}}";
    let expected = Call::Cas { expected: 1.into(), new: 2.into() };
    assert_eq!(history(text, ModelName::CasRegister).unwrap().operations()[0].call, expected);
}

#[test]
fn errors_name_the_line_and_the_column() {
    let good = "{:process 0 :type :invoke :f :read}\n";
    let with = |bad: &str| error(&format!("{good}{bad}"), ModelName::Register);
    assert_eq!(with("  nonsense {"), (2, 3, ReadErrorKind::Expected("an event in braces")));
    assert_eq!(with("{:process 0"), (2, 1, ReadErrorKind::Unfinished("event")));
    assert_eq!(with("{:type :ok :f :read}"), (2, 1, ReadErrorKind::Missing("process")));
    assert_eq!(with("{:process 7 :type :ok :f :read}"), (2, 1, ReadErrorKind::Orphan));
    assert_eq!(with("{:process 7 :type :no :f :read}").2, ReadErrorKind::UnknownType("no".into()));
    assert_eq!((with("ä {:process 1}").0, with("{:process 7 :type :ok :f \"ä").1), (2, 26));
    assert!(matches!(with("{:process 7 :type :invoke :f :fly}").2, ReadErrorKind::UnknownFunction { .. }));
    assert_eq!(error("", ModelName::Register).2, ReadErrorKind::NoEvents);
    let two = format!("[{good}]\n[{good}]");
    assert_eq!(error(&two, ModelName::Register).0, 3, "two histories are not one");
    assert_eq!(error("some text\n", ModelName::Register).2, ReadErrorKind::NoEvents);
    assert_eq!(
        parse(b"{\n \xff", None).unwrap_err(),
        ReadError { line: 2, column: 2, kind: ReadErrorKind::NotUtf8 }
    );
    let torn = "INFO  jepsen.util - 3\t:invoke\t:read\tnil\nINFO  jepsen.util - 3\t:o";
    assert_eq!(error(torn, ModelName::Register).0, 2);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn deep_nesting_is_an_error_and_does_not_overflow_the_stack() {
    for (open, format) in
        [("[", Format::Edn), ("{:a ", Format::Edn), ("#{", Format::Edn), ("[", Format::JsonLines)]
    {
        let deep = open.repeat(1_000_000);
        let text = match format {
            Format::JsonLines => format!("{{\"process\":0,\"value\":{deep}"),
            _ => format!("{{:process 0 :value {deep}"),
        };
        assert_eq!(parse(text.as_bytes(), Some(format)).unwrap_err().kind, ReadErrorKind::TooDeep);
    }
    for text in
        ["#_".repeat(1_000_000), "#_ [".repeat(1_000_000), "#a ".repeat(1_000_000), "^".repeat(1_000_000)]
    {
        assert!(parse(text.as_bytes(), Some(Format::Edn)).is_err());
    }
}

const SEEDS: [&str; 5] = [
    "[{:process 0, :type :invoke, :f :txn, :value [[:append 1 \"a\\n\"] [:r :x #{1 2N -3.5 \\c}]]} ; x\n #_ {:a 1}]",
    "{:process 4, :type :ok, :f :get, :key \"3\", :value \"x \\u00e4 y\"}\n#a.b{:process 4 :type :fail :f :put}",
    "{\"process\":0,\"type\":\"invoke\",\"f\":\"read\",\"value\":{\"a\":[1,true,null,\"\\ud83d\\ude00\"]}}\n",
    "INFO  jepsen.util - 4\t:invoke\t:cas\t[2 4]\r\nINFO  jepsen.util - 4\t:fail\t:cas\t[2 4] :error\n",
    "({:process 1 :type :invoke :f :enqueue :value 5}{:process 1 :type :info :f :enqueue :value nil})",
];

/// Parses the bytes with every format, model and workload. No input may cause a panic or a hang.
fn read_all(bytes: &[u8]) {
    for format in [None].into_iter().chain(Format::ALL.map(Some)) {
        let Ok(recording) = parse(bytes, format) else { continue };
        for model in ModelName::ALL {
            let _ = recording.history(model);
        }
        for workload in [Workload::ListAppend, Workload::RwRegister] {
            let _ = recording.transactions(workload);
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn damaged_files_are_parsed_or_rejected() {
    for seed in 0..20_000 {
        let mut rng = Rng::from_seed(seed);
        let mut bytes = SEEDS[rng.index(SEEDS.len())].as_bytes().to_vec();
        for _ in 0..=rng.index(6) {
            let at = rng.index(bytes.len());
            match rng.index(4) {
                0 => bytes[at] = rng.next_u64() as u8,
                1 => bytes.truncate(at.max(1)),
                2 => {
                    let donor = SEEDS[rng.index(SEEDS.len())].as_bytes();
                    let from = rng.index(donor.len());
                    let to = (from + rng.index(12)).min(donor.len());
                    bytes.splice(at..at, donor[from..to].iter().copied());
                }
                _ => {
                    let end = (at + rng.index(8)).min(bytes.len());
                    bytes.drain(at..end);
                }
            }
            if bytes.is_empty() {
                bytes.push(b' ');
            }
        }
        read_all(&bytes);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_are_parsed_or_rejected(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        read_all(&bytes);
    }

    #[test]
    fn arbitrary_brackets_are_parsed_or_rejected(text in "[\\[\\](){}#_^:\"\\\\a1 ;,\n-]{0,120}") {
        read_all(text.as_bytes());
    }
}

#[test]
fn json_may_have_nonstandard_numbers_control_characters_and_repeated_keys() {
    assert_eq!(quorate_check::read::value("truer", Format::JsonLines), Ok("truer".into()));
    assert_eq!(read_of("007", "json"), Value::Int(7));
    assert_eq!(read_of("-Infinity", "json"), Value::Number("-Infinity".into()));
    assert_eq!(read_of("\"a\tb\nc\"", "json"), "a\tb\nc".into());
    let entries = [("a".into(), 1.into()), ("a".into(), 2.into())];
    assert_eq!(read_of(r#"{"a":2,"a":1}"#, "json"), Value::Map(entries.into()));
}

#[test]
fn json_errors_name_the_line_and_the_column() {
    let with = |bad: &str| error(&format!("{{\"process\":null}}\n{bad}"), ModelName::Register);
    assert_eq!(with("{\"value\":1234567,\n \"f\" 1}"), (3, 6, ReadErrorKind::Expected("`:`")));
    assert_eq!(with("{\"process\":0,\n\"type\": \"no\"\n}"), (3, 9, ReadErrorKind::UnknownType("no".into())));
    assert_eq!(with("{\"value\":\n[1,\n2"), (3, 1, ReadErrorKind::Unfinished("array")));
}

#[test]
fn an_unpaired_surrogate_is_an_error() {
    for format in [Format::Edn, Format::JsonLines] {
        assert!(quorate_check::read::value(r#""\ud800\udbff""#, format).is_err());
    }
}

#[test]
fn a_malformed_value_is_an_error_with_its_line() {
    let json = |value: &str| {
        let event = |kind, value| format!(r#"{{"process":1,"type":"{kind}","f":"read","value":{value}}}"#);
        format!("{}\n{}", event("invoke", "null"), event("ok", value))
    };
    let edn = |value: &str| {
        format!("{{:process 1 :type :invoke :f :read}}\n{{:process 1 :type :ok :f :read :value {value}}}")
    };
    let log = |value: &str| format!("1 :invoke :read nil\n1 :ok :read {value}");
    let invalid = ReadErrorKind::Expected("a valid number");
    assert_eq!(error(&json("1x"), ModelName::Register), (2, 45, invalid));
    let everywhere = [
        "1x", "-1x", "1.2.3", "1e", "1e+", "1-2", "1.5N", "1/", "0x", "99r1", "2r12", "[1 2x]", ".5", "@a",
        "##x",
    ];
    let files = everywhere.iter().flat_map(|value| [json(value), edn(value), log(value)]);
    let in_json =
        ["-", "-x", "0x1F", "1N", "1M", "[1,2x]", r#"{"a":1x}"#, "truex", r#"1,"value":2"#].map(json);
    for file in files.chain(in_json).chain([edn("1 :value 2")]) {
        assert_eq!(error(&file, ModelName::Register).0, 2, "{file}");
    }
}

#[test]
fn clojures_other_numbers_are_read() {
    for text in ["0x1F", "+0X1fN", "2r11111", "36rV"] {
        assert_eq!(read_of(text, "edn"), Value::Int(31), "{text}");
    }
    assert_eq!(read_of("-0x1F", "edn"), Value::Int(-31));
    for text in ["1.50M", "-1/3", "##-Inf"] {
        assert_eq!(read_of(text, "edn"), Value::Number(text.into()));
    }
}

proptest! {
    #[test]
    fn a_json_number_is_read_only_if_rust_reads_it(text in "-?[0-9][-+.0-9eExN]{0,6}") {
        let file = format!(r#"{{"process":1,"type":"invoke","f":"write","value":{text}}}"#);
        prop_assert_eq!(parse(file.as_bytes(), None).is_ok(), text.parse::<f64>().is_ok());
    }

    #[test]
    fn a_malformed_edn_number_does_not_panic(text in "[-+]?[0-9][-+./0-9erxXNMé]{0,6}") {
        let file = format!("{{:process 1 :type :invoke :f :write :value {text}}}");
        let is_read = parse(file.as_bytes(), None).is_ok();
        prop_assert!(is_read || text.parse::<f64>().is_err());
    }
}

#[test]
fn strict_parsing_rejects_what_is_not_valid_in_the_format() {
    let json = |text: &str| format!(r#"{{"process":1,"type":"invoke","f":"write","value":{text}"#);
    let edn = |text: &str| format!("{{:process 1 :type :invoke :f :write :value {text}");
    let log = |text: &str| format!("1 :invoke :write {text}\n");
    let in_json = ["007}", "1.}", "1,}", "1},", r#"1,"x":1x}"#, r#"1,"x":NaN}"#, "\"\t\"}", "1} // note"];
    let in_edn = [
        "01}",
        "1.}",
        "1/0}",
        "1 :x 1x}",
        "1 :x 1 :x 2}",
        "#{1 1}}",
        "::a}",
        ":}",
        "a@b}",
        r"\ab}",
        r#""\/"}"#,
        "1 #_ 1x}",
        "1 :x #<Socket>}",
    ];
    let files = (in_json.map(|text| [json("0}"), json(text)]).into_iter())
        .chain(in_edn.map(|text| [edn("0}"), edn(text)]))
        .chain(["007", "[1.]"].map(|text| [log("0"), log(text)]));
    for lines in files {
        let file = format!("{}\n{}", lines[0].trim_end(), lines[1]);
        assert!(parse(file.as_bytes(), None).is_ok(), "{file}");
        assert!(parse_strict(lines[0].as_bytes(), None).is_ok(), "{file}");
        assert_eq!(parse_strict(file.as_bytes(), None).err().map(|error| error.line), Some(2), "{file}");
    }
    for line in [json("1}\n}"), edn("1}\n}")] {
        assert_eq!(parse_strict(line.as_bytes(), None).unwrap_err().line, 2);
    }
}

#[test]
fn strict_parsing_rejects_damaged_and_cut_off_files() {
    let json = "{\"process\":1,\"type\":\"invoke\",\"f\":\"write\",\"value\":\"a\"}\n";
    let edn = "{:process 1 :type :invoke :f :write :value \"a\"}\n";
    let log = "1 :invoke :read \"a\"\n";
    let wide = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let mut files = Vec::from(
        ["1 :ok :read", "1 :ok :read\n", "1 :ok :read 1"].map(|cut| [log, cut].concat().into_bytes()),
    );
    files.push([json, "\u{feff}", json].concat().into());
    for line in [json, edn, log] {
        assert!(parse_strict(&wide(&format!("\u{feff}{}", line.replace('\n', "\r\n"))), None).is_ok());
        let (before, after) = line.split_once("\"a").unwrap();
        files.extend([
            [line, "\0\0\0"].concat().into(),
            [&wide(line)[..], b"{"].concat(),
            [&wide(&[line, before, "\""].concat())[..], b"\x00\xd8", &wide(after)].concat(),
            [[line, before, "\""].concat().as_bytes(), b"\xe9", after.as_bytes()].concat(),
        ]);
    }
    for file in files {
        assert_eq!(
            parse_strict(&file, None).err().map(|error| error.line),
            Some(2),
            "{}",
            file.escape_ascii()
        );
    }
}

#[test]
fn a_log_that_is_cut_off_before_the_value_of_a_read_is_an_error() {
    assert_eq!(error("1 :invoke :read nil\n1 :ok :read\t", ModelName::Register).0, 2);
}

#[test]
fn strict_parsing_accepts_what_clojure_prints() {
    let file = r#"; comment
        [#jepsen.history.Op{:process 1, :type :invoke, :f :write, :value [0 -0.5 1e3 1/3 7N 1.5M ##Inf \a \newline]}
         {:process :nemesis :type :info :f :start :error #object[java.net.Socket 0x1f "a\\/\n"] #_ #_ :x 1
          :a/b #:c{:d #{a.b$c/e-f? / nil}} :1 ()}]"#;
    assert_eq!(parse_strict(file.as_bytes(), None).unwrap().events().len(), 1);
}

proptest! {
    #[test]
    fn strict_parsing_agrees_with_serde_json(text in r#"[-+.0-9e\[\]{}",:a\\ ]{1,6}"#) {
        let file = format!(r#"{{"process":1,"type":"invoke","f":"write","value":1,"x":[{text}]}}"#);
        let is_json = serde_json::from_str::<serde::de::IgnoredAny>(&file).is_ok();
        prop_assert_eq!(parse_strict(file.as_bytes(), None).is_ok(), is_json);
    }

    #[test]
    fn an_unknown_field_that_is_valid_edn_leaves_the_event_unchanged(text in r##"[-#_^\\"{}\[\]:0-9aé/. ]{0,12}"##) {
        let file = format!("{{:process 1 :type :invoke :f :write :x [{text}] :value 1}}");
        if let Ok(recording) = parse_strict(file.as_bytes(), None) {
            let values = Vec::from_iter(recording.events().iter().map(|event| &event.value));
            prop_assert_eq!(values, [&Value::Int(1)]);
        }
    }
}
