//! Finds the text that a shell script could write: the output of `echo` and `printf`, here-documents, and other
//! commands' arguments.
//!
//! The parser supports quoting and plain variables. It runs nothing, and ignores conditions and redirections.

use std::collections::BTreeMap;

/// A placeholder for text that is unknown without running the script.
pub(super) const UNKNOWN: char = '\0';

/// The text that a shell script could write, and the variables that it sets.
#[derive(Default)]
pub(super) struct Output {
    pub(super) texts: Vec<String>,
    /// The value of each variable at the end of the script.
    pub(super) variables: BTreeMap<String, String>,
}

/// A parser that finds the text that a shell script could write. Its methods return `None` once expansion has produced
/// the maximum number of bytes.
pub(super) struct Shell<'a> {
    rest: &'a str,
    /// The number of bytes that variable expansion and `printf` may still produce.
    budget: &'a mut usize,
    output: Output,
    /// The words of the current command.
    words: Vec<String>,
    /// The delimiters of the here-documents that start on the next line, and whether each is quoted.
    here_documents: Vec<(String, bool)>,
}

// === impl Shell ===

impl<'a> Shell<'a> {
    pub(super) fn read(script: &'a str, budget: &'a mut usize) -> Option<Output> {
        let output = Output::default();
        let mut shell = Self { rest: script, budget, output, words: Vec::new(), here_documents: Vec::new() };
        while let Some(char) = shell.peek() {
            shell.token(char)?;
        }
        shell.end_command()?;
        Some(shell.output)
    }

    fn token(&mut self, first: char) -> Option<()> {
        if self.skip(" ") || self.skip("\t") || self.skip("\\\n") {
            return Some(());
        }
        if self.skip("<<<") {
            let text = self.operand()?;
            self.output.texts.push(text);
        } else if self.skip("<<-") || self.skip("<<") {
            let is_quoted = self.rest.trim_start_matches([' ', '\t']).starts_with(['\'', '"', '\\']);
            let delimiter = self.operand()?;
            // A numeric operand means a bit shift, as in `((1 << 20))`, rather than a here-document.
            if !delimiter.bytes().all(|byte| byte.is_ascii_digit()) {
                self.here_documents.push((delimiter, is_quoted));
            }
        } else if first == '#' {
            self.take_while(|char| char != '\n');
        } else if self.rest.strip_prefix(['1', '2', '&']).unwrap_or(self.rest).starts_with(['>', '<']) {
            self.advance();
            self.take_while(|char| "><&".contains(char));
            self.operand()?;
        } else if "\n;&|()".contains(first) {
            self.advance();
            self.end_command()?;
            if first == '\n' {
                self.read_here_documents()?;
            }
        } else {
            let word = self.word()?;
            self.words.push(word);
        }
        Some(())
    }

    fn end_command(&mut self) -> Option<()> {
        let words = std::mem::take(&mut self.words);
        let mut words = words.as_slice();
        while let [first, rest @ ..] = words {
            match first.split_once('=').filter(|(name, _)| is_name(name)) {
                Some((name, value)) => self.assign(name, value),
                None if is_prefix(first) => {}
                None => break,
            }
            words = rest;
        }
        let [program, arguments @ ..] = words else { return Some(()) };
        match program.rsplit('/').next().unwrap_or_default() {
            "echo" => {
                let options =
                    arguments.iter().take_while(|word| matches!(&***word, "-e" | "-n" | "-en" | "-ne"));
                let text = arguments[options.count()..].join(" ");
                self.output.texts.push(text.replace("\\n", "\n"));
            }
            "printf" => self.printf(arguments)?,
            // The arguments of `grep` are patterns, not output.
            "grep" | "egrep" => {}
            "read" | "for" => {
                let names = arguments.iter().filter(|word| is_name(word));
                self.output.variables.extend(names.map(|name| (name.clone(), UNKNOWN.to_string())));
            }
            _ => self.output.texts.extend_from_slice(words),
        }
        Some(())
    }

    /// Records a variable assignment. Conditions are not evaluated, so a variable that is assigned two different values
    /// becomes unknown.
    fn assign(&mut self, name: &str, value: &str) {
        let known = self.output.variables.entry(name.to_owned()).or_default();
        *known = if known.is_empty() || known == value { value.to_owned() } else { UNKNOWN.to_string() };
    }

