//! The flags of `berth ingress set`, and the options that they become for the program.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use berth_proto::admin::v1::{IngressHost, IngressProgram, UpdateIngressRequest};
use clap::{Args, Subcommand};

use crate::failure::Failure;
use crate::input::read_text;
use crate::syntax::key_value;
use crate::time::parse_duration;

/// The time for a provider's change to take effect, beyond the TTL of a record.
const PROPAGATION_SECONDS: u32 = 10;

#[derive(Debug, Args)]
pub(crate) struct Set {
    #[command(subcommand)]
    program: Program,
    /// File with the API token or the TSIG secret, or - for standard input [default: the program's current one]
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<String>,
    /// Use only this host, at these public addresses if it cannot detect its own; repeatable [default: all of the cluster]
    #[arg(long = "host", global = true, value_name = "NAME[=ADDRESS,...]")]
    hosts: Vec<String>,
    /// How long clients may still come to a host that was withdrawn [default: 10s more than the TTL, if any]
    #[arg(long, global = true, value_parser = parse_duration, value_name = "TIME")]
    drain: Option<Duration>,
}

#[derive(Debug, Subcommand)]
enum Program {
    /// Assign a Floating IP of Hetzner Cloud
    Hetzner(Floating),
    /// Assign a reserved IP of DigitalOcean
    Digitalocean(Floating),
    /// Edit records in Cloudflare's DNS
    Cloudflare {
        #[command(flatten)]
        records: Records,
        /// Another address of the provider's API
        #[arg(long, value_name = "URL")]
        api_url: Option<String>,
    },
    /// Edit records with signed updates, as nsupdate does
    Rfc2136 {
        #[command(flatten)]
        records: Records,
        /// The zone's primary server
        #[arg(long, value_name = "HOST[:PORT]")]
        server: String,
        /// Name of the TSIG key
        #[arg(long, value_name = "NAME")]
        key_name: String,
        /// Algorithm of the TSIG key
        #[arg(long, default_value = "hmac-sha256", value_parser = ["hmac-sha256", "hmac-sha384", "hmac-sha512"])]
        algorithm: String,
    },
    /// Run a program of your own
    Custom {
        /// A file in /etc/berth/ingress on every controller
        name: String,
        /// A setting for the program; repeatable
        #[arg(long = "option", value_parser = key_value, value_name = "KEY=VALUE")]
        options: Vec<(String, String)>,
        /// A floating IP that every host must accept traffic for; repeatable
        #[arg(long = "local-address", value_name = "ADDRESS")]
        local_addresses: Vec<String>,
    },
}

#[derive(Debug, Args)]
struct Floating {
    /// The IPv4 address to move
    #[arg(long, value_name = "ADDRESS")]
    floating_ip: Ipv4Addr,
    /// Another address of the provider's API
    #[arg(long, value_name = "URL")]
    api_url: Option<String>,
}

#[derive(Debug, Args)]
struct Records {
    /// The DNS zone, such as example.com
    #[arg(long)]
    zone: String,
    /// A name in the zone, whose A and AAAA records are replaced; repeatable
    #[arg(long = "name", required = true, value_delimiter = ',', value_name = "NAME")]
    names: Vec<String>,
    /// TTL of the records
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..=600))]
    ttl: u32,
    /// Also publish the hosts' IPv6 addresses
    #[arg(long)]
    ipv6: bool,
}

impl Set {
    pub(super) fn request(self, cluster: &str) -> Result<UpdateIngressRequest, Failure> {
        let mut program = match self.program {
            Program::Hetzner(floating) => IngressProgram {
                local_addresses: vec![floating.floating_ip.to_string()],
                ..floating.program("hetzner")
            },
            Program::Digitalocean(floating) => floating.program("digitalocean"),
            Program::Cloudflare { records, api_url } => {
                records.program("cloudflare", Vec::from_iter(api_url.map(|url| ("api-url", url))))?
            }
            Program::Rfc2136 { records, server, key_name, algorithm } => records.program(
                "rfc2136",
                vec![("server", server), ("key-name", key_name), ("algorithm", algorithm)],
            )?,
            Program::Custom { name, options, local_addresses } => IngressProgram {
                options: BTreeMap::from_iter(options),
                local_addresses,
                ..program(&name, Vec::new(), 0)
            },
        };
        program.cluster = cluster.to_owned();
        program.drain_seconds = self.drain.map_or(program.drain_seconds, super::seconds);
        for host in &self.hosts {
            let (name, addresses) = host.split_once('=').unwrap_or((host, ""));
            let public_addresses = addresses.split_terminator(',').map(str::to_owned).collect();
            program.hosts.push(IngressHost { name: name.to_owned(), public_addresses });
        }
        let token = self.token_file.as_deref().map(read_text).transpose()?.map(|text| text.trim().to_owned());
        if token.as_deref() == Some("") {
            return Err(Failure::usage("the token's file is empty"));
        }
        Ok(UpdateIngressRequest { program: Some(program), token, trusted: None })
    }
}

impl Floating {
    fn program(self, name: &str) -> IngressProgram {
        let options = self.api_url.map(|url| ("api-url", url)).into_iter();
        program(name, options.chain([("floating-ip", self.floating_ip.to_string())]).collect(), 0)
    }
}

impl Records {
    fn program(self, name: &str, mut options: Vec<(&str, String)>) -> Result<IngressProgram, Failure> {
        let canonical = |name: &String| name.trim_end_matches('.').to_lowercase();
        let (zone, names) = (canonical(&self.zone), Vec::from_iter(self.names.iter().map(canonical)));
        if let Some(name) = names.iter().find(|name| **name != zone && !name.ends_with(&format!(".{zone}"))) {
            return Err(
                Failure::usage(format!("{name} is not in the zone {zone}")).hint("give the whole name")
            );
        }
        options.extend([
            ("zone", zone),
            ("names", names.join(",")),
            ("ttl", self.ttl.to_string()),
            ("ipv6", self.ipv6.to_string()),
        ]);
        Ok(program(name, options, self.ttl))
    }
}

fn program(name: &str, options: Vec<(&str, String)>, ttl: u32) -> IngressProgram {
    let options = options.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    IngressProgram {
        name: name.to_owned(),
        options,
        drain_seconds: ttl + PROPAGATION_SECONDS,
        ..Default::default()
    }
}
