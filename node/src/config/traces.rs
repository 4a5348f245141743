//! The settings of traces, and the standard `OTEL_*` variables of OpenTelemetry.
//!
//! A platform sets these variables for all its programs. So Starling's own settings override them, and an unusable
//! variable causes only a warning. No warning quotes a value, because some values are secrets.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use starling_core::secret::Secret;

use super::reader::Reader;
use super::{Mistake, Source};

pub(super) const PREFIX: &str = "OTEL_";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct Tracing {
    pub collector: Option<Collector>,
    /// The fraction of requests that is sampled for the collector, from 0 to 1.
    pub share: f64,
    /// The CA that signs the collector's certificate, in place of the system's CAs.
    pub authority: Option<PathBuf>,
    /// The headers in this file override the headers from variables.
    pub headers_file: Option<PathBuf>,
    pub options: ExportOptions,
}

/// Where spans are sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collector {
    /// `host:port`.
    pub address: String,
    pub url: String,
}

/// Options that have an `OTEL_*` variable, but no setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportOptions {
    pub headers: Vec<(String, Secret)>,
    /// The files of a client certificate and of its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The timeout of one request to the collector.
    pub timeout: Duration,
    /// Attributes of the resource. They override the node's own attributes.
    pub resource: BTreeMap<String, String>,
}

/// The parsed `OTEL_*` variables.
#[derive(Default)]
pub(super) struct Otel {
    /// Values for Starling's own settings.
    pub settings: Vec<(&'static str, String, Source)>,
    pub options: ExportOptions,
    pub warnings: Vec<Mistake>,
    unread: BTreeMap<String, String>,
}

impl Tracing {
    /// The fraction of requests that is sampled although their clients have not asked for a trace.
    pub fn sampled_share(&self) -> f64 {
        if self.collector.is_some() { self.share } else { 0.0 }
    }
}

impl FromStr for Collector {
    type Err = ();

    /// A URL without a path gets OTLP's default path, `/v1/traces`.
    fn from_str(url: &str) -> Result<Collector, ()> {
        let (scheme, rest) =
            url.split_once("://").filter(|_| url.bytes().all(|byte| byte.is_ascii_graphic())).ok_or(())?;
        let port = match scheme {
            "http" => 80,
            "https" => 443,
            _ => return Err(()),
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let has_port = authority.contains(':') && !authority.ends_with(']');
        let address = if has_port { authority.to_owned() } else { format!("{authority}:{port}") };
        if authority.contains('@') || address.parse::<starling_gossip::Address>().is_err() {
            return Err(());
        }
        Ok(Collector {
            url: format!("{scheme}://{address}/{}", if path.is_empty() { "v1/traces" } else { path }),
            address,
        })
    }
}

impl Default for ExportOptions {
    fn default() -> ExportOptions {
        ExportOptions { headers: Vec::new(), identity: None, timeout: DEFAULT_TIMEOUT, resource: BTreeMap::new() }
    }
}

impl Reader<'_> {
    pub fn tracing(&mut self) -> Tracing {
        Tracing {
            collector: self.unless_off("otlp_endpoint", "a URL such as http://127.0.0.1:4318, or `off`"),
            share: self.share("trace_sample"),
            authority: self.path("otlp_authority_file"),
            headers_file: self.path("otlp_headers_file"),
            options: self.settings.export_options.clone(),
        }
    }
}

impl Otel {
    pub fn read(mut variables: BTreeMap<String, String>) -> Otel {
        // The specification treats an empty variable as one that is not set.
        variables.retain(|name, value| !value.is_empty() && !name.contains("METRIC") && !name.contains("_LOG"));
        let mut otel = Otel { unread: variables, ..Otel::default() };
        otel.read_endpoint();
        otel.read_sampler();
        otel.read_requests();
        otel.read_resource();
        for name in std::mem::take(&mut otel.unread).into_keys() {
            otel.warn(name, "is not supported, and is ignored");
        }
        otel
    }

