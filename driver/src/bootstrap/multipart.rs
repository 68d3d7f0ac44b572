//! Writes the MIME multipart message that cloud-init reads as user data.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// 76 characters of base64. Source: RFC 2045.
const LINE_BYTES: usize = 57;
/// cloud-init looks for a `MIME-Version` header in this many bytes.
const HEADER_BYTES: usize = 4096;

/// A part's headers and body.
pub(super) struct Part(String);

/// A `multipart/mixed` message.
pub(super) fn message(parts: &[Part]) -> String {
    // No part can contain its own digest.
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    parts.iter().for_each(|part| digest.update(part.0.as_bytes()));
    let boundary: String =
        digest.finish().as_ref().iter().take(20).map(|byte| format!("{byte:02x}")).collect();
    let parts: String = parts.iter().map(|part| format!("--{boundary}\n{}\n", part.0)).collect();
    format!(
        "Content-Type: multipart/mixed; boundary=\"{boundary}\"\nMIME-Version: 1.0\n\n{parts}--{boundary}--\n"
    )
}

// === impl Part ===

impl Part {
    pub(super) fn file(content_type: &str, name: &str, content: &[u8]) -> Self {
        let lines: Vec<String> = content.chunks(LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
        Self(format!(
            "Content-Type: {content_type}\nContent-Transfer-Encoding: base64\n\
             Content-Disposition: attachment; filename=\"{name}\"\n\n{}",
            lines.join("\n")
        ))
    }

    /// A MIME message is nested as it is. Of anything else, cloud-init detects the format from the first line.
    pub(super) fn user_data(content: &[u8]) -> Self {
        let start = String::from_utf8_lossy(&content[..content.len().min(HEADER_BYTES)]).to_lowercase();
        if content.starts_with(&[0x1f, 0x8b]) {
            Self::file("application/gzip", "user-data", content)
        } else if !start.starts_with('#') && start.contains("mime-version:") {
            Self(String::from_utf8_lossy(content).into_owned())
        } else {
            Self::file("text/plain", "user-data", content)
        }
    }
}
