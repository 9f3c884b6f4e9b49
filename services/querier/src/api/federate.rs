//! `/federate`: the newest sample of each selected series, as a body that another Prometheus scrapes.
//!
//! Bodies are in protobuf or in the text format. As in Prometheus, histograms with custom buckets become classic ones,
//! and the text format omits exponential ones.

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::Response;
use axum::routing::any;
use chunkenc::HistogramSamples;
use exposition::protobuf::{self, MessageEncoder};
use exposition::{Encoder, Escaping, Family, Offer, Value, escape_name, negotiate, negotiate_protobuf};
use futures::StreamExt;
use global_view::ViewScope;
use model::{
    CounterResetHint, FloatHistogram, Labels, METRIC_NAME, MatchOp, Matcher, MetricType, TimeRange, TimestampMs,
    is_legacy_metric_name,
};
use process::clock;
use promql_engine::{QueryError, Reservation};
use role_api::{ReadScope, ReadScopeKind};
use storage::{Chunk, ChunkEncoding, Missing, SelectRequest, Series, Shard, WantedLabels, WantedSamples};

use super::error::{ApiError, ErrorType};
use super::form::Form;
use super::global::RequestView;
use super::response::{self, ContentEncoding};
use super::selectors::select_each;
use super::{Api, held, method_not_allowed};

/// The label that names a target. If a series lacks it, the body has it with an empty value, so that the scraping
/// server does not add its own.
const INSTANCE: &str = "instance";

/// Batches that are ready together are decoded in one job, because waking a thread costs more than a small batch.
const DECODED_BATCHES_MAX: usize = 16;

struct Newest {
    name: String,
    labels: Labels,
    at: TimestampMs,
    sample: Sample,
}

impl Newest {
    fn bytes(&self) -> u64 {
        let of_sample = match &self.sample {
            Sample::Float(_) => 0,
            Sample::Histogram(h) => {
                let numbers = h.custom_values.len() + h.positive_buckets.len() + h.negative_buckets.len();
                size_of::<FloatHistogram>() + 8 * (numbers + h.positive_spans.len() + h.negative_spans.len())
            }
        };
        held::text_bytes(&self.name) + held::labels_bytes(&self.labels) + (size_of::<Newest>() + of_sample) as u64
    }
}

enum Sample {
    Float(f64),
    Histogram(Box<FloatHistogram>),
}

impl Sample {
    fn is_stale(&self) -> bool {
        match self {
            Sample::Float(value) => model::is_stale(*value),
            Sample::Histogram(histogram) => histogram.is_stale(),
        }
    }

    fn metric_type(&self) -> MetricType {
        match self {
            Sample::Float(_) => MetricType::Unknown,
            Sample::Histogram(h) if h.counter_reset_hint == CounterResetHint::Gauge => MetricType::GaugeHistogram,
            Sample::Histogram(_) => MetricType::Histogram,
        }
    }
}

pub(crate) fn routes(api: &Arc<Api>) -> Router {
    let api = api.clone();
    let federate = move |request: Request| async move {
        match *request.method() {
            Method::GET => match api.not_ready() {
                Some(response) => response,
                None => federate(&api, &request.into_parts().0).await,
            },
            Method::OPTIONS => api.options_response(&[Method::GET], &request),
            _ => method_not_allowed(&[Method::GET]),
        }
    };
    Router::new().route("/federate", any(federate))
}

async fn federate(api: &Api, request: &Parts) -> Response {
    let form = match api.read_form(request, axum::body::Body::empty()).await {
        Ok(form) => form,
        Err(error) => return error_response(error.status(), &error.text),
    };
    let accept = request.headers.get(header::ACCEPT).and_then(|v| v.to_str().ok()).unwrap_or("");
    let encoding = ContentEncoding::from_headers(&request.headers);
    let response = async {
        let response = respond(api, &form, selectors(api, &form).await?, accept, encoding);
        let response = ReadScope::run(ReadScopeKind::OfRequest, response);
        let late = |_| ApiError::new(ErrorType::Timeout, "federation timed out");
        tokio::time::timeout(api.options.query_timeout, response).await.map_err(late)?
    };
    api.lookup(&form.caller, response).await.unwrap_or_else(|error| error_response(error.status(), &error.text))
}

