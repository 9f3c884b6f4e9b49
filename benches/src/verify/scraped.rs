//! Checks scraped samples. Scrapers choose the times, so a value is correct if a body had it at about that time.

use std::collections::HashMap;

use anyhow::Result;
use harness::Client;

use super::{RESPONSE_TIME_MAX, VALUE_ERROR, Verdict, spread};
use crate::exporter::BODY_GRID_MS;
use crate::fleet::{Fleet, Generation, Template};
use crate::response::{close, key, parse, run_instant_query};

/// The maximum time between a sample's timestamp and the body.
const LAG_MS_MAX: i64 = 4_000;
/// A scraper may move a timestamp forward by a few milliseconds, so that intervals are equal.
const ALIGN_MS_MAX: i64 = 10;

#[derive(Clone, Debug)]
pub struct ScrapedWindow {
    pub address: String,
    /// The number of targets to check.
    pub targets: usize,
    pub end_ms: i64,
    pub window_ms: i64,
    pub interval_ms: i64,
}

/// Checks all samples of the window. Each series must have a sample per interval (one may be missing at the edge), and each
/// value must be that of a body at that time.
pub fn scraped(fleet: &Fleet, window: &ScrapedWindow) -> Result<Verdict> {
    let mut client = Client::new(&window.address, RESPONSE_TIME_MAX);
    let mut verdict = Verdict::default();
    for target in spread(fleet, window.targets) {
        scraped_target(fleet, window, &mut client, target, &mut verdict)?;
    }
    Ok(verdict)
}

fn scraped_target(
    fleet: &Fleet,
    window: &ScrapedWindow,
    client: &mut Client,
    target: usize,
    verdict: &mut Verdict,
) -> Result<()> {
    let query = format!("{{instance=\"{}\"}}[{}ms]", fleet.instance(target), window.window_ms);
    let body = run_instant_query(client, &query, window.end_ms)?;
    // If a pod was replaced within the window, its templates have two series each, which are counted together.
    let mut places = HashMap::new();
    for (place, template) in fleet.templates().iter().enumerate() {
        for at_ms in [window.end_ms - window.window_ms, window.end_ms] {
            let generation = fleet.generation(target, template.pod, at_ms);
            let labels = fleet.labels(target, template, generation);
            let key = scraped_key(labels.iter().map(|(name, value)| (*name, value.as_str())));
            places.insert((template.name.clone(), key), (place, generation));
        }
    }
    let mut counts = vec![0; fleet.templates().len()];
    for series in parse(&body)? {
        let name = series.metric.get("__name__").cloned().unwrap_or_default();
        if name == "up" || name.starts_with("scrape_") {
            continue;
        }
        let labels = series.metric.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let Some(&(place, generation)) = places.get(&(name, scraped_key(labels))) else {
            verdict.mismatch(|| format!("never served: {:?}", series.metric));
            continue;
        };
        // VictoriaMetrics returns staleness markers as NaN. Bodies have no NaN.
        let samples: Vec<(i64, f64)> = series.samples()?.into_iter().filter(|(_, value)| !value.is_nan()).collect();
        verdict.raw_samples += samples.len() as u64;
        verdict.samples += samples.len() as u64;
        counts[place] += samples.len();
        let template = &fleet.templates()[place];
        let stream = fleet.stream(target, template);
        if let Some(wrong) = samples.iter().find(|sample| !was_served(fleet, template, stream, generation, **sample)) {
            verdict.mismatch(|| format!("never served: {wrong:?} of {:?}", series.metric));
        }
    }
    let least = (window.window_ms / window.interval_ms - 1) as usize;
    for (template, count) in fleet.templates().iter().zip(counts) {
        verdict.series += 1;
        if count < least {
            let name = &template.name;
            let own = &template.own;
            verdict
                .mismatch(|| format!("{count} samples of target {target}'s {name}{own:?}, expected {least} at least"));
        }
    }
    Ok(())
}

/// The key of a series with normalised bounds: Prometheus 3 and Narthex store `le="1"` of a body as `1.0`, Prometheus 2 does not.
fn scraped_key<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let labels: Vec<(&str, String)> = labels
        .map(|(name, value)| match (name, value.parse::<f64>()) {
            ("le" | "quantile", Ok(bound)) => (name, bound.to_string()),
            _ => (name, value.to_string()),
        })
        .collect();
    key(labels.iter().map(|(name, value)| (*name, value.as_str())))
}

fn was_served(
    fleet: &Fleet,
    template: &Template,
    stream: u64,
    generation: Generation,
    (at_ms, value): (i64, f64),
) -> bool {
    let first_ms = (at_ms - ALIGN_MS_MAX) / BODY_GRID_MS * BODY_GRID_MS;
    (first_ms..=at_ms + LAG_MS_MAX)
        .step_by(BODY_GRID_MS as usize)
        .any(|body_ms| close(fleet.value(template, stream, generation, body_ms), value, VALUE_ERROR))
}
