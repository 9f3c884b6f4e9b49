//! The server around a site. It is the targets, the Alertmanager, and a destination of `remote_write` that needs order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::Result;
use harness::now_ms;
use rig::write;

use super::history::{Recorder, Side, series_name};
use crate::random::surroundings::parse_notifications;
use crate::serve::{Reply, Request, Server};

/// `fault` is 1 for this long, and then 0. That is over twice the margin of the check of notifications.
const FAULT_MS: i64 = 20_000;
/// Between the faults of two targets, so that some alert ends during each event.
const FAULT_OFFSET_MS: i64 = 7000;

pub(super) struct Surroundings {
    routes: Arc<Routes>,
    server: Server,
}

struct Routes {
    side: Side,
    recorder: Arc<Recorder>,
    version: AtomicUsize,
    is_destination_away: AtomicBool,
}

impl Surroundings {
    pub(super) fn start(side: Side, recorder: &Arc<Recorder>) -> Result<Surroundings> {
        let recorder = recorder.clone();
        let routes = Arc::new(Routes { side, recorder, version: 0.into(), is_destination_away: false.into() });
        let shared = routes.clone();
        let server = Server::start(Arc::new(move |request: &Request| {
            Some(shared.respond(request).unwrap_or_else(|error| Reply::text(500, &format!("{error:#}"))))
        }))?;
        Ok(Surroundings { routes, server })
    }

    pub(super) fn address(&self) -> String {
        self.server.address()
    }

    /// Ends the series `build_info` of each target, and begins another one.
    pub(super) fn deploy_targets(&self) {
        self.routes.version.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn take_destination_away(&self) {
        self.routes.is_destination_away.store(true, Ordering::SeqCst);
    }

    pub(super) fn bring_destination_back(&self) {
        self.routes.is_destination_away.store(false, Ordering::SeqCst);
    }
}

impl Routes {
    fn respond(&self, request: &Request) -> Result<Reply> {
        if let Some(number) = request.path.strip_prefix("/metrics/") {
            return Ok(Reply::text(200, &self.page(number.parse()?)));
        }
        match request.path.as_str() {
            "/api/v1/write" => self.receive(request),
            "/api/v2/alerts" => {
                let mut history = self.recorder.lock();
                history.side_mut(self.side).notifications.extend(parse_notifications(&request.body)?);
                Ok(Reply::text(200, ""))
            }
            _ => Ok(Reply::text(404, "not found")),
        }
    }

    fn page(&self, number: i64) -> String {
        let fault = (now_ms() + number * FAULT_OFFSET_MS) / FAULT_MS % 2;
        let version = self.version.load(Ordering::SeqCst);
        format!("weight {}\nfault {fault}\nbuild_info{{version=\"{version}\"}} 1\n", number + 1)
    }

    /// Like Prometheus, rejects a sample that is older than the newest of its series. Under remote write 1.0, rejects
    /// the whole request.
    fn receive(&self, request: &Request) -> Result<Reply> {
        if self.is_destination_away.load(Ordering::SeqCst) {
            return Ok(Reply::text(503, "the destination is away"));
        }
        let mut samples = Vec::new();
        for series in write::decode(&request.body)? {
            let name = series_name(&series.labels.into_iter().collect());
            samples.extend(series.samples.iter().map(|sample| (name.clone(), sample.0)));
        }
        let mut history = self.recorder.lock();
        // The nodes of a new cluster scrape the same targets for a moment, which is no part of the life.
        let needs_order = history.began_ms > 0;
        let forwarded = &mut history.side_mut(self.side).forwarded;
        let is_late = |(name, at_ms): &(String, i64)| forwarded.get(name).and_then(|times| times.last()) > Some(at_ms);
        let (late, samples): (Vec<_>, Vec<_>) = samples.into_iter().partition(|one| needs_order && is_late(one));
        let mut reply = match late.first() {
            Some((name, at_ms)) => Reply::text(400, &format!("out of order sample: {name} at {at_ms}")),
            None => Reply::text(204, ""),
        };
        if request.is_remote_write_2() {
            reply.headers.push((write::SAMPLES_WRITTEN.to_owned(), samples.len().to_string()));
        } else if !late.is_empty() {
            return Ok(reply);
        }
        for (name, at_ms) in samples {
            let times = forwarded.entry(name).or_default();
            // Prometheus drops in silence what is out of order within a request.
            if times.last() < Some(&at_ms) {
                times.push(at_ms);
            }
        }
        Ok(reply)
    }
}
