//! The series and requests of the overload phase.

use std::time::Duration;

use anyhow::Result;
use harness::{Client, Random, percent};
use rig::write::{self, ReusableRequest, Slot, encode_labels};

use crate::phases::STEP_MS;

/// Reads a tenth of the panel's series.
pub(super) const RULE_INPUT: &str = "count(rate(requests_total{shard='0'}[30m]))";
const SERIES_PER_SHARD: usize = 1_000;
/// A request then has 2,000 samples, the default of Prometheus.
const SAMPLES_PER_SERIES: usize = 2;
const PANEL_SHARDS: usize = 10;
const PANEL_RANGE_MS: i64 = 3_600_000;
const HISTORY_STEPS_PER_REQUEST: usize = 40;

/// A remote write shard. It has its own series, and sends their samples in order.
pub(super) struct Shard {
    request: ReusableRequest,
    slots: Vec<Slot>,
    samples_per_series: usize,
    last_ms: i64,
    random: Random,
}

impl Shard {
    pub(super) fn new(number: usize) -> Shard {
        Shard::for_metric("backlog_total", number, SAMPLES_PER_SERIES)
    }

    fn for_metric(name: &str, number: usize, samples_per_series: usize) -> Shard {
        let mut request = ReusableRequest::default();
        let slots = Vec::from_iter((0..SERIES_PER_SHARD).map(|series| {
            let labels = [
                ("__name__", name.to_owned()),
                ("job", "kubernetes-pods".to_owned()),
                ("namespace", format!("team-{}", series % 5)),
                ("pod", format!("checkout-7d9f8b6c5-{series:05}")),
                ("shard", number.to_string()),
            ];
            request.push_series(&encode_labels(&labels), samples_per_series)
        }));
        Shard { request, slots, samples_per_series, last_ms: 0, random: Random::new(number as u64) }
    }

    /// A compressed request with current samples.
    pub(super) fn next_body(&mut self) -> Result<Vec<u8>> {
        self.body(harness::now_ms().max(self.last_ms + 1), 1)
    }

    fn body(&mut self, first_ms: i64, step_ms: i64) -> Result<Vec<u8>> {
        for index in 0..self.samples_per_series {
            self.last_ms = first_ms + index as i64 * step_ms;
            for slot in &self.slots {
                let count = self.last_ms / 100 + self.random.between(0, step_ms / 100 + 1);
                self.request.set_sample(*slot, index, self.last_ms, count as f64);
            }
        }
        write::compress(self.request.message())
    }
}

/// Writes the hour before `end_ms` that panels and rules read.
pub(super) fn write_history(address: &str, end_ms: i64) -> Result<()> {
    let mut client = Client::new(address, Duration::from_secs(60));
    let shard = |number| Shard::for_metric("requests_total", number, HISTORY_STEPS_PER_REQUEST);
    let mut shards = Vec::from_iter((0..PANEL_SHARDS).map(shard));
    for first_ms in (end_ms - PANEL_RANGE_MS..end_ms).step_by(HISTORY_STEPS_PER_REQUEST * STEP_MS as usize) {
        for shard in &mut shards {
            send(&mut client, &shard.body(first_ms, STEP_MS)?)?;
        }
    }
    Ok(())
}

pub(super) fn send(client: &mut Client, body: &[u8]) -> Result<()> {
    client.request("POST", "/api/v1/write", &write::HEADERS, body)?.success("remote write").map(drop)
}

/// The path of a range query over the history. Each `number` gives another expression, so no result cache has it.
pub(super) fn panel_path(end_ms: i64, number: usize) -> String {
    let query = percent(&format!("sum by (namespace) (rate(requests_total{{job!='{number}'}}[5m]))"));
    format!(
        "/api/v1/query_range?query={query}&start={}&end={}&step=30",
        (end_ms - PANEL_RANGE_MS) / 1000,
        end_ms / 1000
    )
}