fn error_response(status: StatusCode, problem: &str) -> Response {
    let mut response = response::error_text(status, format!("{problem}\n"));
    response::vary_by_encoding(response.headers_mut());
    response
}

/// Unlike elsewhere, a selector may match all series. An empty one matches none.
async fn selectors(api: &Api, form: &Form) -> Result<Vec<Vec<Matcher>>, ApiError> {
    if let Some(problem) = form.problem() {
        return Err(ApiError::bad_data(format!("error parsing form values: {problem}")));
    }
    let mut sets = super::params::selectors(api, form, ApiError::bad_data).await?;
    sets.retain(|set| !set.is_empty());
    let now = clock::now();
    let times = usage::ReadTimes::from_start(now - api.options.lookback, now);
    for set in &mut sets {
        api.options.usage.table().record_selector(form.caller.tenants(), set, usage::UsageSource::Federation, times);
        // Series without a name are not federated. Also, storage requires at least one matcher that rejects the empty
        // value.
        set.push(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("no pattern"));
    }
    Ok(sets)
}

async fn respond(
    api: &Api,
    form: &Form,
    sets: Vec<Vec<Matcher>>,
    accept: &str,
    encoding: ContentEncoding,
) -> Result<Response, ApiError> {
    let memory = api.reservation(&form.caller);
    let view = RequestView::in_scope(api, form, ViewScope::Federation)?;
    let missing = Missing::new();
    let mut newest = select(api, &view, sets, &memory, &missing).await?;
    view.check_without_warnings(&missing)?;
    let (body, escaping, content_type) = match negotiate_protobuf(accept, Escaping::Underscores) {
        Some(escaping) => {
            let content_type = format!("{}; escaping={}", protobuf::CONTENT_TYPE, escaping.as_str());
            (Body::Protobuf(MessageEncoder::default()), escaping, content_type)
        }
        None => {
            let (format, escaping) = negotiate(accept, Offer::Text, Escaping::Underscores);
            newest.retain(|one: &Newest| !matches!(&one.sample, Sample::Histogram(h) if !h.is_custom()));
            // `escaped` escapes the names.
            (Body::Text(Encoder::new(format, Escaping::AllowUtf8)), escaping, format.content_type(escaping))
        }
    };
    let external = api.sources.status.external_labels();
    let write = move || {
        let text = write_body(newest, &external, escaping, body, &memory)?;
        response::compress(text, encoding).map(|text| held::body(text, memory)).map_err(ApiError::internal)
    };
    let text = api.compute(write).await??;
    Ok(response::compressed(content_type, encoding, text))
}

async fn select(
    api: &Api,
    view: &RequestView,
    sets: Vec<Vec<Matcher>>,
    memory: &Reservation,
    missing: &Missing,
) -> Result<Vec<Newest>, ApiError> {
    let mut newest = Vec::new();
    let now = clock::now();
    let cut = view.store().cut();
    let range = TimeRange::new(TimestampMs(now.0 - api.options.lookback.0), TimestampMs(now.0 + 1));
    let request = |matchers| SelectRequest {
        tenant: view.tenant().clone(),
        range,
        matchers,
        shard: Shard::ALL,
        samples: WantedSamples::Newest,
        labels: WantedLabels::All,
        series_max: api.evaluator.limits().series_max,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut,
    };
    let batches = select_each(api, view, sets.into_iter().map(request), missing);
    let mut batches = pin!(batches.ready_chunks(DECODED_BATCHES_MAX));
    while let Some(ready) = batches.next().await {
        let series = ready.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten();
        let decode = move || series.filter_map(|s| newest_of(s, range).transpose()).collect::<Result<Vec<_>, _>>();
        let found = api.compute(decode).await?;
        let found = found.map_err(|e: chunkenc::DecodeError| ApiError::internal(format!("decode chunk: {e}")))?;
        memory.keep(found.iter().map(Newest::bytes).sum())?;
        newest.extend(found);
    }
    Ok(newest)
}

