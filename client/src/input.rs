//! Reads the user's input documents: AWS-style JSON or YAML, from a file or standard input.

use std::io::Read as _;

use berth_yaml::core_schema::{self, Keys};
use serde_json::Value;

use crate::failure::{Failure, OrUsage as _};
use crate::json::{self, HasDescriptor};

/// The maximum number of bytes that expanding YAML aliases may add to a document. The limit is far larger than any
/// valid request.
const ALIAS_BYTES: usize = 64 << 20;

/// The maximum size of an input file. API documents are far smaller, so a larger file is probably the wrong one.
const MAX_BYTES: u64 = 4 * 1024 * 1024;

/// Reads the document at `path`; `-` is standard input.
pub fn read_document(path: &str) -> Result<Value, Failure> {
    let text = read_text(path)?;
    parse_document(&text).map_err(|problem| Failure::usage(format!("{}: {problem}", display_name(path))))
}

/// Returns `given`, or else the content of `file` or standard input. If the content is a single line, strips the
/// trailing newline that an editor or `echo` adds.
pub fn value_of(given: Option<String>, file: Option<&str>) -> Result<String, Failure> {
    if let Some(value) = given {
        return Ok(value);
    }
    let text = read_text(file.unwrap_or("-"))?;
    let line = text.strip_suffix('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
    Ok(line.filter(|line| !line.contains('\n')).map_or_else(|| text.clone(), str::to_owned))
}

/// Parses a document into a message. `path` names the document in error messages.
pub fn message_of<M: HasDescriptor>(document: &Value, path: &str) -> Result<M, Failure> {
    json::from_value(document)
        .map_err(|errors| Failure::usage(format!("{}:\n  {errors}", display_name(path))))
}

fn display_name(path: &str) -> &str {
    if path == "-" { "standard input" } else { path }
}

pub fn read_text(path: &str) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let reading = || format!("reading {}", display_name(path));
    if path == "-" {
        std::io::stdin().take(MAX_BYTES + 1).read_to_end(&mut bytes).or_usage(reading)?;
    } else {
        let file = std::fs::File::open(path).or_usage(reading)?;
        file.take(MAX_BYTES + 1).read_to_end(&mut bytes).or_usage(reading)?;
    }
    if u64::try_from(bytes.len()).is_ok_and(|length| length > MAX_BYTES) {
        let limit = MAX_BYTES >> 20;
        return Err(Failure::usage(format!(
            "{} is larger than {limit} MiB: is it the right file?",
            display_name(path)
        )));
    }
    decode(bytes).map_err(|problem| Failure::usage(format!("{}: {problem}", display_name(path))))
}

/// Decodes UTF-8 or UTF-16 text, and strips the byte order mark that some editors write.
fn decode(bytes: Vec<u8>) -> Result<String, &'static str> {
    let wide = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> =
            rest.chunks(2).map(|pair| unit([pair[0], *pair.get(1).unwrap_or(&0)])).collect();
        String::from_utf16(&units).map_err(|_| "the file is not valid UTF-16")
    };
    match bytes.as_slice() {
        [0xFF, 0xFE, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => wide(rest, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, rest @ ..] => decode(rest.to_vec()),
        _ => String::from_utf8(bytes).map_err(
            |_| "it is not UTF-8: it may be saved in a code page such as Windows-1252; save it as UTF-8",
        ),
    }
}

/// Parses text as JSON if it starts with `{` or `[`, and otherwise as YAML, with `<<` merge keys applied.
pub fn parse_document(text: &str) -> Result<Value, String> {
    if text.trim().is_empty() {
        return Err("the document is empty".to_owned());
    }
    let begins_with = |mark: &str| text.trim_start().starts_with(mark);
    if begins_with("//") || begins_with("/*") {
        return Err("JSON has no comments: remove them, or use YAML, where comments begin with #".to_owned());
    }
    if begins_with("{") || begins_with("[") {
        return serde_json::from_str(text).map_err(|error| {
            let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default().trim_start();
            let remedy = if line.starts_with("//") || line.starts_with("/*") || line.starts_with('#') {
                "; JSON has no comments: remove them"
            } else {
                ""
            };
            format!("not valid JSON: {error}{remedy}")
        });
    }
    let mut alias_budget = ALIAS_BYTES;
    berth_yaml::parse_single(text, &mut alias_budget)
        .and_then(|document| core_schema::to_json(&document, Keys::Merged))
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deep_nesting_is_rejected_before_the_rest_is_read() {
        let text = format!("a: {}{}", "[".repeat(500_000), "]".repeat(500_000));
        assert_eq!(parse_document(&text).unwrap_err(), "line 1: values are nested more than 128 levels deep");
    }

    #[test]
    fn json_and_yaml_read_alike() {
        let json =
            r#"{"family": "web", "containerDefinitions": [{"name": "app", "cpu": 128, "essential": true}]}"#;
        let yaml = "family: web\ncontainerDefinitions:\n  - name: app\n    cpu: 128\n    essential: true\n";
        assert_eq!(parse_document(json), parse_document(yaml));
    }

    #[test]
    fn yaml_merge_keys_apply_and_explicit_keys_win() {
        let yaml = "a: &a\n  team: shop\n  part: main\nb:\n  <<: *a\n  part: side\n";
        let expected = serde_json::json!({"team": "shop", "part": "side"});
        assert_eq!(parse_document(yaml).map(|document| document["b"].clone()), Ok(expected));
    }

    #[test]
    fn decodes_utf8_and_utf16_with_byte_order_marks() {
        let wide =
            |unit: fn(u16) -> [u8; 2]| "\u{feff}{é}".encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        for bytes in ["{é}".into(), "\u{feff}{é}".into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            assert_eq!(decode(bytes).as_deref(), Ok("{é}"));
        }
        assert!(decode(b"{\xE9}".to_vec()).is_err_and(|problem| problem.contains("Windows-1252")));
    }

    #[test]
    fn syntax_errors_describe_the_problem() {
        let problem = parse_document("{\"family\": }").expect_err("the JSON is invalid");
        assert!(problem.starts_with("not valid JSON") && problem.contains("line 1"), "{problem}");
        for commented in ["// web\n{}", "{\n  // web\n  \"family\": \"web\"}"] {
            assert!(parse_document(commented).is_err_and(|problem| problem.contains("no comments")));
        }
        let problem = parse_document("family: [web").expect_err("the YAML is invalid");
        assert!(problem.starts_with("not valid YAML"), "{problem}");
        assert_eq!(parse_document(" \n"), Err("the document is empty".to_owned()));
    }
}
