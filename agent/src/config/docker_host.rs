//! Chooses the address of the Docker daemon: the configured address, or else the one that the `docker` command would
//! use.
//!
//! Addresses are parsed as `docker` parses them: the scheme defaults to TCP, and the port to 2375.

/// Docker's default socket.
const DEFAULT_SOCKET: &str = "unix:///var/run/docker.sock";
const DEFAULT_PORT: &str = "2375";

/// Returns the address of the Docker daemon: `configured` unless it is empty, then `DOCKER_HOST`, then the default
/// socket. `variable` reads an environment variable.
pub(super) fn resolve(configured: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let set = |name| variable(name).filter(|value| !value.is_empty());
    let tls = ["DOCKER_TLS_VERIFY", "DOCKER_TLS"].into_iter().find(|name| set(name).is_some());
    let (address, source) = match (set("DOCKER_HOST"), tls) {
        _ if !configured.is_empty() => (configured.to_owned(), "docker-host"),
        (Some(host), Some(tls)) if !host.starts_with("unix:") => {
            return Err(format!(
                "DOCKER_HOST: {host} requires TLS ({tls} is set), which the agent does not support; set \
                 another address with --docker-host"
            ));
        }
        (Some(host), _) => (host, "DOCKER_HOST"),
        (None, _) => return Ok(DEFAULT_SOCKET.to_owned()),
    };
    normalise(&address)
        .ok_or_else(|| format!("{source}: {address} is neither unix://PATH nor tcp://HOST:PORT"))
}

/// Returns a Docker address with its default scheme, host and port filled in, or `None` if it is invalid or
/// unsupported.
fn normalise(address: &str) -> Option<String> {
    let (scheme, place) = address.split_once("://").unwrap_or(("tcp", address));
    match scheme {
        "unix" if place.is_empty() => Some(DEFAULT_SOCKET.to_owned()),
        "unix" => Some(address.to_owned()),
        "tcp" | "http" => {
            let place = place.trim_end_matches('/');
            // Colons inside brackets belong to an IPv6 address, and do not introduce a port.
            let has_port = place.rsplit(']').next().is_some_and(|end| end.contains(':'));
            let place = if has_port { place.to_owned() } else { format!("{place}:{DEFAULT_PORT}") };
            let place = if place.starts_with(':') { format!("127.0.0.1{place}") } else { place };
            crate::channels::is_address(&place).then(|| format!("tcp://{place}"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(configured: &str, environment: &[(&str, &str)]) -> Result<String, String> {
        resolve(configured, |name| {
            let found = environment.iter().find(|(key, _)| *key == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn the_configured_address_overrides_docker_host() {
        let environment = [("DOCKER_HOST", "unix:///run/user/1000/docker.sock")];
        assert_eq!(resolved("unix:///other.sock", &environment).unwrap(), "unix:///other.sock");
        assert_eq!(resolved("", &environment).unwrap(), "unix:///run/user/1000/docker.sock");
        assert_eq!(resolved("", &[("DOCKER_HOST", "")]).unwrap(), DEFAULT_SOCKET);
        assert_eq!(resolved("", &[]).unwrap(), DEFAULT_SOCKET);
    }

    #[test]
    fn addresses_are_parsed_as_docker_parses_them() {
        for (written, meant) in [
            ("10.0.0.1", "tcp://10.0.0.1:2375"),
            ("tcp://10.0.0.1:1234/", "tcp://10.0.0.1:1234"),
            ("http://engine", "tcp://engine:2375"),
            ("tcp://[::1]", "tcp://[::1]:2375"),
            ("tcp://[::1]:99", "tcp://[::1]:99"),
            ("tcp://", "tcp://127.0.0.1:2375"),
            ("unix://", DEFAULT_SOCKET),
        ] {
            assert_eq!(resolved("", &[("DOCKER_HOST", written)]).as_deref(), Ok(meant), "{written}");
        }
    }

    #[test]
    fn an_unsupported_address_is_rejected_with_the_name_of_its_setting() {
        let refused = resolved("", &[("DOCKER_HOST", "ssh://me@far")]).unwrap_err();
        assert!(refused.starts_with("DOCKER_HOST: ssh://me@far is neither"), "{refused}");
        let refused = resolved("tcp://a:port", &[]).unwrap_err();
        assert!(refused.starts_with("docker-host: tcp://a:port"), "{refused}");
        let tls = [("DOCKER_HOST", "tcp://far:2376"), ("DOCKER_TLS_VERIFY", "1")];
        assert!(resolved("", &tls).unwrap_err().contains("TLS"));
        assert!(resolved("tcp://near:2375", &tls).is_ok(), "the variables of Docker are not asked");
    }
}
