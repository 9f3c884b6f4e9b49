//! Models of the stores that receive remote write.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// The key of a series, and a timestamp.
pub(super) type Sample = (u64, i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Prometheus,
    /// Before 2.54. It reads 2.0 as an empty request.
    OldPrometheus,
    /// A Prometheus that is configured to reject 2.0 with 415.
    PrometheusWithout2,
    Thanos,
    Mimir,
    Narthex,
    VictoriaMetrics,
}

pub(super) struct Store {
    kind: Kind,
    pub(super) has: BTreeSet<Sample>,
    pub(super) newest: BTreeMap<u64, i64>,
    pub(super) invalid: BTreeSet<Sample>,
    /// The timestamps in each request.
    pub(super) requests: Vec<Vec<i64>>,
}

pub(super) fn samples_of(request: &ShardRequest) -> Vec<Sample> {
    request.items.iter().map(|item| (item.labels.get("key").unwrap().parse().unwrap(), item.timestamp)).collect()
}

impl Store {
    pub(super) fn new(kind: Kind) -> Store {
        Store { kind, has: BTreeSet::new(), newest: BTreeMap::new(), invalid: BTreeSet::new(), requests: Vec::new() }
    }

    /// Responds to all requests that are due.
    pub(super) fn serve(&mut self, queue: &mut Queue, now: Now) {
        while let Some(request) = queue.next_request(now) {
            queue.on_response(now, request.shard, Some(&self.post(&request)));
        }
    }

    pub(super) fn post(&mut self, request: &ShardRequest) -> DestinationResponse {
        let samples = samples_of(request);
        self.requests.push(samples.iter().map(|(_, time)| *time).collect());
        let is_v2 = request.message == RemoteWriteMessage::V2;
        let valid: Vec<Sample> = samples.iter().copied().filter(|sample| self.takes(*sample)).collect();
        let is_complete = valid.len() == samples.len();
        match self.kind {
            Kind::OldPrometheus | Kind::VictoriaMetrics if is_v2 => return response(204),
            Kind::PrometheusWithout2 if is_v2 => return response(415),
            Kind::Prometheus | Kind::OldPrometheus | Kind::PrometheusWithout2 if !is_v2 && !is_complete => {
                return response(400);
            }
            _ => {}
        }
        for &(key, time) in &valid {
            // A sample that is out of order within its request is dropped, and counts as written.
            if self.takes((key, time)) {
                self.has.insert((key, time));
                self.newest.insert(key, time);
            }
        }
        let (status, written, message) = match self.kind {
            _ if is_complete => (204, valid.len(), ""),
            Kind::Thanos => (409, valid.len(), ""),
            Kind::Mimir => (400, samples.len(), "err-mimir-sample-out-of-order"),
            _ => (400, valid.len(), ""),
        };
        let samples_written = if is_v2 { written.to_string() } else { String::new() };
        DestinationResponse { samples_written, message: message.to_owned(), ..response(status) }
    }

    fn takes(&self, (key, time): Sample) -> bool {
        let takes_any_order = matches!(self.kind, Kind::Narthex | Kind::VictoriaMetrics);
        !self.invalid.contains(&(key, time)) && (takes_any_order || self.newest.get(&key) <= Some(&time))
    }
}