    fn read_endpoint(&mut self) {
        let (whole, base) = (self.take("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"), self.take("OTEL_EXPORTER_OTLP_ENDPOINT"));
        let endpoint = whole.or(base.map(|(name, url)| (name, format!("{}/v1/traces", url.trim_end_matches('/')))));
        let is_disabled = self.take("OTEL_SDK_DISABLED").is_some_and(|(_, value)| value.eq_ignore_ascii_case("true"));
        let exporters = self.take("OTEL_TRACES_EXPORTER").map(|(_, names)| names.to_lowercase());
        let is_wanted = exporters.is_none_or(|names| names.split(',').any(|name| name.trim() == "otlp"));
        let protocol = self.take_of_exporter("PROTOCOL").map(|(name, protocol)| (name, protocol.to_lowercase()));
        let Some((name, url)) = endpoint.filter(|_| is_wanted && !is_disabled) else { return };
        match protocol {
            Some((name, protocol)) if !protocol.starts_with("http/") => {
                self.warn(
                    name,
                    "is not HTTP, so the endpoint is ignored: set otlp_endpoint to the collector's port for HTTP",
                );
            }
            _ if url.parse::<Collector>().is_err() => {
                self.warn(name, "is not a URL such as http://127.0.0.1:4318, and is ignored")
            }
            _ => self.settings.push(("otlp_endpoint", url, Source::Environment(name))),
        }
    }

    /// A node always follows the decision of a client, so each sampler acts as its `parentbased_` form.
    fn read_sampler(&mut self) {
        let Some((name, sampler)) = self.take("OTEL_TRACES_SAMPLER") else { return };
        let share = match sampler.to_lowercase().trim_start_matches("parentbased_") {
            "always_on" => 1.0,
            "always_off" => 0.0,
            "traceidratio" => {
                let ratio = self.take("OTEL_TRACES_SAMPLER_ARG").or_else(|| Some((name.clone(), "1".to_owned())));
                let is_share = |share: &f64| (0.0..=1.0).contains(share);
                let parsed = self.parse(ratio, "a number from 0 to 1", |text| text.parse().ok().filter(is_share));
                let Some(share) = parsed else { return };
                share
            }
            _ => return self.warn(name, "is not a supported sampler, and is ignored"),
        };
        self.settings.push(("trace_sample", share.to_string(), Source::Environment(name)));
    }

    fn read_requests(&mut self) {
        if let Some((name, path)) = self.take_of_exporter("CERTIFICATE") {
            self.settings.push(("otlp_authority_file", path, Source::Environment(name)));
        }
        match (self.take_of_exporter("CLIENT_CERTIFICATE"), self.take_of_exporter("CLIENT_KEY")) {
            (Some((_, certificate)), Some((_, key))) => self.options.identity = Some((certificate.into(), key.into())),
            (Some((name, _)), None) | (None, Some((name, _))) => {
                self.warn(name, "is ignored: a client certificate and its key work only together");
            }
            (None, None) => {}
        }
        let headers = self.take_of_exporter("HEADERS");
        let headers = self.parse(headers, PAIRS, parse_pairs).unwrap_or_default();
        self.options.headers = headers.into_iter().map(|(name, value)| (name, Secret::new(value))).collect();
        let timeout = self.take_of_exporter("TIMEOUT");
        let timeout = self.parse(timeout, "a number of milliseconds from 1 to 60000", |text| {
            text.parse().ok().map(Duration::from_millis).filter(|time| !time.is_zero() && *time <= MAX_TIMEOUT)
        });
        self.options.timeout = timeout.unwrap_or(DEFAULT_TIMEOUT);
        if let Some((name, _)) = self.take_of_exporter("COMPRESSION").filter(|(_, value)| value != "none") {
            self.warn(name, "is ignored: spans are not compressed");
        }
    }

    fn read_resource(&mut self) {
        let attributes = self.take("OTEL_RESOURCE_ATTRIBUTES");
        let attributes = self.parse(attributes, PAIRS, parse_pairs).unwrap_or_default();
        let service = self.take("OTEL_SERVICE_NAME").map(|(_, service)| ("service.name".to_owned(), service));
        self.options.resource = attributes.into_iter().chain(service).collect();
    }

    /// The name and the value of a variable.
    fn take(&mut self, name: &str) -> Option<(String, String)> {
        self.unread.remove_entry(name)
    }

    /// The variable for traces overrides the general variable for all signals.
    fn take_of_exporter(&mut self, option: &str) -> Option<(String, String)> {
        let general = self.take(&format!("OTEL_EXPORTER_OTLP_{option}"));
        self.take(&format!("OTEL_EXPORTER_OTLP_TRACES_{option}")).or(general)
    }

    fn parse<T>(
        &mut self,
        variable: Option<(String, String)>,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let (name, value) = variable?;
        let parsed = parse(&value);
        if parsed.is_none() {
            self.warn(name, &format!("is not {expected}, and is ignored"));
        }
        parsed
    }

