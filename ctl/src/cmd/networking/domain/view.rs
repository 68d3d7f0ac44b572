//! Shows domains, and what remains to be done for them.

use berth_proto::admin::v1::{Domain, DomainsResponse};

use crate::table::Visibility::{Always, IfRoom, Wide};
use crate::table::{Cell, Table};
use crate::time::{date_time, span_ms, unix_ms};

pub(super) fn table(domains: &[Domain], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("DOMAIN", Always),
        ("SERVICE", Always),
        ("STATUS", Always),
        ("DNS", IfRoom(1)),
        ("ISSUER", IfRoom(2)),
        ("EXPIRES", Always),
        ("CERTIFICATE", Wide),
    ]);
    for domain in domains {
        let dns = domain.records.iter().min_by_key(|record| record.status == "FOUND");
        let expires = domain.expires_at.as_ref().map(|time| match unix_ms(time) - now_unix_ms {
            ..=0 => format!("{:.10}", date_time(Some(time))),
            left => format!("{:.10} (in {})", date_time(Some(time)), span_ms(left)),
        });
        table.row([
            domain.name.as_str().into(),
            domain.service.as_str().into(),
            Cell::status(if domain.in_maintenance { "MAINTENANCE" } else { &domain.status }),
            dns.map_or("", |record| record.status.as_str()).into(),
            domain.certificate_source.as_str().into(),
            expires.unwrap_or_default().into(),
            domain.certificate_arn.as_str().into(),
        ]);
    }
    table
}

/// Describes the redirects and the routing settings.
pub(super) fn routing(found: &DomainsResponse) -> Vec<String> {
    let redirects = found.domains.iter().filter(|domain| !domain.redirect_to.is_empty());
    let mut lines =
        Vec::from_iter(redirects.map(|it| format!("{} redirects to {}.", it.name, it.redirect_to)));
    for (service, routing) in &found.routing {
        for (path, target) in &routing.paths {
            let name = if target.service.is_empty() { service } else { &target.service };
            let port = if target.port == 0 { String::new() } else { format!(":{}", target.port) };
            lines.push(format!("{service}: {path} goes to {name}{port}."));
        }
        lines.extend(routing.public_paths.iter().map(|path| format!("{service}: {path} needs no login.")));
        let seconds = routing.timeout_seconds;
        lines.extend(
            (seconds > 0).then(|| format!("{service}: requests time out after {seconds}s of silence.")),
        );
        lines.extend(routing.allow_http.then(|| format!("{service}: plain HTTP is allowed.")));
    }
    lines
}
