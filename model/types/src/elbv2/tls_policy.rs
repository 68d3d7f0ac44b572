//! TLS security policies: AWS's policy names, and the protocol versions and ciphers that Berth serves for each. No
//! policy enables versions before TLS 1.2, or ciphers without forward secrecy or authentication.

use berth_proto::elb::v2 as pb;

/// The default TLS policy of a listener. Source: ELB API, `CreateListener.SslPolicy`.
pub const DEFAULT: &str = "ELBSecurityPolicy-2016-08";

/// The TLS versions that a policy allows, out of those that Berth supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Versions {
    Tls12,
    Tls13,
    Both,
}
use Versions::{Both, Tls12, Tls13};

/// The known TLS policies and the versions that each allows. Source: ELB user guide, "Security policies for your
/// Application Load Balancer".
const POLICIES: [(&str, Versions); 25] = [
    ("ELBSecurityPolicy-TLS13-1-2-Res-PQ-2025-09", Both),
    ("ELBSecurityPolicy-TLS13-1-2-PQ-2025-09", Both),
    ("ELBSecurityPolicy-TLS13-1-2-Ext1-PQ-2025-09", Both),
    ("ELBSecurityPolicy-TLS13-1-2-Ext2-PQ-2025-09", Both),
    ("ELBSecurityPolicy-TLS13-1-0-PQ-2025-09", Both),
    ("ELBSecurityPolicy-TLS13-1-3-PQ-2025-09", Tls13),
    ("ELBSecurityPolicy-TLS13-1-2-2021-06", Both),
    ("ELBSecurityPolicy-TLS13-1-2-Res-2021-06", Both),
    ("ELBSecurityPolicy-TLS13-1-2-Ext1-2021-06", Both),
    ("ELBSecurityPolicy-TLS13-1-2-Ext2-2021-06", Both),
    ("ELBSecurityPolicy-TLS13-1-1-2021-06", Both),
    ("ELBSecurityPolicy-TLS13-1-0-2021-06", Both),
    ("ELBSecurityPolicy-TLS13-1-3-2021-06", Tls13),
    (DEFAULT, Tls12),
    ("ELBSecurityPolicy-2015-05", Tls12),
    ("ELBSecurityPolicy-TLS-1-0-2015-04", Tls12),
    ("ELBSecurityPolicy-TLS-1-1-2017-01", Tls12),
    ("ELBSecurityPolicy-TLS-1-2-2017-01", Tls12),
    ("ELBSecurityPolicy-TLS-1-2-Ext-2018-06", Tls12),
    ("ELBSecurityPolicy-FS-2018-06", Tls12),
    ("ELBSecurityPolicy-FS-1-1-2019-08", Tls12),
    ("ELBSecurityPolicy-FS-1-2-2019-08", Tls12),
    ("ELBSecurityPolicy-FS-1-2-Res-2019-08", Tls12),
    ("ELBSecurityPolicy-FS-1-2-Res-2020-10", Tls12),
    ("ELBSecurityPolicy-TLS13-1-2-Res-FIPS-2023-04", Both),
];

const CIPHERS_12: [&str; 6] = [
    "ECDHE-ECDSA-AES256-GCM-SHA384",
    "ECDHE-ECDSA-AES128-GCM-SHA256",
    "ECDHE-ECDSA-CHACHA20-POLY1305",
    "ECDHE-RSA-AES256-GCM-SHA384",
    "ECDHE-RSA-AES128-GCM-SHA256",
    "ECDHE-RSA-CHACHA20-POLY1305",
];
const CIPHERS_13: [&str; 3] =
    ["TLS_AES_256_GCM_SHA384", "TLS_AES_128_GCM_SHA256", "TLS_CHACHA20_POLY1305_SHA256"];

/// Returns whether a TLS policy with this name exists.
pub fn is_known(name: &str) -> bool {
    POLICIES.iter().any(|(known, _)| *known == name)
}

/// Returns whether a TLS policy allows TLS 1.2 and TLS 1.3, in that order.
pub fn versions(name: &str) -> (bool, bool) {
    let versions = POLICIES.iter().find(|(known, _)| *known == name).map_or(Both, |(_, versions)| *versions);
    (versions != Tls13, versions != Tls12)
}

/// Returns the protocols that an ALPN policy offers, the preferred one first, or `None` for an unknown policy.
pub fn alpn(policy: &str) -> Option<&'static [&'static str]> {
    Some(match policy {
        "None" => &[],
        "HTTP1Only" => &["http/1.1", "http/1.0"],
        "HTTP2Only" => &["h2"],
        "HTTP2Optional" => &["http/1.1", "http/1.0", "h2"],
        "HTTP2Preferred" => &["h2", "http/1.1", "http/1.0"],
        _ => return None,
    })
}

/// Returns all TLS policies, as DescribeSSLPolicies lists them.
pub fn describe_all() -> Vec<pb::SslPolicy> {
    let one = |(name, _): &(&str, Versions)| {
        let (tls12, tls13) = versions(name);
        let ciphers = CIPHERS_13.iter().filter(|_| tls13).chain(CIPHERS_12.iter().filter(|_| tls12));
        let protocols = [("TLSv1.2", tls12), ("TLSv1.3", tls13)];
        let cipher = |(place, name): (i32, &&str)| pb::Cipher {
            name: Some((*name).to_owned()),
            priority: Some(place),
        };
        pb::SslPolicy {
            ssl_protocols: protocols
                .iter()
                .filter(|(_, has)| *has)
                .map(|(name, _)| (*name).to_owned())
                .collect(),
            ciphers: (1..).zip(ciphers).map(cipher).collect(),
            name: Some((*name).to_owned()),
            supported_load_balancer_types: vec!["application".to_owned(), "network".to_owned()],
        }
    };
    POLICIES.iter().map(one).collect()
}
