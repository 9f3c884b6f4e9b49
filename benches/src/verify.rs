//! Checks stored samples: reads them with queries and compares them with the values that follow from the seed.
//!
//! After remote write, the count and the sum of each series' samples are compared, which keeps responses small. For
//! some targets each sample is compared with its time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::Client;
use serde::{Deserialize, Serialize};

use crate::fleet::{Fleet, Generation, LATE_MS_MAX, Template};
use crate::response::{close, key, parse, run_instant_query};

mod scraped;

pub use scraped::{ScrapedWindow, scraped};

/// The relative error of a sum, because systems may add values in different orders.
const SUM_ERROR: f64 = 1e-9;
/// The relative error of a value. VictoriaMetrics stores decimals, so the last binary digit may be wrong.
const VALUE_ERROR: f64 = 1e-15;
/// The number of mismatches that are described. The others are only counted.
const DESCRIBED_MAX: usize = 5;
/// Enough for two hours of a metric with fifty thousand series.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(600);

/// A history that was sent by remote write.
#[derive(Clone, Debug)]
pub struct Written {
    pub address: String,
    pub start_ms: i64,
    pub step_ms: i64,
    pub steps: u64,
    /// The number of targets of which each sample is compared.
    pub raw_targets: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Verdict {
    pub series: u64,
    /// Samples that were compared by count and sum.
    pub samples: u64,
    pub raw_samples: u64,
    /// Series with differences.
    pub mismatches: u64,
    /// Descriptions of the first ones.
    pub described: Vec<String>,
}

impl Verdict {
    fn mismatch(&mut self, describe: impl FnOnce() -> String) {
        self.mismatches += 1;
        if self.described.len() < DESCRIBED_MAX {
            self.described.push(describe());
        }
    }

    /// Fails if there are differences, or if nothing was compared.
    pub fn ensure_equal(&self) -> Result<()> {
        ensure!(self.mismatches == 0, "{} series differ, among them {:#?}", self.mismatches, self.described);
        ensure!(self.series > 0, "nothing was compared");
        Ok(())
    }
}

impl Written {
    /// Just after the last sample, even if that is late.
    fn end_ms(&self) -> i64 {
        self.start_ms + (self.steps as i64 - 1) * self.step_ms + LATE_MS_MAX + 1
    }

    /// A window that ends with the last sample and starts one step before the first, in case the left edge is excluded.
    fn span(&self) -> String {
        format!("{}ms", self.steps as i64 * self.step_ms)
    }

    /// The series of a template, one for each generation of its pod.
    fn series<'a>(&self, fleet: &'a Fleet, target: usize, template: &'a Template) -> Vec<ExpectedSeries<'a>> {
        let generation_at =
            |step: u64| fleet.generation(target, template.pod, self.start_ms + step as i64 * self.step_ms);
        let series = |generation, from, to| ExpectedSeries { fleet, target, template, generation, from, to };
        let first = generation_at(0);
        if first == generation_at(self.steps - 1) {
            return vec![series(first, 0, self.steps)];
        }
        let mut all = vec![series(first, 0, 0)];
        for step in 0..self.steps {
            let generation = generation_at(step);
            match all.last_mut() {
                Some(last) if last.generation == generation => last.to = step + 1,
                _ => all.push(series(generation, step, step + 1)),
            }
        }
        all
    }
}

/// A series: it exists for one generation of its pod and has samples at the steps `[from, to)`.
struct ExpectedSeries<'a> {
    fleet: &'a Fleet,
    target: usize,
    template: &'a Template,
    generation: Generation,
    from: u64,
    to: u64,
}

impl ExpectedSeries<'_> {
    fn key(&self) -> String {
        let labels = self.fleet.labels(self.target, self.template, self.generation);
        key(labels.iter().map(|(name, value)| (*name, value.as_str())))
    }

    fn samples(&self, written: &Written) -> impl Iterator<Item = (i64, f64)> {
        let stream = self.fleet.stream(self.target, self.template);
        let start_ms = written.start_ms;
        let step_ms = written.step_ms;
        (self.from..self.to).map(move |step| {
            let at_ms = start_ms + step as i64 * step_ms;
            let value = self.fleet.value(self.template, stream, self.generation, at_ms);
            (self.fleet.scraped_ms(self.target, at_ms), value)
        })
    }
}

/// Checks a history that was sent by remote write.
pub fn written(fleet: &Fleet, written: &Written) -> Result<Verdict> {
    let mut client = Client::new(&written.address, RESPONSE_TIME_MAX);
    let mut verdict = Verdict::default();
    let names: BTreeSet<&str> = fleet.templates().iter().map(|template| template.name.as_str()).collect();
    for name in names {
        metric(fleet, written, &mut client, name, &mut verdict)?;
    }
    for target in spread(fleet, written.raw_targets) {
        target_samples(fleet, written, &mut client, target, &mut verdict)?;
    }
    Ok(verdict)
}

