//! A parsed YAML value, before any format has interpreted it.

use std::rc::Rc;

use crate::error::Error;

/// The bytes counted for each YAML node in addition to its text. This is the size of a JSON value in memory.
const NODE_BYTES: usize = 32;

/// A YAML value. An alias shares the content of its anchor, so nothing is copied until the tree is converted.
#[derive(Clone, Debug)]
pub struct Node {
    line: u64,
    is_alias: bool,
    shared: Rc<Shared>,
}

/// The content of a [`Node`].
#[derive(Debug)]
pub enum Content {
    /// A scalar is plain if it is neither quoted nor a block.
    Scalar {
        text: String,
        is_plain: bool,
    },
    Sequence(Vec<Node>),
    /// The keys and values in the order of the text, including duplicate keys and merge keys.
    Mapping(Vec<(Node, Node)>),
}

#[derive(Debug)]
struct Shared {
    tag: Option<String>,
    content: Content,
    size: usize,
    height: usize,
}

// === impl Node ===

impl Node {
    pub(crate) fn new(line: u64, tag: Option<String>, content: Content) -> Self {
        let add = |(size, height): (usize, usize), child: &Self| {
            (size.saturating_add(child.size()), height.max(child.height() + 1))
        };
        let empty = (NODE_BYTES + tag.as_ref().map_or(0, String::len), 1);
        let (size, height) = match &content {
            Content::Scalar { text, .. } => (empty.0 + text.len(), 0),
            Content::Sequence(items) => items.iter().fold(empty, add),
            Content::Mapping(entries) => {
                entries.iter().flat_map(|(key, value)| [key, value]).fold(empty, add)
            }
        };
        Self { line, is_alias: false, shared: Rc::new(Shared { tag, content, size, height }) }
    }

    pub(crate) fn alias(&self, line: u64) -> Self {
        Self { line, is_alias: true, shared: Rc::clone(&self.shared) }
    }

    /// Returns how many levels of sequences and mappings the node has, with its aliases expanded.
    pub(crate) fn height(&self) -> usize {
        self.shared.height
    }

    /// Returns roughly how many bytes the node takes once it is converted, with its aliases expanded.
    pub fn size(&self) -> usize {
        self.shared.size
    }

    pub fn is_alias(&self) -> bool {
        self.is_alias
    }

    /// Returns the full tag, such as `!Ref`, or `tag:yaml.org,2002:int` for `!!int`.
    pub fn tag(&self) -> Option<&str> {
        self.shared.tag.as_deref()
    }

    pub fn content(&self) -> &Content {
        &self.shared.content
    }

    /// Returns a scalar as it was written, even if it looks like a number or a boolean.
    pub fn text(&self) -> Option<&str> {
        if let Content::Scalar { text, .. } = self.content() { Some(text.as_str()) } else { None }
    }

    /// Returns an error that names the node's line.
    pub fn error(&self, problem: impl Into<String>) -> Error {
        Error::Invalid { line: self.line, problem: problem.into() }
    }
}