/// `None` if the series has no sample or has ended.
fn newest_of(series: Series, range: TimeRange) -> Result<Option<Newest>, chunkenc::DecodeError> {
    let mut newest: Option<(i64, Sample)> = None;
    for chunk in &series.chunks {
        for (at, sample) in samples(chunk, range)? {
            newest = match (newest, sample) {
                (Some((t, known)), _) if t > at => Some((t, known)),
                (Some((t, Sample::Float(a))), Sample::Float(b)) if t == at => {
                    Some((t, Sample::Float(model::join_values(a, b))))
                }
                (_, sample) => Some((at, sample)),
            };
        }
    }
    let Some((at, mut sample)) = newest.filter(|(_, sample)| !sample.is_stale()) else { return Ok(None) };
    if let Sample::Histogram(histogram) = &mut sample
        && histogram.count == 0.0
    {
        // Without a count, scrapers expect integer buckets. They would fail the whole scrape if spans had none.
        histogram.compact(0);
    }
    let Some(name) = series.labels.metric_name().map(str::to_owned) else { return Ok(None) };
    Ok(Some(Newest { name, labels: series.labels, at: TimestampMs(at), sample }))
}

/// The samples within `range`. For histograms only the newest one.
fn samples(chunk: &Chunk, range: TimeRange) -> Result<Vec<(i64, Sample)>, chunkenc::DecodeError> {
    let last_of = |histograms: HistogramSamples<'_>| {
        let mut last = None;
        for sample in histograms {
            last = Some(sample?).filter(|(at, _)| range.contains(TimestampMs(*at))).or(last);
        }
        Ok(last.map(|(at, histogram)| (at, Sample::Histogram(Box::new(histogram)))).into_iter().collect())
    };
    match chunk.encoding {
        ChunkEncoding::Xor => {
            let mut times = Vec::new();
            let mut values = Vec::new();
            chunkenc::decode_xor(&chunk.data, &mut times, &mut values)?;
            let all = times.into_iter().zip(values.into_iter().map(Sample::Float));
            Ok(all.filter(|(t, _)| range.contains(TimestampMs(*t))).collect())
        }
        ChunkEncoding::Xor2 => {
            let mut starts = Vec::new();
            let mut times = Vec::new();
            let mut values = Vec::new();
            chunkenc::decode_xor2(&chunk.data, &mut starts, &mut times, &mut values)?;
            let all = times.into_iter().zip(values.into_iter().map(Sample::Float));
            Ok(all.filter(|(t, _)| range.contains(TimestampMs(*t))).collect())
        }
        ChunkEncoding::Histogram => last_of(HistogramSamples::new(false, &chunk.data)),
        ChunkEncoding::FloatHistogram => last_of(HistogramSamples::new(true, &chunk.data)),
        ChunkEncoding::HistogramSt => last_of(HistogramSamples::with_starts(false, &chunk.data)),
        ChunkEncoding::FloatHistogramSt => last_of(HistogramSamples::with_starts(true, &chunk.data)),
        ChunkEncoding::Packed => {
            let mut times = Vec::new();
            let mut values = Vec::new();
            chunkenc::decode_packed_in(&chunk.data, range.mint.0..=range.maxt.0 - 1, &mut times, &mut values)?;
            Ok(times.into_iter().zip(values.into_iter().map(Sample::Float)).collect())
        }
        ChunkEncoding::Skeleton => Err(chunkenc::DecodeError::NotAllSamples),
    }
}

