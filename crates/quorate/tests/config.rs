//! Loading and checking a config.

use std::time::Duration;

use proptest::prelude::*;
use quorate::cluster::{Config, Error};
use quorate::core::Checkable;

use crate::fixture::SECRET;

const FILE: &str = r#"# Zürich
name = "orders-prod"
directory = "data"
seed = ["a:7000", "b:7000"]
size = 5
may_bootstrap = false
stop_timeout = "1m 30s"
"#;

fn load(bytes: impl AsRef<[u8]>) -> Result<Config, Error> {
    let folder = tempfile::tempdir().expect("a directory");
    std::fs::write(folder.path().join("node.toml"), bytes).expect("a file");
    let mut config = Config::from_file(folder.path().join("node.toml"))?;
    config.directory = config.directory.strip_prefix(folder.path()).unwrap_or(&config.directory).to_owned();
    Ok(config)
}

#[test]
fn a_file_reads_the_same_however_it_was_saved() {
    let config = load(FILE).unwrap();
    assert_eq!((&*config.seed, config.size, config.may_bootstrap), ("a:7000,b:7000", 5, false));
    assert_eq!((config.directory.to_str(), config.stop_timeout), (Some("data"), Duration::from_secs(90)));
    let marked = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    let by_hand = FILE.replace("= 5", "= \" 5\"").replace("false", "\"No\"").replace("\", \"", ",");
    let utf_16 = |bytes: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(bytes));
    let forms = [
        utf_16(u16::to_le_bytes),
        utf_16(u16::to_be_bytes),
        by_hand.into(),
        FILE.replace('\n', "\r").into(),
        marked.into(),
    ];
    for form in forms {
        assert_eq!(format!("{:?}", load(form).unwrap()), format!("{config:?}"));
    }
    assert_eq!(format!("{:?}", toml::from_str::<Config>(FILE).unwrap()), format!("{config:?}"));
    assert_eq!(serde_json::from_str::<Config>(r#"{"size": 5, "zone": null}"#).unwrap().size, 5);
}

#[test]
fn a_mistake_names_its_field_and_shows_no_secret() {
    let valid = [
        ("name", "'test'"),
        ("directory", "'data'"),
        ("seed", "'a:7000'"),
        ("secret", &format!("'{SECRET}'")),
    ];
    for (field, value) in [
        ("name", "''"),
        ("name", "'orders-$STAGE'"),
        ("directory", "' '"),
        ("seed", "''"),
        ("seed", "'a:7000, b'"),
        ("secret", "''"),
        ("secret", "'0a0b0c0d'"),
        ("secret", SECRET),
        ("secrets", &format!("'{SECRET}'")),
        ("client_secret", &format!("'{SECRET}'")),
        ("secret", &format!("1{}", "0".repeat(40))),
        ("seed", "'$(HOST):7000'"),
        ("seed", "'a:0'"),
        ("advertise", "'fd00::1'"),
        ("node", "'db-0'"),
        ("listen", "7000"),
        ("advertise", "'0.0.0.0'"),
        ("advertise", "'db-0'"),
        ("size", "0"),
        ("size", "3.0"),
        ("may_bootstrap", "'never'"),
        ("http", "':8080'"),
        ("stop_timeout", "20"),
        ("cache_bytes", "256"),
        ("history_bytes", "'64 MiB'"),
        ("history_age", "'0s'"),
    ] {
        let lines = valid.iter().copied().filter(|(other, _)| *other != field).chain([(field, value)]);
        let file = String::from_iter(lines.map(|(field, value)| format!("{field} = {value}\n")));
        let error = load(file).and_then(|config| Ok(config.check()?)).expect_err(value);
        let text = format!("{error} {error:?}");
        assert!(
            text.contains(&format!("`{field}`")) && !text.contains("0a0b0c0d"),
            "{field} = {value}: {text}"
        );
    }
    assert!(!format!("{:?}", Config::new("test", "data", "a:7000", SECRET)).contains(SECRET));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_damaged_file_causes_no_panic(at in 0..FILE.len(), bytes in prop::collection::vec(any::<u8>(), 0..4)) {
        let _ = load([&FILE.as_bytes()[..at], &bytes, &FILE.as_bytes()[at + 1..]].concat()).map(|config| config.check());
    }
}
