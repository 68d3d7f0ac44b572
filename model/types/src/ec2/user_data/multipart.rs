//! Splits the MIME archives that cloud-init reads into their parts.

use super::{Error, decode};

/// Returns the decoded body of each part of a MIME message. Nested archives keep their headers. Returns `None` if the
/// text is not a multipart message.
pub(super) fn parts(text: &str) -> Result<Option<Vec<Vec<u8>>>, Error> {
    let Some(boundary) = boundary(split(text).0) else { return Ok(None) };
    let delimiter = format!("--{boundary}");
    let mut parts: Vec<String> = Vec::new();
    for line in text.lines() {
        match (line.trim_end().strip_prefix(&delimiter), parts.last_mut()) {
            (Some("--"), _) => break,
            (Some(""), _) => parts.push(String::new()),
            (_, Some(part)) => part.extend([line, "\n"]),
            (_, None) => {}
        }
    }
    if parts.is_empty() {
        return Err(Error::Format("MIME"));
    }
    parts.iter().map(|part| body(part)).collect::<Result<_, _>>().map(Some)
}

/// Splits a MIME message into headers and body. Tolerates a missing empty line between them.
fn split(message: &str) -> (&str, &str) {
    let mut is_continued = false;
    let is_header = |line: &&str| {
        let name = line.split_once(':').map_or("", |(name, _)| name).to_ascii_lowercase();
        let is_known =
            ["content-", "mime-", "x-", "merge-", "number-"].iter().any(|start| name.starts_with(start));
        // An indented line continues a header only if the previous line ended with `;`. Any other indented line starts
        // the body.
        let is_folded = std::mem::replace(&mut is_continued, line.trim_end().ends_with(';'));
        is_known || (is_folded && line.starts_with([' ', '\t']))
    };
    message.split_at(message.split_inclusive('\n').take_while(is_header).map(str::len).sum())
}

fn boundary(headers: &str) -> Option<&str> {
    let lowercase = headers.to_ascii_lowercase();
    let start = lowercase.find("multipart/")?;
    let value = &headers[start + lowercase[start..].find("boundary=")? + "boundary=".len()..];
    match value.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => value.split([';', ' ', '\n']).next(),
    }
}

fn body(part: &str) -> Result<Vec<u8>, Error> {
    let (headers, body) = split(part);
    let is_base64 = |line: &str| line.starts_with("content-transfer-encoding:") && line.contains("base64");
    if boundary(headers).is_some() {
        Ok(part.into())
    } else if headers.to_ascii_lowercase().lines().any(is_base64) {
        decode(body).ok_or(Error::Format("MIME"))
    } else {
        Ok(body.into())
    }
}