    fn printf(&mut self, words: &[String]) -> Option<()> {
        let [format, arguments @ ..] = words else { return Some(()) };
        let format = format.replace("\\n", "\n");
        let (mut arguments, mut text) = (arguments.iter(), String::new());
        // `printf` repeats its format until the arguments are used up.
        loop {
            self.spend(format.len())?;
            let mut pieces = format.split("%s");
            text.extend(pieces.next());
            pieces.for_each(|piece| text.extend([arguments.next().map_or("", String::as_str), piece]));
            if arguments.len() == 0 || !format.contains("%s") {
                break;
            }
        }
        self.output.texts.push(text);
        Some(())
    }

    fn read_here_documents(&mut self) -> Option<()> {
        for (delimiter, is_quoted) in std::mem::take(&mut self.here_documents) {
            let lines = self.rest.split_inclusive('\n').take_while(|line| line.trim() != delimiter);
            let (body, rest) = self.rest.split_at(lines.map(str::len).sum());
            let mut text = String::new();
            if is_quoted {
                text.push_str(body);
            } else {
                self.rest = body;
                self.expand_until(None, &mut text)?;
            }
            self.output.texts.push(text);
            self.rest = rest.split_once('\n').map_or("", |(_, after)| after);
        }
        Some(())
    }

    /// Reads the word after a redirection operator.
    fn operand(&mut self) -> Option<String> {
        self.take_while(|char| char == ' ' || char == '\t');
        self.word()
    }

    fn word(&mut self) -> Option<String> {
        let mut word = String::new();
        while let Some(char) = self.peek().filter(|char| !" \t\n;&|()<>".contains(*char)) {
            self.advance();
            match char {
                '\'' => {
                    word.push_str(self.take_while(|char| char != '\''));
                    self.advance();
                }
                '"' => self.expand_until(Some('"'), &mut word)?,
                '\\' => word.extend(self.advance().filter(|char| *char != '\n')),
                _ => self.expand(char, &mut word)?,
            }
        }
        Some(word)
    }

    /// Reads the inside of double quotes, or a here-document.
    fn expand_until(&mut self, end: Option<char>, text: &mut String) -> Option<()> {
        while let Some(char) = self.advance().filter(|char| Some(*char) != end) {
            if char == '\\' && self.peek().is_some_and(|next| "$`\\\n".contains(next) || Some(next) == end) {
                text.extend(self.advance().filter(|char| *char != '\n'));
            } else {
                self.expand(char, text)?;
            }
        }
        Some(())
    }

    /// Appends a character that was just read. If the character starts an expansion, appends the expansion's value
    /// instead.
    fn expand(&mut self, char: char, text: &mut String) -> Option<()> {
        // Command substitution is treated as a variable with an empty name, whose value is always unknown.
        let name = match char {
            '`' => &self.enclosed(None, '`')[..0],
            '$' if self.skip("(") => &self.enclosed(Some('('), ')')[..0],
            '$' if self.skip("{") => self.enclosed(Some('{'), '}'),
            '$' if self.peek().is_some_and(is_name_char) => self.take_while(is_name_char),
            _ => {
                text.push(char);
                return Some(());
            }
        };
        // If `NAME` is unassigned, the value of `${NAME:-default}` depends on the environment, so treat it as unknown.
        let name = name.split_once(":-").map_or(name, |(name, _)| name);
        let value = self.output.variables.get(name).filter(|value| !value.is_empty());
        let before = text.len();
        match value {
            Some(value) => text.push_str(value),
            None => text.push(UNKNOWN),
        }
        self.spend(text.len() - before)
    }

    /// Reads up to the matching `close`, and consumes that too.
    fn enclosed(&mut self, open: Option<char>, close: char) -> &'a str {
        let mut depth = 1_usize;
        let inside = self.take_while(|char| {
            depth = depth + usize::from(Some(char) == open) - usize::from(char == close);
            depth > 0
        });
        self.advance();
        inside
    }

    fn spend(&mut self, bytes: usize) -> Option<()> {
        *self.budget = self.budget.checked_sub(bytes)?;
        Some(())
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn advance(&mut self) -> Option<char> {
        let char = self.peek()?;
        self.rest = &self.rest[char.len_utf8()..];
        Some(char)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, mut holds: impl FnMut(char) -> bool) -> &'a str {
        let (taken, rest) =
            self.rest.split_at(self.rest.find(|char| !holds(char)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }
}

/// Returns whether a word is a keyword or wrapper that can precede a command or an assignment.
fn is_prefix(word: &str) -> bool {
    matches!(
        word,
        "sudo" | "export" | "local" | "readonly" | "declare" | "if" | "then" | "else" | "do" | "{" | "!"
    )
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(is_name_char)
}

fn is_name_char(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}
