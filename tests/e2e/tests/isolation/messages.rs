//! Requests in protobuf and JSON. Sources of the formats: `prompb/types.proto`, `prompb/remote.proto` and
//! `prompb/io/prometheus/write/v2/types.proto` of Prometheus, and `metrics.proto` of OpenTelemetry.

use e2e::write::{self, Series};
use harness::now_ms;
use harness::protobuf::{put_bytes, put_double, put_label, put_whole};
use serde_json::json;

use super::tenant::Tenant;

#[derive(Clone, Copy, Debug)]
pub(super) enum Protocol {
    RemoteWrite1,
    RemoteWrite2,
    Otlp,
    Text,
}

/// A body with its type.
#[derive(Clone, Debug, Default)]
pub(super) struct Body {
    pub(super) content_type: &'static str,
    pub(super) bytes: Vec<u8>,
}

const PROTOBUF: &str = "application/x-protobuf";
const GAUGE: u64 = 2;

impl Protocol {
    /// One sample of `metric`, which has the same labels for all tenants. Its value, its exemplar and its help text
    /// are secrets.
    pub(super) fn write(self, tenant: &Tenant, metric: &str) -> Body {
        let value = f64::from(tenant.value);
        let at_ms = now_ms();
        let help = tenant.fill("Written by WORD.");
        let trace = tenant.fill("trace-WORD");
        let mut request = Vec::new();
        let mut series = Vec::new();
        let mut sample = Vec::new();
        let mut exemplar = Vec::new();
        let mut metadata = Vec::new();
        put_double(&mut sample, 1, value);
        put_whole(&mut sample, 2, at_ms.cast_unsigned());
        put_double(&mut exemplar, 2, value);
        put_whole(&mut exemplar, 3, at_ms.cast_unsigned());
        put_whole(&mut metadata, 1, GAUGE);
        match self {
            Protocol::RemoteWrite1 => {
                put_label(&mut series, "__name__", metric);
                put_bytes(&mut series, 2, &sample);
                put_label(&mut exemplar, "trace", &trace);
                put_bytes(&mut series, 3, &exemplar);
                put_bytes(&mut request, 1, &series);
                put_bytes(&mut metadata, 2, metric.as_bytes());
                put_bytes(&mut metadata, 4, help.as_bytes());
                put_bytes(&mut request, 3, &metadata);
                compressed(PROTOBUF, &request)
            }
            Protocol::RemoteWrite2 => {
                for symbol in ["", "__name__", metric, "trace", &trace, &help] {
                    put_bytes(&mut request, 4, symbol.as_bytes());
                }
                put_bytes(&mut series, 1, &[1, 2]);
                put_bytes(&mut series, 2, &sample);
                put_bytes(&mut exemplar, 1, &[3, 4]);
                put_bytes(&mut series, 4, &exemplar);
                put_whole(&mut metadata, 3, 5);
                put_bytes(&mut series, 5, &metadata);
                put_bytes(&mut request, 5, &series);
                compressed("application/x-protobuf;proto=io.prometheus.write.v2.Request", &request)
            }
            Protocol::Text => {
                let text = format!("# HELP {metric} {help}\n{metric} {value} # {{trace=\"{trace}\"}} {value}\n# EOF\n");
                Body { content_type: "application/openmetrics-text", bytes: text.into_bytes() }
            }
            Protocol::Otlp => {
                let nanos = (at_ms * 1_000_000).to_string();
                let attributes = json!([{ "key": "trace", "value": { "stringValue": trace } }]);
                let exemplar = json!({ "timeUnixNano": nanos, "asDouble": value, "filteredAttributes": attributes });
                let point = json!({ "timeUnixNano": nanos, "asDouble": value, "exemplars": [exemplar] });
                // Only sums and histograms keep their exemplars.
                let sum = json!({ "aggregationTemporality": 2, "dataPoints": [point] });
                let metrics = json!([{ "name": metric, "description": help, "sum": sum }]);
                let request = json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": metrics }] }] });
                Body { content_type: "application/json", bytes: request.to_string().into_bytes() }
            }
        }
    }
}

/// Series that are equal for all tenants, and series with secrets in their names and labels, at these times.
pub(super) fn series(tenant: &Tenant, prefix: &str, times_ms: &[i64]) -> Body {
    let samples = Vec::from_iter(times_ms.iter().map(|at_ms| (*at_ms, f64::from(tenant.value))));
    let one = |name: &str, labels: &[(&str, &str)]| Series {
        samples: samples.clone(),
        ..Series::new(&tenant.fill(&format!("{prefix}{name}")), labels)
    };
    let name = tenant.fill("label_WORD");
    let value = tenant.fill("value-WORD");
    let all = [one("equal", &[]), one("doomed", &[]), one("only_WORD", &[(&name, "x"), ("secret", &value)])];
    compressed(PROTOBUF, &write::encode(&all))
}

/// A sample of one replica of an HA pair.
pub(super) fn ha_pair_sample(tenant: &Tenant) -> Body {
    let cluster = tenant.fill("pair-WORD");
    let series = Series::new("paired", &[("cluster", &cluster), ("__replica__", "a")]);
    compressed(PROTOBUF, &write::encode(&[Series { samples: vec![(now_ms(), f64::from(tenant.value))], ..series }]))
}

/// A matcher for all series, in remote read and in StoreAPI.
pub(super) fn any_name() -> Vec<u8> {
    const REGEX: u64 = 2;
    let mut matcher = Vec::new();
    put_whole(&mut matcher, 1, REGEX);
    put_bytes(&mut matcher, 2, b"__name__");
    put_bytes(&mut matcher, 3, b".+");
    matcher
}

/// Requests all series. The type of the response is 0 for samples, and 1 for chunks.
pub(super) fn remote_read(response_type: u8) -> Body {
    let mut request = Vec::new();
    let mut query = Vec::new();
    put_whole(&mut query, 2, (now_ms() + 3_600_000).cast_unsigned());
    put_bytes(&mut query, 3, &any_name());
    put_bytes(&mut request, 1, &query);
    put_bytes(&mut request, 2, &[response_type]);
    compressed(PROTOBUF, &request)
}

/// Leaves a body as it is unless it is in Snappy's block format.
pub(super) fn uncompressed(body: Vec<u8>) -> Vec<u8> {
    let is_plausible = snap::raw::decompress_len(&body).is_ok_and(|length| length < 1 << 24);
    is_plausible.then(|| snap::raw::Decoder::new().decompress_vec(&body).ok()).flatten().unwrap_or(body)
}

fn compressed(content_type: &'static str, message: &[u8]) -> Body {
    Body { content_type, bytes: write::compress(message).expect("the message is short") }
}
