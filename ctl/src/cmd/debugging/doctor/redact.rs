//! Removes secrets from the text that goes into a bundle. In doubt it removes too much.

const REDACTED: &str = "[redacted]";

/// Parts of the names of settings whose values are secret.
const SECRET_NAMES: [&str; 10] =
    ["secret", "token", "passw", "credential", "authorization", "header", "cookie", "-key", "_key", "apikey"];

/// How join tokens and JWTs begin.
const TOKEN_PREFIXES: [&str; 2] = ["BKJ", "eyJ"];

/// Redacts a log, or the output of a program.
pub(crate) fn text(text: &str) -> String {
    let (mut redacted, mut is_in_pem) = (String::new(), false);
    for line in text.lines() {
        let begins = line.contains("-----BEGIN");
        if begins {
            redacted += REDACTED;
            redacted.push('\n');
        } else if !is_in_pem {
            redacted.extend(without_secret_value(line).split_inclusive(ends_word).map(word));
            redacted.push('\n');
        }
        is_in_pem = (is_in_pem || begins) && !line.contains("-----END");
    }
    redacted
}

/// Redacts a unit's environment file. Only Berth's flags are kept, each on its own line, and the names of the other
/// variables: any of them, or a comment, can hold a secret.
pub(crate) fn environment(file: &str) -> String {
    let lines = file.lines().filter_map(|line| match line.trim().split_once('=')? {
        ("BERTH_FLAGS", flags) => Some(text(&format!("BERTH_FLAGS=\n{}", flags.replace(" --", "\n--")))),
        (name, _) if name.chars().all(|char| char.is_ascii_uppercase() || char == '_') => {
            Some(format!("{name}={REDACTED}\n"))
        }
        _ => None,
    });
    lines.collect()
}

/// Cuts a line after the first name of a secret that is given a value, since the value can contain spaces.
fn without_secret_value(line: &str) -> String {
    let is_in_name = |char: char| char.is_ascii_alphanumeric() || char == '-' || char == '_';
    let mut end = 0;
    for part in line.split_inclusive(|char| !is_in_name(char)) {
        let name = part.trim_end_matches(|char| !is_in_name(char)).to_ascii_lowercase();
        let (before, after) = line.split_at(end + name.len());
        let rest = after.trim_start_matches(['"', '\'', '\\', ' ']);
        // `::` continues the path of a module in a log line.
        let is_module = rest.starts_with("::") || line[..end].ends_with("::");
        let has_value = name.starts_with("--") || (rest.starts_with(['=', ':']) && !is_module);
        // In debug mode, Docker logs the environment of each container that it creates.
        let is_secret = name == "env" || SECRET_NAMES.iter().any(|secret| name.contains(secret));
        if name == "bearer" || (has_value && is_secret) {
            return format!("{before} {REDACTED}");
        }
        end += part.len();
    }
    line.to_owned()
}

fn ends_word(char: char) -> bool {
    char.is_whitespace() || char == '"'
}

/// Redacts a token, and all of a URL but its scheme and host: the path of a webhook is a secret too.
fn word(part: &str) -> String {
    let word = part.trim_end_matches(ends_word);
    let end = &part[word.len()..];
    if let Some(at) = TOKEN_PREFIXES.iter().filter_map(|prefix| word.find(prefix)).min() {
        return format!("{}{REDACTED}{end}", &word[..at]);
    }
    let (scheme, rest) = word.find("://").map_or(("", word), |at| word.split_at(at + "://".len()));
    let (user, place) = match rest.rsplit_once('@') {
        Some((user, place)) if !scheme.is_empty() || user.contains(':') => (format!("{REDACTED}@"), place),
        _ => (String::new(), rest),
    };
    match place.split_once(['/', '?', '#']) {
        Some((host, path)) if !scheme.is_empty() && !host.is_empty() && !path.is_empty() => {
            format!("{scheme}{user}{host}/{REDACTED}{end}")
        }
        _ => format!("{scheme}{user}{place}{end}"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PLACES: [&str; 13] = [
        "berth join --token SECRET --zone a",
        "--smtp-password=SECRET",
        "HTTPS Proxy: http://me:SECRET@proxy:3128",
        "proxy=me:SECRET@proxy:3128",
        "url=https://hooks.example.com/services/SECRET failed",
        "https://example.com?sig=SECRET",
        r#"  "splunk-token": "SECRET","#,
        r#"{"message":"x","secretAccessKey":"two SECRET"}"#,
        r#"form data: {\"Env\":[\"DSN=SECRET\"]}"#,
        "sent Bearer SECRET",
        "used BKJSECRET",
        "fs-1=nas:/data,password=SECRET",
        "-----BEGIN PRIVATE KEY-----\nSECRET\n-----END PRIVATE KEY-----",
    ];

    #[test]
    fn what_helps_a_diagnosis_is_kept() {
        let log = "WARN berth_process::token: the token expired 5 seconds ago peer=10.0.0.1:7400\n\
                   cannot connect to unix:///var/run/docker.sock or https://registry:5000\n";
        assert_eq!(text(log), log);
    }

    #[test]
    fn an_environment_file_keeps_only_harmless_flags() {
        let file = "# was SECRET\n#OLD=SECRET\nDSN=SECRET\nBERTH_FLAGS=--smtp-password SECRET --zone a\n";
        assert_eq!(environment(file), "DSN=[redacted]\nBERTH_FLAGS=\n--smtp-password [redacted]\n--zone a\n");
    }

    proptest! {
        #[test]
        fn a_planted_secret_is_removed(before in "\\PC{0,20}", secret in "Z9[A-Za-z0-9/+]{12}") {
            for place in PLACES {
                let redacted = text(&format!("{before} {}\nlast line", place.replace("SECRET", &secret)));
                prop_assert!(!redacted.contains(&secret) && redacted.ends_with("last line\n"), "{}", redacted);
            }
        }
    }
}
