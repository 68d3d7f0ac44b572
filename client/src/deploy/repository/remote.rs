//! Reduces the URL of a Git remote to what identifies its repository. The result never has a credential.
//!
//! This module uses nothing else of the crate: the fuzz target compiles it on its own. Source: git-clone(1), "Git URLs".

/// Returns `HOST/PATH`, or an absolute path for a local remote.
///
/// Returns `None` for a relative path, which means another repository in each clone, and for a URL in which a credential
/// cannot be told from the rest.
pub(super) fn normalise(url: &str) -> Option<String> {
    if url.starts_with('/') {
        return local(url);
    }
    let (authority, path) = match url.split_once("://") {
        Some(("file", path)) => return local(path),
        Some((scheme, rest)) if is_word(scheme, "+-.:") => rest.split_once('/')?,
        Some(_) => return None,
        None => split_scp_form(url)?,
    };
    // A password with an unescaped `/`, `?` or `#` would end up in the host or the path.
    if path.contains('@') || authority.contains(['?', '#']) {
        return None;
    }
    let host = host(authority)?;
    let path = bare(path.split(['?', '#']).next()?)?;
    Some(format!("{host}/{path}"))
}

fn local(path: &str) -> Option<String> {
    Some(format!("/{}", bare(path.strip_prefix('/')?)?))
}

/// Splits `[USER@]HOST:PATH`, in which the host may be an IPv6 address in brackets.
fn split_scp_form(url: &str) -> Option<(&str, &str)> {
    let colon = url.find("]:").map(|bracket| bracket + 1).or_else(|| url.find(':'))?;
    let (authority, rest) = url.split_at(colon);
    let path = rest.strip_prefix(':')?;
    // `TRANSPORT::ADDRESS` gives any text to a program, such as a command line with a token.
    let is_scp_form = !authority.contains(['/', ' ']) && !path.starts_with(':');
    is_scp_form.then_some((authority, path))
}

/// Returns the host of `[USER[:PASSWORD]@]HOST[:PORT]`, in lower case.
fn host(authority: &str) -> Option<String> {
    let address = authority.rsplit('@').next()?;
    let host = match address.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']')?.0,
        None => address.split(':').next()?,
    };
    is_word(host, "-._:").then(|| host.to_ascii_lowercase())
}

/// Returns a path without `.git` and the slashes around it, unless nothing else remains.
fn bare(path: &str) -> Option<&str> {
    let path = path.trim_matches('/');
    let path = path.strip_suffix(".git").unwrap_or(path).trim_end_matches('/');
    (!path.is_empty()).then_some(path)
}

fn is_word(text: &str, punctuation: &str) -> bool {
    !text.is_empty()
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_forms_of_one_remote_are_equal() {
        for url in [
            "https://example.test/team/Shop",
            "https://Example.TEST:8443/team/Shop.git/",
            "https://ci:p@ss@example.test/team/Shop.git",
            "https://example.test/team/Shop.git?token=secret",
            "ssh://git@example.test:2222/team/Shop.git",
            "git://example.test/team/Shop.git",
            "git@example.test:team/Shop.git",
            "example.test:/team/Shop",
        ] {
            assert_eq!(normalise(url).as_deref(), Some("example.test/team/Shop"), "{url}");
        }
    }

    #[test]
    fn unusual_remotes_are_kept_only_if_they_are_clear() {
        for (url, expected) in [
            ("/srv/git/shop.git", Some("/srv/git/shop")),
            ("file:///srv/git/shop/.git", Some("/srv/git/shop")),
            ("ssh://git@[2001:DB8::1]:22/shop", Some("2001:db8::1/shop")),
            ("git@[2001:db8::1]:shop", Some("2001:db8::1/shop")),
            ("hg::https://ci:secret@example.test/shop", Some("example.test/shop")),
            ("../shop.git", None),
            ("./a:b", None),
            ("ext::connect --token secret", None),
            ("https://ci:sec/ret@example.test/shop", None),
            ("https://example.test", None),
            ("", None),
        ] {
            assert_eq!(normalise(url).as_deref(), expected, "{url}");
        }
    }

    proptest! {
        #[test]
        fn no_part_of_a_credential_remains(
            scheme in "(https://|ssh://|)",
            user in "Q{1,4}",
            password in "[Q/:@?#%]{0,8}",
            separator in "(/|:|:22/)",
        ) {
            let url = format!("{scheme}{user}:{password}@example.test{separator}shop.git");
            let remote = normalise(&url).unwrap_or_default();
            prop_assert!(!remote.to_lowercase().contains('q'));
        }

        #[test]
        fn any_text_gives_a_path_or_nothing(url in r"(\PC|[/:@\[\]?#]|://|\.git){0,12}") {
            if let Some(remote) = normalise(&url) {
                prop_assert!(remote.contains('/') && !remote.ends_with('/'));
            }
        }
    }
}
