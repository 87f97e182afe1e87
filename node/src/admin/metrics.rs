//! `GET /metrics`: the metrics of the node, in the format that the client prefers.
//!
//! The registry writes OpenMetrics. [`to_text_format`] converts it to Prometheus' older text format, which `curl` and
//! `promtool check metrics` need.

#[cfg(test)]
mod promlint;
#[cfg(test)]
mod reference;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};

use super::{AdminParts, failed};

const OPENMETRICS: &str = "application/openmetrics-text";
const TEXT: &str = "text/plain";

pub(super) async fn metrics(node: AdminParts, headers: HeaderMap) -> Response {
    let text = match node.metrics.text().await {
        Ok(text) => text,
        Err(error) => return failed(StatusCode::INTERNAL_SERVER_ERROR, error),
    };
    let (kind, text) = match wants_openmetrics(&headers) {
        true => ("application/openmetrics-text; version=1.0.0; charset=utf-8", text),
        false => ("text/plain; version=0.0.4; charset=utf-8", to_text_format(&text)),
    };
    ([(header::CONTENT_TYPE, kind), (header::VARY, "accept")], text).into_response()
}

/// True if a client prefers OpenMetrics. A client without a preference gets the text format.
fn wants_openmetrics(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let ranges: Vec<MediaRange<'_>> =
        accepted.flat_map(|text| text.split(',')).map(MediaRange::read).collect();
    preference(&ranges, OPENMETRICS, &["0.0.1", "1.0.0"]) > preference(&ranges, TEXT, &["0.0.4", "1.0.0"])
}

/// An entry of an Accept header, such as `text/plain;version=0.0.4;q=0.3`.
#[derive(Debug, Clone, Copy)]
struct MediaRange<'a> {
    kind: &'a str,
    version: Option<&'a str>,
    quality: f32,
}

impl<'a> MediaRange<'a> {
    fn read(text: &'a str) -> Self {
        let mut parts = text.split(';').map(str::trim);
        let mut range = Self { kind: parts.next().unwrap_or_default(), version: None, quality: 1.0 };
        for (name, value) in parts.filter_map(|part| part.split_once('=')) {
            match name.trim().to_ascii_lowercase().as_str() {
                "version" => range.version = Some(value.trim().trim_matches('"')),
                // A quality that is not a number counts as 0, which means "not accepted".
                "q" => range.quality = value.trim().parse().unwrap_or(0.0),
                _ => {}
            }
        }
        range
    }

    /// Returns how exactly the range matches the type: 2 for its name, 1 for its family, 0 for any type. None if it
    /// does not match.
    fn precision(&self, kind: &str, versions: &[&str]) -> Option<u8> {
        let family = kind.split('/').next().unwrap_or_default();
        if self.kind.eq_ignore_ascii_case(kind) {
            return self.version.is_none_or(|version| versions.contains(&version)).then_some(2);
        }
        match self.kind.strip_suffix("/*") {
            Some("*") => Some(0),
            Some(named) if named.eq_ignore_ascii_case(family) => Some(1),
            _ => None,
        }
    }
}

/// Returns the quality that the most precise matching range gives a type, and that precision. The precision decides
/// between types of equal quality.
fn preference(ranges: &[MediaRange<'_>], kind: &str, versions: &[&str]) -> (f32, u8) {
    let fitting = ranges.iter().filter_map(|range| Some((range.precision(kind, versions)?, range.quality)));
    let best = fitting.reduce(|best, next| if next > best { next } else { best });
    let best = best.filter(|(_, quality)| *quality > 0.0);
    best.map_or((0.0, 0), |(precision, quality)| (quality, precision))
}

/// A metric family of an OpenMetrics text.
struct Family<'a> {
    name: &'a str,
    help: &'a str,
    kind: &'a str,
    samples: Vec<&'a str>,
}

/// Converts an OpenMetrics text to the text format, version 0.0.4.
fn to_text_format(openmetrics: &str) -> String {
    let mut text = String::with_capacity(openmetrics.len());
    families(openmetrics).iter().for_each(|family| family.write(&mut text));
    text
}

fn families(openmetrics: &str) -> Vec<Family<'_>> {
    let mut families: Vec<Family<'_>> = Vec::new();
    for line in openmetrics.lines() {
        let Some(comment) = line.strip_prefix("# ") else {
            families.last_mut().into_iter().for_each(|family| family.samples.push(line));
            continue;
        };
        let mut words = comment.splitn(3, ' ');
        match (words.next(), words.next(), words.next()) {
            (Some("HELP"), Some(name), Some(help)) => {
                families.push(Family { name, help, kind: "unknown", samples: Vec::new() });
            }
            (Some("TYPE"), Some(_), Some(kind)) => {
                families.last_mut().into_iter().for_each(|family| family.kind = kind);
            }
            // Only OpenMetrics has UNIT and EOF.
            _ => {}
        }
    }
    families
}

