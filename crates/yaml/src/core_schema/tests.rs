//! serde_yaml_ng is the reference: it writes the CLI's YAML output, and earlier versions of Berth read their input with it.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::parse_single;

fn read(text: &str, keys: Keys) -> Result<Value, Error> {
    to_json(&parse_single(text, &mut 10_000)?, keys)
}

#[test]
fn documents_are_read_as_the_reference_reads_them() {
    for text in [
        "# only a comment",
        "[yes, off, True, ~, NULL, '', 22:22, 1_000, 2001-12-14, inf, nan, .inf, -.inf, .nan, 1e999]",
        "[0, -0, +1, 010, -010, 0.10, 1e3, .5, 0x1F, -0o17, 0b11, 18446744073709551615, -9223372036854775808]",
        "['1', \"true\", !!str 1, !!int '1', !!float 1, !!bool 'true', !!null '~', !!binary YQ==]",
        "test: [wget, -O, -]",
        "a: 1\na: 2\n1: 3\n~: 4",
        "a: &a {b: 1}\nc: {<<: *a}",
        "a: |\r\n  one\r\n  two",
        "a: >-\n  one\n  two\n",
    ] {
        let expected: Value = serde_yaml_ng::from_str(text).unwrap();
        assert_eq!(read(text, Keys::Literal), Ok(expected), "{text}");
    }
}

#[test]
fn merge_keys_prefer_own_keys_and_then_earlier_sources() {
    let text = "- &a {x: 1, y: 1}\n- &b {<<: *a, y: 2, z: 2}\n- {z: 3, <<: [*b, *a]}";
    assert_eq!(read(text, Keys::Merged).unwrap()[2], json!({"x": 1, "y": 2, "z": 3}));
}

#[test]
fn what_json_cannot_express_is_rejected_with_its_line() {
    for (entry, expected) in [
        ("a: 2", "the key `a` is defined twice"),
        ("<<: 2", "`<<` needs a mapping or a list of mappings"),
        ("b: !Ref c", "the tag `!Ref` is not supported"),
        ("b: !!int c", "the value does not match its tag"),
        ("[b]: c", "a key must be a string"),
    ] {
        let error = read(&format!("a: 1\n{entry}"), Keys::Merged).unwrap_err();
        assert_eq!(error.to_string(), format!("line 2: {expected}"));
    }
}

proptest! {
    #[test]
    fn plain_scalars_are_read_as_the_reference_reads_them(word in "[-+]{0,2}(0[xob]?)?[-+019aeE._]{0,5}[0-9f]") {
        let text = format!("a: {word}");
        let expected: Value = serde_yaml_ng::from_str(&text).unwrap();
        prop_assert_eq!(read(&text, Keys::Literal), Ok(expected));
    }
}