/// The name as it appears in the body. Legacy names stay as they are, even if the escaping scheme would double their
/// underscores. Source: `EscapeMetricFamily` of prometheus/common.
fn escaped(name: &str, escaping: Escaping) -> Cow<'_, str> {
    if is_legacy_metric_name(name) { Cow::Borrowed(name) } else { escape_name(name, escaping) }
}

enum Body {
    Text(Encoder),
    Protobuf(MessageEncoder),
}

fn write_body(
    mut all: Vec<Newest>,
    external: &Labels,
    escaping: Escaping,
    mut body: Body,
    memory: &Reservation,
) -> Result<Vec<u8>, QueryError> {
    all.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
    // Several selectors may match the same series.
    all.dedup_by(|a, b| a.labels == b.labels);
    let mut added: Vec<(&str, &str)> = external.iter().map(|l| (l.name, l.value)).collect();
    if external.get(INSTANCE).is_none() {
        added.push((INSTANCE, ""));
        added.sort_unstable();
    }
    let mut family = None;
    for one in &all {
        let name = &escaped(&one.name, escaping);
        let metric_type = one.sample.metric_type();
        if let Body::Text(encoder) = &mut body
            && family != Some((&one.name, metric_type))
        {
            encoder.family(&Family { name, metric_type, help: None, unit: None });
            family = Some((&one.name, metric_type));
        }
        let own = one.labels.iter().filter(|l| l.name != METRIC_NAME).map(|l| (l.name, l.value));
        let absent = added.iter().copied().filter(|(name, _)| one.labels.get(name).is_none());
        let labels: Vec<(Cow<'_, str>, &str)> = own.chain(absent).map(|(n, v)| (escaped(n, escaping), v)).collect();
        let labels: Vec<(&str, &str)> = labels.iter().map(|(name, value)| (name.as_ref(), *value)).collect();
        match (&mut body, &one.sample) {
            (Body::Text(text), Sample::Float(value)) => {
                text.sample(name, labels, Value::Float(*value), Some(one.at), None)
            }
            (Body::Text(text), Sample::Histogram(h)) => write_classic(text, name, &labels, h, one.at, memory)?,
            (Body::Protobuf(messages), Sample::Float(value)) => messages.float(name, &labels, *value, one.at),
            (Body::Protobuf(messages), Sample::Histogram(h)) => messages.histogram(name, &labels, h, one.at),
        }
        let bytes = match &body {
            Body::Text(text) => text.len(),
            Body::Protobuf(messages) => messages.byte_len(),
        };
        memory.grow_to(bytes as u64)?;
    }
    Ok(match body {
        Body::Text(text) => text.finish(),
        Body::Protobuf(messages) => messages.finish(),
    })
}

/// Writes a histogram with custom buckets as a classic one.
fn write_classic(
    encoder: &mut Encoder,
    name: &str,
    labels: &[(&str, &str)],
    histogram: &FloatHistogram,
    at: TimestampMs,
    memory: &Reservation,
) -> Result<(), QueryError> {
    let mut line = |suffix: &str, le: Option<f64>, value: f64| {
        let le = le.map(|bound| encoder.float_label(bound));
        let labels = labels.iter().copied().chain(le.as_deref().map(|le| ("le", le)));
        encoder.sample(&format!("{name}{suffix}"), labels, Value::Float(value), Some(at), None);
        memory.grow_to(encoder.len() as u64).map_err(QueryError::from)
    };
    let mut buckets = histogram.positive().peekable();
    let mut below = 0.0;
    for bound in &histogram.custom_values {
        while let Some(bucket) = buckets.next_if(|bucket| bucket.upper <= *bound) {
            below += bucket.count;
        }
        line("_bucket", Some(*bound), below)?;
    }
    line("_bucket", Some(f64::INFINITY), histogram.count)?;
    line("_sum", None, histogram.sum)?;
    line("_count", None, histogram.count)
}
