//! Recognises a registry's denial in the text of the container runtime, which has no error code for it.

const DENIALS: [&str; 6] = [
    "denied",
    "unauthorized",
    "forbidden",
    "authorization failed",
    "authentication required",
    "no basic auth",
];

pub(crate) fn is_denial(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    DENIALS.iter().any(|words| error.contains(words))
}
