//! An entry of `remote_read`. Source of the behaviour: `storage/remote/read.go` of Prometheus.

use bytes::Bytes;
use config::{Mask, RemoteReadConfig};
use httpclient::{Client, HeaderMap, HeaderName, HeaderValue, UnsupportedOption};
use model::{DurationMs, Labels, MatchOp, Matcher, TimeRange, TimestampMs};
use read_protocol::RawSeries;
use read_protocol::remote_read::{self, CHUNKS_TYPE, REQUEST_HEADERS, RemoteReadQuery, SAMPLES_TYPE};
use read_protocol::store_api::ResponseItem;

use super::OldestBlock;
use super::call::{CallError, CallTracker, EndpointReply, clipped, within};
use super::metrics::CallMetrics;
use crate::source::ViewMemory;

/// Without `read_recent`, an entry is queried for times up to this long after the start of the local storage.
const START_MARGIN: DurationMs = DurationMs::hours(4);

pub(crate) struct RemoteReadEndpoint {
    pub(crate) config: RemoteReadConfig,
    /// Empty without `filter_external_labels`.
    pub(crate) external_labels: Labels,
    /// The URL without its password.
    pub(crate) name: String,
    pub(crate) calls: CallTracker,
    client: Client,
    headers: HeaderMap,
    mask: Mask,
}

impl RemoteReadEndpoint {
    pub(crate) fn new(
        config: RemoteReadConfig,
        external_labels: Labels,
        mask: Mask,
        dependencies: &discovery::Dependencies,
        metrics: CallMetrics,
    ) -> Result<RemoteReadEndpoint, UnsupportedOption> {
        let client = Client::new(&config.http_client, &dependencies.environment, &dependencies.user_agent)?;
        let mut headers = HeaderMap::new();
        for (name, value) in
            config.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).chain(REQUEST_HEADERS)
        {
            let header = HeaderName::from_bytes(name.as_bytes()).ok().zip(HeaderValue::from_str(value).ok());
            let (name, value) = header.ok_or_else(|| UnsupportedOption::Header(name.to_owned()))?;
            headers.insert(name, value);
        }
        let name = httpclient::without_password(&config.url.reveal());
        Ok(RemoteReadEndpoint {
            config,
            external_labels,
            name,
            calls: CallTracker::new(metrics),
            client,
            headers,
            mask,
        })
    }

    /// The part of `range` for which this entry is queried.
    pub(crate) fn range(&self, range: TimeRange, oldest_block: &OldestBlock) -> Option<TimeRange> {
        if self.config.read_recent {
            return Some(range);
        }
        let last = oldest_block().unwrap_or_else(process::clock::now).0.saturating_add(START_MARGIN.0);
        (range.mint.0 <= last).then(|| TimeRange::new(range.mint, range.maxt.min(TimestampMs(last.saturating_add(1)))))
    }

    pub(crate) fn has_required(&self, matchers: &[Matcher]) -> bool {
        self.config.required_matchers.iter().all(|(name, value)| {
            matchers.iter().any(|m| m.op() == MatchOp::Equal && m.name() == name && m.value() == value)
        })
    }

    pub(crate) async fn read(
        &self,
        mut query: RemoteReadQuery,
        memory: &ViewMemory,
    ) -> Result<EndpointReply, CallError> {
        let mut added = Vec::new();
        for label in &self.external_labels {
            if query.matchers.iter().all(|matcher| matcher.name() != label.name) {
                query.matchers.push(Matcher::equal(label.name, label.value));
                added.push(label.name.to_owned());
            }
        }
        let request = &Bytes::from(query.to_request());
        let added = &added;
        self.calls.run(|| self.read_once(request.clone(), added.clone(), memory)).await
    }

    async fn read_once(
        &self,
        request: Bytes,
        added: Vec<String>,
        memory: &ViewMemory,
    ) -> Result<EndpointReply, CallError> {
        let url = self.config.url.reveal();
        let timeout = self.config.timeout.to_std();
        let mut reply = EndpointReply::new(memory.clone());
        let (response, body) =
            within(timeout, reply.post(&self.client, &url, &self.headers, request, timeout)).await??;
        if !response.status().is_success() {
            let status = response.status_text();
            let text = clipped(&String::from_utf8_lossy(&body[..body.len().min(4096)]));
            return Err(CallError::Rejected(format!(
                "remote server {} returned http status {status}: {text}",
                self.name
            )));
        }
        let has_chunks = response.content_type().starts_with(CHUNKS_TYPE);
        let has_samples = response.content_type().starts_with(SAMPLES_TYPE);
        if !has_chunks && !has_samples {
            return Err(CallError::Rejected(format!("unsupported content type: {}", clipped(response.content_type()))));
        }
        let frame_bytes_max = usize::try_from(self.config.frame_bytes_max).unwrap_or(usize::MAX);
        let read = move |reply: &mut EndpointReply| {
            if has_samples {
                reply.memory.keep(remote_read::decompressed_len(&body)?)?;
            }
            let each = |_, series: RawSeries| {
                let labels = if added.is_empty() { series.labels } else { series.labels.without(&added) };
                reply.add(ResponseItem::Series(RawSeries { labels, chunks: series.chunks }))
            };
            if has_chunks {
                remote_read::read_frames(&body, frame_bytes_max, each)
            } else {
                remote_read::read_samples(&body, each)
            }
        };
        reply.decode(read).await
    }

    pub(crate) fn warning(&self, error: &CallError) -> String {
        self.mask.apply(&match error {
            CallError::Rejected(text) => format!("remote_read: {text}"),
            other => format!("remote_read: remote server {}: {other}", self.name),
        })
    }
}
