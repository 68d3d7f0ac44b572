//! Builds the exporter of spans, from a program's settings and OpenTelemetry's variables.
//!
//! The SDK itself reads the variables for sampling, batching, limits, headers and the timeout.

use std::error::Error as StdError;

use http::Uri;
use opentelemetry::KeyValue;
use opentelemetry_otlp::{RetryPolicy, SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::{EnvResourceDetector, TelemetryResourceDetector};
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};

use super::Error;
use crate::net::WebConnector;
use crate::version;

/// Source: OpenTelemetry specification, "OTLP Exporter Configuration Options".
const DEFAULT_ENDPOINT: &str = "http://localhost:4317";

/// The program whose spans are exported.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// The name under which spans appear, such as `berth-controller`.
    pub service_name: &'static str,
    /// The system's host name is used if this is empty.
    pub host_name: String,
    /// Tells apart the programs of one name on one host. May be empty.
    pub instance: String,
}

/// Where spans are sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Collector {
    pub(super) endpoint: String,
    /// Whether Berth's own settings name it. OpenTelemetry's variables may be meant for other programs.
    pub(super) is_own_setting: bool,
    certificate_file: Option<String>,
}

/// Reads an environment variable. OpenTelemetry treats an empty one as unset.
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns a tracer provider that creates span contexts but exports nothing. A trace that the caller sampled stays
/// sampled when it is propagated.
pub(super) fn provider_without_exporter() -> SdkTracerProvider {
    SdkTracerProvider::builder().with_sampler(Sampler::ParentBased(Box::new(Sampler::AlwaysOff))).build()
}

// === impl Collector ===

impl Collector {
    /// Returns the collector that the program's own `setting` or the variables name, unless they turn traces off.
    pub(super) fn find(setting: Option<&str>, variable: &dyn Fn(&str) -> Option<String>) -> Option<Self> {
        let is_true = |value: Option<String>| value.is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let option = |name: &str| {
            variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
                .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
        };
        let asks_for_otlp = variable("OTEL_TRACES_EXPORTER")
            .map(|names| names.split(',').any(|name| name.trim().eq_ignore_ascii_case("otlp")));
        if is_true(variable("OTEL_SDK_DISABLED")) || asks_for_otlp == Some(false) {
            return None;
        }
        // The controller's flag reads the general variable itself, and the one for traces must still override that.
        let general = variable("OTEL_EXPORTER_OTLP_ENDPOINT");
        let own = setting.filter(|it| !it.is_empty() && Some(*it) != general.as_deref());
        let mut endpoint = own
            .map(str::to_owned)
            .or_else(|| option("ENDPOINT"))
            .or_else(|| asks_for_otlp.map(|_| DEFAULT_ENDPOINT.to_owned()))?;
        if !endpoint.contains("://") {
            endpoint.insert_str(0, if is_true(option("INSECURE")) { "http://" } else { "https://" });
        }
        Some(Self { endpoint, is_own_setting: own.is_some(), certificate_file: option("CERTIFICATE") })
    }

    /// The connection runs on the current tokio runtime.
    pub(super) fn provider(&self, source: &Source, retries: RetryPolicy) -> Result<SdkTracerProvider, Error> {
        if tokio::runtime::Handle::try_current().is_err() {
            return Err(Error::NoRuntime { endpoint: self.endpoint.clone() });
        }
        let exporter = self.exporter(retries).map_err(|source| self.error(source))?;
        Ok(SdkTracerProvider::builder()
            .with_resource(source.resource())
            .with_batch_exporter(exporter)
            .build())
    }

    pub(super) fn error(&self, source: Box<dyn StdError + Send + Sync>) -> Error {
        Error::Exporter { endpoint: self.endpoint.clone(), source }
    }

    fn exporter(&self, retries: RetryPolicy) -> Result<SpanExporter, Box<dyn StdError + Send + Sync>> {
        let url: Uri = self.endpoint.parse()?;
        let mut builder =
            SpanExporter::builder().with_tonic().with_endpoint(&self.endpoint).with_retry_policy(retries);
        if url.scheme_str() == Some("https") {
            let read = |path: &String| {
                std::fs::read_to_string(path).map_err(|error| format!("cannot read {path}: {error}"))
            };
            let certificate = self.certificate_file.as_ref().map(read).transpose()?;
            // Use our own channel, because the exporter's default channel trusts no CAs.
            builder = builder.with_channel(WebConnector::new(certificate.as_deref())?.channel(&url));
        }
        Ok(builder.build()?)
    }
}

// === impl Source ===

impl Source {
    fn resource(&self) -> Resource {
        let system = || Some(std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned());
        let given = |text: &String| Some(text.clone()).filter(|it| !it.is_empty());
        let attribute = |key: &'static str, value: Option<String>| value.map(|it| KeyValue::new(key, it));
        // Each attribute replaces an earlier one of its name.
        Resource::builder_empty()
            .with_detector(Box::new(TelemetryResourceDetector))
            .with_service_name(self.service_name)
            .with_attribute(KeyValue::new("service.version", version::NUMBER))
            .with_attributes(attribute("host.name", given(&self.host_name).or_else(system)))
            .with_attributes(attribute("service.instance.id", given(&self.instance)))
            .with_detector(Box::new(EnvResourceDetector::new()))
            .with_attributes(attribute("service.name", variable("OTEL_SERVICE_NAME")))
            .build()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_setting_names_the_collector() {
        let general = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://general");
        let traces = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces");
        let bare = ("OTEL_EXPORTER_OTLP_ENDPOINT", "bare:4317");
        let rows = [
            (None, vec![], None),
            (None, vec![general], Some("http://general")),
            (None, vec![general, traces], Some("http://traces")),
            (Some("http://general"), vec![general, traces], Some("http://traces")),
            (Some("http://flag"), vec![general, traces], Some("http://flag")),
            (Some("http://flag"), vec![("OTEL_SDK_DISABLED", "TRUE")], None),
            (None, vec![general, ("OTEL_SDK_DISABLED", "false")], Some("http://general")),
            (None, vec![general, ("OTEL_TRACES_EXPORTER", "none")], None),
            (None, vec![("OTEL_TRACES_EXPORTER", "console, otlp")], Some(DEFAULT_ENDPOINT)),
            (None, vec![bare], Some("https://bare:4317")),
            (None, vec![bare, ("OTEL_EXPORTER_OTLP_INSECURE", "true")], Some("http://bare:4317")),
        ];
        for (setting, variables, expected) in rows {
            let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            let found = Collector::find(setting, &variable).map(|it| it.endpoint);
            assert_eq!(found.as_deref(), expected, "{setting:?} {variables:?}");
        }
    }
}