    fn warn(&mut self, name: String, what: &str) {
        self.warnings.push(Mistake {
            key: "traces".to_owned(),
            from: Source::Environment(name),
            what: what.to_owned(),
        });
    }
}

/// Describes the input of [`parse_pairs`], for error messages.
pub const PAIRS: &str = "a list such as `name=value,other=value`";

/// OpenTelemetry's form of headers and attributes. The values are percent-encoded.
pub fn parse_pairs(text: &str) -> Option<Vec<(String, String)>> {
    let pair = |member: &str| {
        let (name, value) = member.split_once('=').filter(|(name, _)| !name.trim().is_empty())?;
        Some((name.trim().to_owned(), percent_decode_str(value.trim()).decode_utf8().ok()?.into_owned()))
    };
    text.split(',').filter(|member| !member.trim().is_empty()).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Settings};

    const ENDPOINT: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://otel/otlp/");

    /// The settings of traces, and the warnings.
    fn read(variables: &[(&str, &str)]) -> (Tracing, Vec<String>) {
        let variables = [("STARLING_NAME", "n1")].iter().chain(variables);
        let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let settings = Settings::collect(None, variables, std::iter::empty());
        (Config::from_settings(&settings).unwrap().tracing, settings.warnings.iter().map(ToString::to_string).collect())
    }

    fn url(variables: &[(&str, &str)]) -> Option<String> {
        read(variables).0.collector.map(|collector| collector.url)
    }

    #[test]
    fn a_collector_is_a_url_with_or_without_a_path() {
        let whole = |url: &str| url.parse().map(|Collector { url, .. }| url).ok();
        assert_eq!(whole("http://otel:4318").unwrap(), "http://otel:4318/v1/traces");
        assert_eq!(whole("http://[::1]/otlp/v1/traces").unwrap(), "http://[::1]:80/otlp/v1/traces");
        assert_eq!(whole("https://otel").unwrap(), "https://otel:443/v1/traces");
        assert_eq!(["grpc://otel:4317", "otel:4318", "http://", "http://a:b@otel:1"].map(whole), [const { None }; 4]);
    }

    #[test]
    fn the_setting_overrides_the_variable_for_traces_and_that_the_general_one() {
        let for_traces = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://otel:1/spans");
        assert_eq!(url(&[ENDPOINT]).unwrap(), "https://otel:443/otlp/v1/traces");
        assert_eq!(url(&[ENDPOINT, for_traces]).unwrap(), "http://otel:1/spans");
        assert_eq!(url(&[("STARLING_OTLP_ENDPOINT", "off"), for_traces]), None);
    }

    #[test]
    fn variables_turn_the_export_off() {
        for off in
            [("OTEL_SDK_DISABLED", "TRUE"), ("OTEL_TRACES_EXPORTER", "none"), ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")]
        {
            assert_eq!(url(&[ENDPOINT, off]), None, "{off:?}");
        }
        assert!(url(&[ENDPOINT, ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")]).is_some());
    }

    #[test]
    fn a_sampler_sets_the_share() {
        let share =
            |sampler, ratio| read(&[("OTEL_TRACES_SAMPLER", sampler), ("OTEL_TRACES_SAMPLER_ARG", ratio)]).0.share;
        assert_eq!(
            [share("always_on", ""), share("parentbased_always_off", ""), share("traceidratio", "")],
            [1.0, 0.0, 1.0]
        );
        assert_eq!([share("parentbased_traceidratio", "0.25"), share("traceidratio", "7")], [0.25, 0.01]);
    }

    #[test]
    fn a_variable_that_cannot_be_used_is_a_warning_without_its_value() {
        for name in [
            "OTEL_EXPORTER_OTLP_ENDPOINT",
            "OTEL_EXPORTER_OTLP_HEADERS",
            "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT",
            "OTEL_EXPORTER_OTLP_COMPRESSION",
            "OTEL_EXPORTER_OTLP_CLIENT_KEY",
            "OTEL_RESOURCE_ATTRIBUTES",
            "OTEL_TRACES_SAMPLER",
            "OTEL_BSP_MAX_QUEUE_SIZE",
        ] {
            let (tracing, warnings) = read(&[(name, "hunter2")]);
            assert_eq!((tracing.collector, tracing.options), (None, ExportOptions::default()));
            assert!(matches!(&warnings[..], [one] if one.contains(name) && !one.contains("hunter2")), "{warnings:?}");
        }
        let foreign = [("OTEL_COLLECTOR_SERVICE_HOST", "10.96.0.7"), ("OTEL_METRICS_EXPORTER", "none")];
        assert_eq!(read(&foreign).1, [""; 0]);
    }
}
