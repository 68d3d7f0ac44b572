//! Splits a `command` or `entrypoint` string into arguments.
//!
//! Compose's rules are not a shell's, so shlex does not fit: `#` starts no comment, a backslash escapes any character even in
//! double quotes, and an unquoted operator such as `&&` ends the command.

/// Splits a command line. Returns the arguments, and the shell operator at which the command was cut off, if any.
pub(super) fn split(line: &str) -> Result<(Vec<String>, Option<char>), String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    // The character that closes the current quote or substitution.
    let mut closer = None;
    let mut chars = line.chars();
    while let Some(char) = chars.next() {
        match (char, closer) {
            (' ' | '\t' | '\r' | '\n', None) => words.extend(word.take()),
            (';' | '&' | '|' | '<' | '>', None) => {
                let is_descriptor = |word: &str| char == '>' && word.parse::<u64>().is_ok();
                words.extend(word.filter(|word| !is_descriptor(word)));
                return Ok((words, Some(char)));
            }
            _ => closer = append(word.get_or_insert_default(), char, closer, &mut chars)?,
        }
    }
    if let Some(closer) = closer {
        return Err(format!("the command has no closing {closer}"));
    }
    words.extend(word);
    Ok((words, None))
}

/// Appends a character to a word. If a quote or substitution is still open afterwards, returns the character that
/// closes it.
fn append(
    word: &mut String,
    char: char,
    closer: Option<char>,
    rest: &mut std::str::Chars<'_>,
) -> Result<Option<char>, String> {
    let next = match (char, closer) {
        ('\\', None | Some('"' | '`' | ')')) => {
            match rest.next().ok_or("the command ends with a backslash")? {
                escaped if matches!(closer, Some('`' | ')')) => word.extend(['\\', escaped]),
                'n' => word.push('\n'),
                't' => word.push('\t'),
                escaped => word.push(escaped),
            }
            return Ok(closer);
        }
        ('"' | '\'', None) => return Ok(Some(char)),
        ('"', Some('"')) | ('\'', Some('\'')) => return Ok(None),
        ('`', None) => Some('`'),
        ('(', None) if word.ends_with('$') && !word.ends_with("\\$") => Some(')'),
        ('`', Some('`')) | (')', Some(')')) => None,
        ('(' | ')', None | Some(')')) => return Err("the command has an unquoted parenthesis".to_owned()),
        _ => closer,
    };
    word.push(char);
    Ok(next)
}
