//! Builds nodes from libyaml's events. Every returned tree is within the limits on depth and on alias expansion, so
//! callers can walk it recursively.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use libyaml_safer::{EventData as Event, Parser, ScalarStyle};

use crate::error::Error;
use crate::node::{Content, Node};

/// The maximum nesting depth of sequences and mappings, with aliases expanded. serde_json has the same limit.
const DEPTH: usize = 128;

struct Reader<'a> {
    text: &'a str,
    parser: Parser<&'a [u8]>,
    anchors: BTreeMap<String, Node>,
    /// The maximum total size of the content that YAML aliases expand to.
    alias_limit: usize,
    alias_bytes: usize,
    /// The line number of the last YAML parser event.
    line: u64,
    /// The length of the input, if a final line break had to be appended to it.
    padded_end: Option<u64>,
}

/// Parses all documents of `text`. Each alias subtracts the [size](Node::size) of its anchor from `alias_budget`, and
/// exceeding the budget is an error.
pub fn parse(text: &str, alias_budget: &mut usize) -> Result<Vec<Node>, Error> {
    let mut text = text.trim_start_matches('\u{feff}').to_owned();
    // Append a line break if needed: libyaml-safer 0.3 panics if the input ends inside a line of a block scalar.
    let has_open_line = !text.trim_end_matches(' ').ends_with(['\n', '\r']);
    if !text.ends_with('\n') {
        text.push('\n');
    }
    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let mut reader = Reader {
        text: &text,
        parser,
        anchors: BTreeMap::new(),
        alias_limit: *alias_budget,
        alias_bytes: 0,
        line: 1,
        padded_end: has_open_line.then_some(text.len() as u64),
    };
    let mut documents = Vec::new();
    loop {
        match reader.event()? {
            Event::StreamEnd => break,
            Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => {}
            event => documents.push(reader.node(event, 0)?),
        }
    }
    *alias_budget -= reader.alias_bytes;
    Ok(documents)
}

/// Parses a text like [`parse`], but rejects a second document. A text without a document is null.
pub fn parse_single(text: &str, alias_budget: &mut usize) -> Result<Node, Error> {
    let mut documents = parse(text, alias_budget)?.into_iter();
    match (documents.next(), documents.next()) {
        (_, Some(second)) => Err(second.error("more than one document is not supported")),
        (Some(only), None) => Ok(only),
        (None, None) => Ok(Node::new(1, None, Content::Scalar { text: String::new(), is_plain: true })),
    }
}

// === impl Reader ===

