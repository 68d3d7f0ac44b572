//! Parses `.env` and `env_file` in Compose's dialect, which differs from that of the dotenv crates in quoting and defaults.

use std::path::Path;

use super::Variables;
use super::interpolate::{self, Layers, lookup};
use super::reader::Reader;

/// An environment file to read, such as `.env`.
#[derive(Clone, Copy)]
pub(super) struct File<'a> {
    pub path: &'a Path,
    pub(super) is_required: bool,
    /// Whether the file has `format: raw`, which disables quoting, inline comments and interpolation.
    pub(super) is_raw: bool,
}

// === impl File ===

impl<'a> File<'a> {
    pub(super) fn required(path: &'a Path) -> Self {
        Self { path, is_required: true, is_raw: false }
    }

    pub(super) fn optional(path: &'a Path) -> Self {
        Self { path, is_required: false, is_raw: false }
    }

    /// Adds the file's variables to `found`. References are looked up in `outer`, then in `found`.
    pub(super) fn read(
        self,
        outer: Layers<'_>,
        found: &mut Variables,
        reader: &mut Reader<'_>,
    ) -> Result<(), String> {
        let text = if self.is_required {
            reader.read_required(self.path)?
        } else {
            reader.read_optional(self.path)?.unwrap_or_default()
        };

        let shown = self.path.display();
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let start = text.len() - rest.len();
            let at_line =
                |error| format!("{shown}, line {}: {error}", text[..start].matches('\n').count() + 1);
            let layers = [outer, &[&*found]].concat();
            if rest.starts_with('#') {
                take_line(&mut rest).map_err(at_line)?;
            } else if let Some((name, value)) = self.statement(&mut rest, &layers, reader).map_err(at_line)? {
                if value.contains(char::REPLACEMENT_CHARACTER) {
                    reader.warn(format!(
                        "{shown}: the value of {name} is not valid UTF-8, so some characters were replaced."
                    ));
                }
                reader.budget.spend(value.len())?;
                found.insert(name.to_owned(), value);
            }
            rest = rest.trim_start();
        }
        Ok(())
    }

    fn statement<'t>(
        self,
        rest: &mut &'t str,
        layers: Layers<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<Option<(&'t str, String)>, String> {
        let (name, value) = if self.is_raw {
            let line = take_line(rest)?;
            line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value.to_owned())))
        } else {
            let name = take_name(rest)?;
            match rest.strip_prefix(['=', ':']) {
                Some(after) => {
                    *rest = after.trim_start_matches(is_blank);
                    (name, Some(take_value(rest, layers, reader)?))
                }
                None => (name, None),
            }
        };
        if name.is_empty() || name.contains(char::is_whitespace) {
            return Err("a variable name must not be empty or contain a space".to_owned());
        }
        // A name without a value takes that of an earlier definition, if there is one.
        Ok(value.or_else(|| lookup(layers, name).map(str::to_owned)).map(|value| (name, value)))
    }
}

fn is_blank(char: char) -> bool {
    matches!(char, ' ' | '\t' | '\r' | '\x0b' | '\x0c' | '\u{85}' | '\u{a0}')
}

fn take_line<'a>(rest: &mut &'a str) -> Result<&'a str, String> {
    let (line, after) = rest.split_once('\n').unwrap_or((rest, ""));
    *rest = after;
    if line.trim_end().contains('\r') {
        return Err("lines must end with LF or CRLF, not with CR alone".to_owned());
    }
    Ok(line.trim_end_matches('\r'))
}

fn take_name<'a>(rest: &mut &'a str) -> Result<&'a str, String> {
    let text = rest.strip_prefix("export").filter(|after| after.starts_with(is_blank)).unwrap_or(rest);
    let (name, after) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    *rest = after;
    match name.chars().find(|char| !char.is_alphanumeric() && !is_blank(*char) && !"_.-[]".contains(*char)) {
        Some(char) => Err(format!("unexpected character {char:?} in a variable name")),
        None => Ok(name.trim()),
    }
}

fn take_value(rest: &mut &str, layers: Layers<'_>, reader: &mut Reader<'_>) -> Result<String, String> {
    let mut chars = rest.chars();
    let Some(quote @ ('"' | '\'')) = chars.next() else {
        let line = take_line(rest)?;
        let value = line.split_once(" #").map_or(line, |(value, _)| value).trim_end();
        return interpolate::text(value, layers, reader);
    };

    let mut next = || chars.next().ok_or("the quoted value has no closing quote");
    let mut value = String::new();
    loop {
        match next()? {
            '\\' => match next()? {
                escaped if escaped == quote => value.push(quote),
                other => value.extend(['\\', other]),
            },
            char if char == quote => break,
            char => value.push(char),
        }
    }
    *rest = chars.as_str();
    if quote == '"' { interpolate::text(&unescape(&value), layers, reader) } else { Ok(value) }
}

/// Expands the escapes of a double-quoted value. An unknown escape keeps its backslash.
fn unescape(value: &str) -> String {
    let mut output = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once('\\') {
        output.push_str(before);
        let octal = after.get(..4).filter(|digits| digits.starts_with('0'));
        if let Some(meaning) = after.chars().next().and_then(escape) {
            output.push_str(meaning);
            rest = &after[1..];
        } else if let Some(code) = octal.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            output.push(code.into());
            rest = &after[4..];
        } else {
            output.push('\\');
            // Compose drops the zero of an incomplete octal escape.
            rest = after.strip_prefix('0').unwrap_or(after);
        }
    }
    output + rest
}

/// Returns what a character means after a backslash.
fn escape(letter: char) -> Option<&'static str> {
    match letter {
        'a' => Some("\x07"),
        'b' => Some("\x08"),
        'f' => Some("\x0c"),
        'n' => Some("\n"),
        'r' => Some("\r"),
        't' => Some("\t"),
        'v' => Some("\x0b"),
        '\\' => Some("\\"),
        // The value is interpolated afterwards, which turns this into one `$`.
        '$' => Some("$$"),
        _ => None,
    }
}