impl Family<'_> {
    /// Writes the family in the text format, where counters and infos are named as their samples, with a suffix.
    fn write(&self, text: &mut String) {
        let Self { name, help, kind, samples } = self;
        match *kind {
            "counter" => write_family(text, &format!("{name}_total"), help, "counter", samples),
            "info" => write_family(text, &format!("{name}_info"), help, "gauge", samples),
            "unknown" => write_family(text, name, help, "untyped", samples),
            "histogram" if names_type(name, kind) => {
                for suffix in ["bucket", "sum", "count"] {
                    let name = format!("{name}_{suffix}");
                    let is_of = |sample: &str| {
                        sample.strip_prefix(name.as_str()).is_some_and(|rest| rest.starts_with(['{', ' ']))
                    };
                    let samples: Vec<&str> = samples.iter().copied().filter(|sample| is_of(sample)).collect();
                    write_family(text, &name, help, "untyped", &samples);
                }
            }
            kind => write_family(text, name, help, kind, samples),
        }
    }
}

/// Writes a family. A metric whose name contains its type is declared untyped, because `promtool check metrics`
/// rejects such names. These names are older than that rule.
fn write_family(text: &mut String, name: &str, help: &str, kind: &str, samples: &[&str]) {
    let kind = if names_type(name, kind) { "untyped" } else { kind };
    text.extend(["# HELP ", name, " ", help, "\n# TYPE ", name, " ", kind, "\n"]);
    samples.iter().for_each(|sample| text.extend([*sample, "\n"]));
}

fn names_type(name: &str, kind: &str) -> bool {
    name.split('_').any(|word| word == kind)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn wants(accept: &[&str]) -> bool {
        let headers = accept.iter().map(|value| (header::ACCEPT, value.parse::<HeaderValue>().unwrap()));
        wants_openmetrics(&headers.collect::<HeaderMap>())
    }

    #[test]
    fn clients_get_the_format_that_they_prefer() {
        // Prometheus 2 and 3, with and without native histograms.
        for accept in [
            "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
            "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,application/openmetrics-text;version=0.0.1;q=0.5,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2",
            "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited;q=0.6,application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2",
            "application/openmetrics-text",
            "Application/OpenMetrics-Text; version=\"1.0.0\", */*",
            "application/*, text/*;q=0.5",
        ] {
            assert!(wants(&[accept]), "{accept}");
        }
        for accept in [
            "",
            "*/*",
            "text/plain",
            "text/plain; version=0.0.4",
            "text/plain;version=0.0.4;q=0.6,application/openmetrics-text;version=1.0.0;q=0.5",
            "text/plain, application/openmetrics-text",
            "application/openmetrics-text;version=2.0.0, text/plain;q=0.1",
            "application/openmetrics-text;q=0",
            "application/openmetrics-text;q=much",
            "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8",
            "application/json",
        ] {
            assert!(!wants(&[accept]), "{accept}");
        }
        assert!(!wants(&[]));
        assert!(wants(&["text/plain;q=0.5", "application/openmetrics-text"]), "two headers are one list");
    }

    #[test]
    fn the_text_format_names_counters_as_their_samples() {
        let openmetrics = "\
# HELP a_requests Requests.
# TYPE a_requests counter
a_requests_total{api=\"# HELP\"} 3
# HELP a_sent_bytes Bytes.
# TYPE a_sent_bytes counter
# UNIT a_sent_bytes bytes
a_sent_bytes_total 7
# HELP a_build Build.
# TYPE a_build info
a_build_info{version=\"1\"} 1
# HELP a_size_bytes Size.
# TYPE a_size_bytes gauge
# UNIT a_size_bytes bytes
a_size_bytes 5
# EOF
";
        let text = "\
# HELP a_requests_total Requests.
# TYPE a_requests_total counter
a_requests_total{api=\"# HELP\"} 3
# HELP a_sent_bytes_total Bytes.
# TYPE a_sent_bytes_total counter
a_sent_bytes_total 7
# HELP a_build_info Build.
# TYPE a_build_info gauge
a_build_info{version=\"1\"} 1
# HELP a_size_bytes Size.
# TYPE a_size_bytes gauge
a_size_bytes 5
";
        assert_eq!(to_text_format(openmetrics), text);
    }

    #[test]
    fn a_metric_that_names_its_type_is_untyped() {
        let openmetrics = "\
# HELP plugin_counter Counts.
# TYPE plugin_counter counter
plugin_counter_total{name=\"a\"} 3
# HELP plugin_histogram Times.
# TYPE plugin_histogram histogram
plugin_histogram_sum{name=\"a\"} 1.0
plugin_histogram_count{name=\"a\"} 2
plugin_histogram_bucket{le=\"+Inf\",name=\"a\"} 2
plugin_histogram_sum{name=\"b\"} 3.0
plugin_histogram_count{name=\"b\"} 4
plugin_histogram_bucket{le=\"+Inf\",name=\"b\"} 4
# EOF
";
        let text = "\
# HELP plugin_counter_total Counts.
# TYPE plugin_counter_total untyped
plugin_counter_total{name=\"a\"} 3
# HELP plugin_histogram_bucket Times.
# TYPE plugin_histogram_bucket untyped
plugin_histogram_bucket{le=\"+Inf\",name=\"a\"} 2
plugin_histogram_bucket{le=\"+Inf\",name=\"b\"} 4
# HELP plugin_histogram_sum Times.
# TYPE plugin_histogram_sum untyped
plugin_histogram_sum{name=\"a\"} 1.0
plugin_histogram_sum{name=\"b\"} 3.0
# HELP plugin_histogram_count Times.
# TYPE plugin_histogram_count untyped
plugin_histogram_count{name=\"a\"} 2
plugin_histogram_count{name=\"b\"} 4
";
        assert_eq!(to_text_format(openmetrics), text);
    }
}
