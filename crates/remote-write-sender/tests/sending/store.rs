//! A destination that responds as a test specifies, and records the requests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use config::RemoteWriteConfig;
use futures::FutureExt;
use futures::future::BoxFuture;
use httpclient::UnsupportedOption;
use remote_write_queue::DestinationResponse;
use remote_write_sender::{DestinationClient, DestinationTransport, PostError};
use tokio::time::Instant;

use crate::decode::{Sample, decode};

/// How the destination responds to a request.
#[derive(Clone, Debug, Default)]
pub(crate) struct MockResponse {
    /// `None` closes the connection.
    pub(crate) response: Option<DestinationResponse>,
    pub(crate) delay: Duration,
    /// Whether it confirms what it has written, which remote write 2.0 demands.
    pub(crate) confirms: bool,
}

/// A request that has arrived.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) at: Instant,
    pub(crate) headers: BTreeMap<&'static str, String>,
    pub(crate) samples: Vec<Sample>,
    pub(crate) families: Vec<String>,
}

pub(crate) struct Store {
    /// The last response is repeated for all further requests.
    responses: Vec<MockResponse>,
    pub(crate) is_open: AtomicBool,
    /// How long it takes to respond, if there are no `responses`. It stores the samples first.
    pub(crate) delay: Duration,
    pub(crate) seen: Mutex<Vec<Seen>>,
    /// If set, the timestamps of each series. The destination then rejects older ones, like Prometheus.
    pub(crate) in_order: Option<Mutex<BTreeMap<String, Vec<i64>>>>,
}

pub(crate) struct FakeTransport(pub(crate) Arc<Store>);

impl DestinationTransport for FakeTransport {
    fn open(&self, _: &RemoteWriteConfig) -> Result<Arc<dyn DestinationClient>, UnsupportedOption> {
        Ok(Arc::clone(&self.0) as Arc<dyn DestinationClient>)
    }
}

impl Store {
    pub(crate) fn new(responses: Vec<MockResponse>) -> Store {
        Store {
            responses,
            is_open: AtomicBool::new(true),
            delay: Duration::ZERO,
            seen: Mutex::default(),
            in_order: None,
        }
    }

    /// Returns the number of stored samples. Under 1.0, one that is out of order costs the whole request.
    fn take(&self, samples: &[Sample], is_second: bool) -> usize {
        let Some(in_order) = &self.in_order else { return samples.len() };
        let mut stored = in_order.lock().unwrap();
        let is_valid = |sample: &&Sample| stored.get(&sample.series).and_then(|times| times.last()) <= Some(&sample.at);
        let valid: Vec<&Sample> = samples.iter().filter(is_valid).collect();
        if valid.len() < samples.len() && !is_second {
            return 0;
        }
        for sample in &valid {
            let times = stored.entry(sample.series.clone()).or_default();
            if times.last() < Some(&sample.at) {
                times.push(sample.at);
            }
        }
        valid.len()
    }

    /// The values of all samples that have arrived.
    pub(crate) fn values(&self) -> Vec<String> {
        let seen = self.seen.lock().unwrap();
        seen.iter().flat_map(|seen| seen.samples.iter().map(|sample| sample.value.clone())).collect()
    }
}

impl DestinationClient for Store {
    fn post(
        &self,
        headers: BTreeMap<&'static str, String>,
        body: Bytes,
    ) -> BoxFuture<'_, Result<DestinationResponse, PostError>> {
        async move {
            if !self.is_open.load(Ordering::Relaxed) {
                return Err(PostError("connection refused".to_owned()));
            }
            let is_second = headers["x-prometheus-remote-write-version"] == "2.0.0";
            let (samples, families) = decode(&body, is_second);
            let families = families.into_iter().map(|[name, ..]| name).collect();
            let reply = {
                let mut seen = self.seen.lock().unwrap();
                let reply = self.responses.get(seen.len()).or(self.responses.last()).cloned();
                seen.push(Seen { at: Instant::now(), headers, samples: samples.clone(), families });
                reply
            };
            let written = self.take(&samples, is_second);
            let accepted = DestinationResponse {
                status: if written == samples.len() { 204 } else { 400 },
                samples_written: if is_second { written.to_string() } else { String::new() },
                ..DestinationResponse::default()
            };
            let reply = reply.unwrap_or(MockResponse { response: Some(accepted), confirms: true, delay: self.delay });
            tokio::time::sleep(reply.delay).await;
            let mut response = reply.response.ok_or_else(|| PostError("connection reset".to_owned()))?;
            if is_second && reply.confirms && response.status < 300 {
                let histograms = samples.iter().filter(|sample| sample.value.contains("{{")).count();
                response.samples_written = (samples.len() - histograms).to_string();
                response.histograms_written = histograms.to_string();
            }
            Ok(response)
        }
        .boxed()
    }
}
