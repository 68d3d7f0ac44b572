//! Writes the MIME multipart message that cloud-init reads as user data.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The number of input bytes per line of base64, which encode to the maximum of 76 characters. Source: RFC 2045.
const LINE_BYTES: usize = 57;
/// cloud-init looks for a `MIME-Version` header within this many bytes of the start of the user data.
const HEADER_BYTES: usize = 4096;

/// The headers and body of one MIME part.
pub(super) struct Part(String);

/// Builds a `multipart/mixed` message from the parts.
pub(super) fn message(parts: &[Part]) -> String {
    // Derive the MIME boundary from a digest of the parts, because no part can contain its own digest.
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    parts.iter().for_each(|part| digest.update(part.0.as_bytes()));
    let boundary = hex::encode(&digest.finish().as_ref()[..20]);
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

    /// Wraps user data as a MIME part. User data that is already a MIME message is nested unchanged. For other content,
    /// cloud-init detects the format from the first line.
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
