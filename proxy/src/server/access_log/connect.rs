//! The access log lines of Service Connect. The text format is the default of Envoy, which ECS runs as its proxy.

use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_proto::traffic::v1::ConnectLog;
use http::HeaderName;
use http::request::Parts;
use serde_json::json;

use super::{Record, or_dash, quote, text, time};
use crate::balancing::rule::host;

/// The parts of a request that only this format shows.
#[derive(Debug)]
pub(super) struct Request {
    is_json: bool,
    method: String,
    path: String,
    protocol: String,
    authority: String,
    forwarded_for: String,
    id: String,
}

// === impl Record ===

impl Record {
    pub(crate) fn set_connect_format(&mut self, settings: &ConnectLog, head: &Parts) {
        let header = |name| text(&head.headers, &HeaderName::from_static(name)).into_owned();
        let whole = head.uri.path_and_query().filter(|_| settings.has_query);
        self.connect = Some(Box::new(Request {
            is_json: settings.is_json,
            method: head.method.to_string(),
            path: whole.map_or_else(|| head.uri.path(), |whole| whole.as_str()).to_owned(),
            protocol: format!("{:?}", head.version),
            authority: String::from_utf8_lossy(host(head)).into_owned(),
            forwarded_for: header("x-forwarded-for"),
            id: header("x-request-id"),
        }));
    }
}

// === impl Request ===

impl Request {
    pub(super) fn line(&self, record: &Record) -> String {
        let Self { method, path, protocol, authority, forwarded_for, id, .. } = self;
        let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let (start, duration) = (time(record.began.1), millis(record.began.0.elapsed()));
        let [forwarded, heard, _] = record.timings;
        let waited = forwarded.zip(heard).map(|(from, to)| millis(to.duration_since(from)));
        let target = record.target.as_ref().map(|it| it.address.to_string()).unwrap_or_default();
        let (status, received, sent) = (record.status, record.received.load(Ordering::Relaxed), record.sent);
        if self.is_json {
            let fields = json!({
                "start_time": start,
                "method": method,
                "path": path,
                "protocol": protocol,
                "response_code": status,
                "bytes_received": received,
                "bytes_sent": sent,
                "duration_ms": duration,
                "upstream_service_time": waited,
                "forwarded_for": forwarded_for,
                "user_agent": record.user_agent,
                "request_id": id,
                "authority": authority,
                "upstream_host": target,
                "downstream_remote_address": record.client.to_string(),
            });
            return fields.to_string();
        }
        let request = quote(&format!("{method} {path} {protocol}"));
        let waited = waited.map(|it| it.to_string()).unwrap_or_default();
        let rest = [forwarded_for, &record.user_agent, id, authority, &target].map(|it| quote(it)).concat();
        format!("[{start}]{request} {status} - {received} {sent} {duration} {}{rest}", or_dash(&waited))
    }
}
