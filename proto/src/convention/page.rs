//! The pages that visitors get when a site cannot serve them. Controllers and proxies both send them.
//!
//! They name no service, host or cause, because anyone can read them.

/// The `Content-Type` of a page.
pub const HTML: &str = "text/html; charset=utf-8";

/// Returns the page of a site that has no working task.
pub fn unavailable() -> String {
    page(
        "Temporarily unavailable",
        "This site cannot respond at the moment. Please try again in a few minutes.",
    )
}

/// Returns the page of a site that is in maintenance, and has no page of its own for that.
pub fn maintenance() -> String {
    page("Down for maintenance", "This site is being worked on, and will be back soon.")
}

fn page(title: &str, text: &str) -> String {
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>{title}</title>
<main style="font: 1.1rem/1.5 system-ui, sans-serif; max-width: 32rem; margin: 20vh auto; padding: 0 1.5rem">
<h1>{title}</h1>
<p>{text}</p>
</main>
</html>
"#
    )
}