/// Compares the counts and sums of all series of a metric.
/// Checks each sample of some targets, for fleets that are too large for [`written`].
pub fn some_targets(fleet: &Fleet, written: &Written) -> Result<Verdict> {
    let mut client = Client::new(&written.address, RESPONSE_TIME_MAX);
    let mut verdict = Verdict::default();
    for target in spread(fleet, written.raw_targets) {
        target_samples(fleet, written, &mut client, target, &mut verdict)?;
        verdict.series += fleet.templates().len() as u64;
    }
    Ok(verdict)
}

/// Checks the number of samples of each metric.
pub fn totals(fleet: &Fleet, written: &Written) -> Result<Verdict> {
    let scrapes = written.steps * fleet.targets() as u64;
    scrape_counts(fleet, &written.address, scrapes, &written.span(), written.end_ms())
}

/// Checks that each metric has the samples of `scrapes` scrapes, summed over all targets, in the `span` before `end_ms`.
pub fn scrape_counts(fleet: &Fleet, address: &str, scrapes: u64, span: &str, end_ms: i64) -> Result<Verdict> {
    let mut client = Client::new(address, RESPONSE_TIME_MAX);
    let mut verdict = Verdict::default();
    let mut series_by_name = BTreeMap::<&str, u64>::new();
    fleet.templates().iter().for_each(|t| *series_by_name.entry(&t.name).or_default() += 1);
    for (name, series_per_target) in series_by_name {
        let samples = series_per_target * scrapes;
        let query = format!("sum(count_over_time({name}[{span}]))");
        let body = run_instant_query(&mut client, &query, end_ms)?;
        let got = parse(&body)?.first().map(|sum| sum.samples()).transpose()?.and_then(|sum| Some(sum.first()?.1));
        if got != Some(samples as f64) {
            verdict.mismatch(|| format!("{query}: {got:?}, expected {samples}"));
        }
        verdict.series += series_per_target * fleet.targets() as u64;
        verdict.samples += samples;
    }
    Ok(verdict)
}

fn metric(fleet: &Fleet, written: &Written, client: &mut Client, name: &str, verdict: &mut Verdict) -> Result<()> {
    let mut expected = HashMap::new();
    for target in 0..fleet.targets() {
        for template in fleet.templates().iter().filter(|template| template.name == name) {
            for series in written.series(fleet, target, template) {
                let sum = series.samples(written).map(|sample| sample.1).sum::<f64>();
                expected.insert(series.key(), [(series.to - series.from) as f64, sum]);
                verdict.series += 1;
                verdict.samples += series.to - series.from;
            }
        }
    }
    for (index, function) in ["count_over_time", "sum_over_time"].into_iter().enumerate() {
        let query = format!("{function}({name}[{}])", written.span());
        let body = run_instant_query(client, &query, written.end_ms())?;
        let series = parse(&body)?;
        if series.len() != expected.len() {
            verdict.mismatch(|| format!("{query}: {} series, expected {}", series.len(), expected.len()));
        }
        for series in series {
            let got = series.samples()?.first().map(|sample| sample.1);
            let want = expected.get(&key_of(&series.metric)).map(|numbers| numbers[index]);
            if !matches!((got, want), (Some(got), Some(want)) if close(got, want, SUM_ERROR)) {
                verdict.mismatch(|| format!("{query} {:?}: {got:?}, expected {want:?}", series.metric));
            }
        }
    }
    Ok(())
}

/// Compares each sample of a target.
fn target_samples(
    fleet: &Fleet,
    written: &Written,
    client: &mut Client,
    target: usize,
    verdict: &mut Verdict,
) -> Result<()> {
    let mut expected = HashMap::new();
    for template in fleet.templates() {
        for series in written.series(fleet, target, template) {
            expected.insert((template.name.clone(), series.key()), series);
        }
    }
    let query = format!("{{instance=\"{}\"}}[{}]", fleet.instance(target), written.span());
    let body = run_instant_query(client, &query, written.end_ms())?;
    for series in parse(&body)? {
        let name = series.metric.get("__name__").cloned().unwrap_or_default();
        let samples = series.samples()?;
        verdict.raw_samples += samples.len() as u64;
        let Some(expected_series) = expected.remove(&(name, key_of(&series.metric))) else {
            verdict.mismatch(|| format!("never written: {:?}", series.metric));
            continue;
        };
        let count = (expected_series.to - expected_series.from) as usize;
        let equal = |(got, want): (&(i64, f64), (i64, f64))| got.0 == want.0 && close(got.1, want.1, VALUE_ERROR);
        if samples.len() != count || !samples.iter().zip(expected_series.samples(written)).all(equal) {
            let first = samples.iter().zip(expected_series.samples(written)).find(|pair| !equal(*pair));
            verdict.mismatch(|| {
                format!("{:?}: {} samples, expected {count}; first difference {first:?}", series.metric, samples.len())
            });
        }
    }
    for (name, key) in expected.keys() {
        verdict.mismatch(|| format!("not there: {name} {key:?}"));
    }
    Ok(())
}

/// Targets spread evenly over the fleet.
fn spread(fleet: &Fleet, count: usize) -> impl Iterator<Item = usize> {
    let targets = fleet.targets();
    let count = count.min(fleet.targets());
    (0..count).map(move |index| index * targets / count)
}

fn key_of(metric: &BTreeMap<String, String>) -> String {
    key(metric.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

#[cfg(test)]
mod tests;
