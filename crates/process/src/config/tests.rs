//! Tests of parsing durations and sizes, and of configuration files with several errors.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::*;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Config {
    listen: std::net::SocketAddr,
    lost_after: NonZeroDuration,
    cache: NonZeroBytes,
    session: Session,
    zones: Vec<Zone>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Session {
    limit: u32,
    retry: Option<NonZeroDuration>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Zone {
    name: String,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: "0.0.0.0:7400".parse().unwrap(),
            lost_after: NonZeroDuration::from_secs(10),
            cache: NonZeroBytes::from_mib(64),
            session: Session::default(),
            zones: Vec::new(),
        }
    }
}

#[test]
fn durations_are_read_with_their_units() {
    for (text, ms, rendered) in [
        ("500ms", 500, "500ms"),
        ("10s", 10_000, "10s"),
        ("90s", 90_000, "90s"),
        ("1h30m", 5_400_000, "90m"),
        (" 7d ", 604_800_000, "7d"),
        ("1500ms", 1_500, "1500ms"),
    ] {
        let duration: NonZeroDuration = text.parse().unwrap();
        assert_eq!(duration.get(), Duration::from_millis(ms), "{text}");
        assert_eq!(duration.to_string(), rendered);
        assert_eq!(rendered.parse(), Ok(duration));
    }
}

#[test]
fn invalid_durations_are_rejected() {
    for text in ["", "10", "s", "10 s", "1.5h", "-1s", "10S", "10sec", "1h30"] {
        let error = text.parse::<NonZeroDuration>().unwrap_err();
        assert!(matches!(error, ParseError::Malformed { .. }), "{text:?}: {error}");
    }
    assert!(matches!("0s".parse::<NonZeroDuration>(), Err(ParseError::Zero { .. })));
    let endless = "99999999999999999999d".parse::<NonZeroDuration>();
    assert!(matches!(endless, Err(ParseError::TooLarge { .. })));
    assert_eq!(NonZeroDuration::new(Duration::from_micros(10)), None);
}

#[test]
fn sizes_are_read_with_their_units() {
    for (text, bytes, rendered) in [
        ("512B", 512, "512B"),
        ("64MiB", 64 << 20, "64MiB"),
        ("2048KiB", 2 << 20, "2MiB"),
        ("1GiB512MiB", 1536 << 20, "1536MiB"),
    ] {
        let size: NonZeroBytes = text.parse().unwrap();
        assert_eq!((size.get(), size.to_string().as_str()), (bytes, rendered));
    }
    for text in ["64", "64MB", "MiB", "64mib"] {
        assert!(matches!(text.parse::<NonZeroBytes>(), Err(ParseError::Malformed { .. })), "{text:?}");
    }
    assert!(matches!("0B".parse::<NonZeroBytes>(), Err(ParseError::Zero { .. })));
}

#[test]
fn file_overrides_defaults_and_unknown_keys_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("berth.toml");
    std::fs::write(&path, "lost_after = \"1m\"\ncolour = 3\n[session]\nlimit = 9\nlimits = 10\n").unwrap();
    let (config, unknown) = load_file::<Config>(&path).unwrap();
    assert_eq!(config.lost_after, NonZeroDuration::from_secs(60));
    assert_eq!((config.cache, config.session.limit), (NonZeroBytes::from_mib(64), 9));
    assert_eq!(unknown, ["colour", "session.limits"]);
}

#[test]
fn config_round_trips_through_toml() {
    let config = Config { zones: vec![Zone { name: "a".to_owned() }], ..Config::default() };
    let text = toml::to_string(&config).unwrap();
    assert_eq!(load_text::<Config>(&text), Ok((config, Vec::new())));
}

#[test]
fn every_error_is_reported_with_its_line_and_column() {
    let text =
        "listen = \"nowhere\"\nlost_after = \"0s\"\ncache = 64\n\n[session]\nlimit = -1\nretry = \"soon\"\n";
    let errors = load_text::<Config>(text).unwrap_err();
    let expected = [
        ("line 1, column 10: ", "invalid socket address"),
        ("line 2, column 14: ", "is zero"),
        ("line 3, column 9: ", "expected a string"),
        ("line 6, column 9: ", "-1"),
        ("line 7, column 9: ", "is not a duration"),
    ];
    assert_eq!(errors.len(), expected.len(), "{errors:#?}");
    for (error, (place, text)) in errors.iter().zip(expected) {
        assert!(error.starts_with(place) && error.contains(text), "{error}");
    }
}

#[test]
fn error_in_an_array_is_reported_with_other_errors() {
    let text = "cache = \"1\"\n[[zones]]\nname = \"a\"\n[[zones]]\nname = 2\n[session]\nlimit = true\n";
    let errors = load_text::<Config>(text).unwrap_err();
    let reported = |line: &str, what: &str| errors.iter().any(|m| m.starts_with(line) && m.contains(what));
    assert!(reported("line 1, ", "is not a size") && reported("line 7, ", "boolean"), "{errors:#?}");
    assert!(reported("line 5, ", "expected a string") && !reported("", "missing field"), "{errors:#?}");
}

#[test]
fn missing_field_in_an_array_is_reported_with_other_errors() {
    let text = "[[zones]]\n[[zones]]\nname = \"b\"\n[session]\nlimit = true\n";
    let errors = load_text::<Config>(text).unwrap_err();
    assert_eq!(errors.len(), 2, "{errors:#?}");
    assert!(errors[0].contains("missing field `name`"), "{errors:#?}");
}

#[test]
fn required_field_is_reported_missing_only_if_absent() {
    #[derive(Debug, Default, PartialEq, Deserialize)]
    struct Strict {
        name: String,
        limit: u32,
    }
    let reported = |text: &str| load_text::<Strict>(text).unwrap_err();
    let wrong = "line 1, column 9: invalid type: boolean `true`, expected u32";
    assert_eq!(reported("limit = true\nname = \"a\"\n"), [wrong]);
    assert_eq!(reported("limit = 1\n"), ["line 1, column 1: missing field `name`"]);
    assert_eq!(reported("limit = true\n"), ["line 1, column 1: missing field `name`", wrong]);
    assert_eq!(
        load_text("limit = 1\nname = \"a\"\n"),
        Ok((Strict { name: "a".to_owned(), limit: 1 }, vec![]))
    );
}

#[test]
fn every_syntax_error_is_reported() {
    let errors = load_text::<Config>("listen = \nlost_after = = 3\n").unwrap_err();
    assert!(errors.len() >= 2, "{errors:#?}");
    assert!(errors[0].starts_with("line 1, "), "{errors:#?}");
}

#[test]
fn read_error_includes_the_path() {
    let error = load_file::<Config>(Path::new("/no/such/berth.toml")).unwrap_err();
    assert_eq!(error.to_string(), "cannot read /no/such/berth.toml");
}
