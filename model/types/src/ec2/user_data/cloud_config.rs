//! Extracts the files and commands of a cloud-config document.

use berth_yaml::{Content, Node, core_schema};

use super::{Error, decode};

const MALFORMED: Error = Error::Format("cloud-config YAML");

/// The parts of a cloud-config document that can configure ECS.
pub(super) struct Config {
    /// The contents of `write_files`, with base64 decoded.
    pub(super) files: Vec<Vec<u8>>,
    /// `bootcmd` and `runcmd`, each as a shell script.
    pub(super) scripts: Vec<String>,
}

/// Parses a cloud-config document, and subtracts the size of its expanded YAML aliases from `budget`.
pub(super) fn parse(text: &str, budget: &mut usize) -> Result<Config, Error> {
    let document = berth_yaml::parse_single(text, budget).map_err(|error| {
        if matches!(error, berth_yaml::Error::TooLarge { .. }) { Error::TooLarge } else { MALFORMED }
    })?;
    let files = list(&document, "write_files")?.iter().map(file).collect::<Result<_, _>>()?;
    let mut scripts = Vec::new();
    for name in ["bootcmd", "runcmd"] {
        let lines: Vec<String> = list(&document, name)?.iter().map(command_line).collect();
        if !lines.is_empty() {
            scripts.push(lines.join("\n"));
        }
    }
    Ok(Config { files, scripts })
}

fn file(entry: &Node) -> Result<Vec<u8>, Error> {
    let (encoding, content) = (text(entry, "encoding")?, text(entry, "content")?);
    let is_encoded = ["b64", "base64", "gz"].iter().any(|name| encoding.contains(name));
    if is_encoded { decode(content).ok_or(MALFORMED) } else { Ok(content.as_bytes().to_vec()) }
}

/// Converts a `runcmd` entry, which is a script line or a list of arguments, to a shell command line.
fn command_line(command: &Node) -> String {
    let quoted = |word: &str| format!("'{}'", word.replace('\'', r"'\''"));
    let line = match command.content() {
        Content::Sequence(words) => {
            return words.iter().filter_map(string).map(quoted).collect::<Vec<_>>().join(" ");
        }
        // An unquoted line with a colon parses as a YAML mapping, which cloud-init rejects. Search its text anyway.
        Content::Mapping(entries) => entries.first().and_then(|(key, _)| string(key)),
        Content::Scalar { .. } => string(command),
    };
    line.unwrap_or_default().to_owned()
}

/// Returns the text of a scalar, unless it is a number, a boolean or null.
fn string(node: &Node) -> Option<&str> {
    node.text().filter(|_| core_schema::scalar(node).is_some_and(|value| value.is_string()))
}

fn text<'a>(mapping: &'a Node, name: &str) -> Result<&'a str, Error> {
    field(mapping, name)?.map_or(Ok(""), |value| value.text().ok_or(MALFORMED))
}

fn list<'a>(mapping: &'a Node, name: &str) -> Result<&'a [Node], Error> {
    match field(mapping, name)?.map(Node::content) {
        None => Ok(&[]),
        Some(Content::Sequence(items)) => Ok(items.as_slice()),
        Some(Content::Scalar { .. } | Content::Mapping(_)) => Err(MALFORMED),
    }
}

/// Returns the value of a key, unless it is missing or null. A null `mapping` counts as empty.
fn field<'a>(mapping: &'a Node, name: &str) -> Result<Option<&'a Node>, Error> {
    let Content::Mapping(entries) = mapping.content() else {
        return if is_null(mapping) { Ok(None) } else { Err(MALFORMED) };
    };
    let mut values = entries.iter().filter(|(key, _)| key.text() == Some(name)).map(|(_, value)| value);
    match (values.next(), values.next()) {
        (value, None) => Ok(value.filter(|value| !is_null(value))),
        (_, Some(_)) => Err(MALFORMED),
    }
}

fn is_null(node: &Node) -> bool {
    core_schema::scalar(node).is_some_and(|value| value.is_null())
}