impl Reader<'_> {
    fn event(&mut self) -> Result<Event, Error> {
        // Catch the panic of libyaml-safer 0.3 on `[!tag, …]`. This is safe because the parser is not used after an
        // error.
        let mut event = catch_unwind(AssertUnwindSafe(|| self.parser.parse()))
            .map_err(|_| self.error("a tag needs a value, as in `!tag null`"))?
            .map_err(|error| syntax_error(&error, self.text))?;
        if let Event::Scalar { value, style: ScalarStyle::Literal | ScalarStyle::Folded, .. } =
            &mut event.data
            && self.padded_end == Some(event.end_mark.index)
            && value.ends_with('\n')
        {
            value.pop();
        }
        self.line = event.start_mark.line + 1;
        Ok(event.data)
    }

    fn error(&self, problem: impl Into<String>) -> Error {
        Error::Invalid { line: self.line, problem: problem.into() }
    }

    fn check_depth(&self, depth: usize) -> Result<(), Error> {
        if depth > DEPTH {
            return Err(self.error(format!("values are nested more than {DEPTH} levels deep")));
        }
        Ok(())
    }

    /// Reads the node that begins with `event`, inside `depth` sequences and mappings.
    fn node(&mut self, event: Event, depth: usize) -> Result<Node, Error> {
        let line = self.line;
        let (anchor, tag, content) = match event {
            Event::Alias { anchor } => return self.alias(&anchor, depth),
            Event::Scalar { anchor, tag, value, style, .. } => {
                (anchor, tag, Content::Scalar { text: value, is_plain: style == ScalarStyle::Plain })
            }
            Event::SequenceStart { anchor, tag, .. } => (anchor, tag, self.sequence(depth + 1)?),
            Event::MappingStart { anchor, tag, .. } => (anchor, tag, self.mapping(depth + 1)?),
            _ => return Err(self.error("expected a value")),
        };
        let node = Node::new(line, tag, content);
        if let Some(anchor) = anchor {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn alias(&mut self, anchor: &str, depth: usize) -> Result<Node, Error> {
        let node =
            self.anchors.get(anchor).ok_or_else(|| self.error(format!("unknown anchor `{anchor}`")))?;
        self.check_depth(depth + node.height())?;
        self.alias_bytes = self.alias_bytes.saturating_add(node.size());
        if self.alias_bytes > self.alias_limit {
            return Err(Error::TooLarge { line: self.line, limit: self.alias_limit });
        }
        Ok(node.alias(self.line))
    }

    fn sequence(&mut self, depth: usize) -> Result<Content, Error> {
        self.check_depth(depth)?;
        let mut items = Vec::new();
        loop {
            match self.event()? {
                Event::SequenceEnd => return Ok(Content::Sequence(items)),
                event => items.push(self.node(event, depth)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Content, Error> {
        self.check_depth(depth)?;
        let mut entries = Vec::new();
        loop {
            let key = match self.event()? {
                Event::MappingEnd => return Ok(Content::Mapping(entries)),
                event => self.node(event, depth)?,
            };
            let event = self.event()?;
            entries.push((key, self.node(event, depth)?));
        }
    }
}

/// Formats a syntax error, pointing out causes that are invisible in an editor, such as tabs.
fn syntax_error(error: &libyaml_safer::Error, text: &str) -> Error {
    let line = error.problem_mark().and_then(|mark| text.lines().nth(mark.line.try_into().ok()?));
    let hint = if line.is_some_and(|line| line.trim_start_matches(' ').starts_with('\t')) {
        "; indent with spaces, not tabs"
    } else if text.contains('\u{a0}') {
        "; the file contains no-break spaces, which YAML does not treat as spaces"
    } else {
        ""
    };
    Error::Syntax(format!("{error}{hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str) -> String {
        parse_single(text, &mut 10_000).unwrap_err().to_string()
    }

    #[test]
    fn only_aliases_are_subtracted_from_the_budget() {
        let text = "a: &a text\nb: [*a, *a]";
        let cost = 2 * parse_single("text", &mut 0).unwrap().size();
        let mut budget = cost + 1;
        parse(text, &mut budget).unwrap();
        assert_eq!(budget, 1);
        assert_eq!(parse(text, &mut (cost - 1)).unwrap_err(), Error::TooLarge { line: 2, limit: cost - 1 });
    }

    #[test]
    fn aliases_of_aliases_count_in_full() {
        let levels = (1..60).map(|level| format!("- &a{level} [*a{0}, *a{0}]\n", level - 1));
        let text = format!("- &a0 []\n{}", levels.collect::<String>());
        assert!(problem(&text).contains("expands to more than 10000 bytes"));
    }

    #[test]
    fn the_depth_is_limited_with_aliases_expanded() {
        let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
        assert!(parse(&nested(DEPTH), &mut 0).is_ok());
        assert_eq!(problem(&nested(DEPTH + 1)), "line 1: values are nested more than 128 levels deep");
        let aliased = format!("- &a {}\n- *a\n- [*a]", nested(DEPTH - 1));
        assert_eq!(problem(&aliased), "line 3: values are nested more than 128 levels deep");
    }

    #[test]
    fn errors_name_their_line() {
        for text in ["a: 1\nb: *c", "a: 1\nb: c: d", "---\n--- b", "a:\n\tb: c"] {
            assert!(problem(text).contains("line 2"), "{}", problem(text));
        }
    }

    #[test]
    fn a_block_scalar_is_read_however_the_file_was_saved() {
        for (text, expected) in [("|\n  a\n", "a\n"), ("\u{feff}|\r\n  a\r\n", "a\n"), ("|\n  é", "é")] {
            assert_eq!(parse_single(text, &mut 0).unwrap().text(), Some(expected), "{text:?}");
        }
    }
}
