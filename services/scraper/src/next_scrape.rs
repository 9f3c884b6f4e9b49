//! Shows a scrape with the fate of each line.
//!
//! The loop only hands the finished scrape to the requests that wait for it. They parse its body again, and take the
//! fates from the scrape's rows and rejections. So a scrape does the same work whether or not a request waits.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use config::RelabelAction;
use exposition::{Entry, LabelsScratch, Parser, Series};
use model::{Labels, TimestampMs, date};
use role_api::RpcError;
use target_status::{DroppingRule, NextScrape, NextScrapeRequest, SampleFate, SampleRejectionReason, ScrapedLine};
use tokio::sync::oneshot;

use crate::body::BodyReadError;
use crate::coalesce::ScrapeWriteOutcome;
use crate::rejections;
use crate::scrape_error::line_of;
use crate::scrape_loop::ScrapeLoop;
use crate::source::Scrape;

/// Maximum number of requests that a scraper serves at once. Each holds a body, and takes a thread while it parses.
pub(crate) const WAITERS_MAX: usize = 8;

/// Maximum number of listed lines of each fate, so that thousands of stored lines do not hide the rejected one. Each
/// text of a line has at most [`limits::QUOTE_BYTES_MAX`].
const LINES_MAX: u64 = 500;

/// Hides the values of variables in a text, and bounds its length.
type Quote<'a> = &'a dyn Fn(&str) -> String;

/// A scrape after its write.
#[derive(Clone)]
pub(crate) struct FinishedScrape {
    pub(crate) scrape: Arc<Scrape>,
    pub(crate) at: TimestampMs,
    pub(crate) error: Option<String>,
    /// `None` if the write failed.
    pub(crate) written: Option<ScrapeWriteOutcome>,
}

/// The loop of the requested target. Of several, the one with the fewest further labels.
pub(crate) fn choose<'a>(
    loops: impl Iterator<Item = &'a Arc<ScrapeLoop>>,
    request: &NextScrapeRequest,
) -> Option<Arc<ScrapeLoop>> {
    let matching = loops.filter(|one| {
        let has_label = |(name, value): (&String, &String)| one.target.labels.get(name) == Some(value.as_str());
        request.labels.iter().all(has_label) && (request.scrape_url.is_empty() || request.scrape_url == one.target.url)
    });
    matching.min_by_key(|one| (one.target.labels.len(), one.target.hash)).cloned()
}

/// Waits until the loop has finished a scrape.
pub(crate) async fn wait(scrape_loop: Arc<ScrapeLoop>, search: String) -> Result<NextScrape, RpcError> {
    let busy = |_| RpcError(format!("{WAITERS_MAX} requests already wait for scrapes; try again later"));
    let permit = scrape_loop.shared.waiter_permits.clone().try_acquire_owned().map_err(busy)?;
    let (sender, finished) = oneshot::channel();
    {
        let mut waiters = scrape_loop.waiters.lock();
        waiters.retain(|waiter| !waiter.is_closed());
        waiters.push(sender);
    }
    let scrape_url = scrape_loop.target.url.clone();
    let health = scrape_loop.shared.health.clone();
    // The sender ends with the loop.
    drop(scrape_loop);
    let finished = finished.await.map_err(|_| RpcError("the target has changed or moved; try again".to_owned()))?;
    let explained = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        // Mask first, because a truncated secret would not be recognised.
        let quote = |text: &str| limits::quote(&health.masked(text)).into_owned();
        NextScrape { scrape_url, ..explain(&finished, &search, &quote) }
    });
    explained.await.map_err(|error| RpcError(error.to_string()))
}

fn explain(finished: &FinishedScrape, search: &str, quote: Quote<'_>) -> NextScrape {
    let FinishedScrape { scrape, at, error, written } = finished;
    let write_error = written.is_none().then(|| "the samples could not be written; see the logs".to_owned());
    let rejections = written.iter().flat_map(|written| &written.rejections);
    let labels = scrape.rules.target_labels.iter().map(|label| (label.name.to_owned(), label.value.to_owned()));
    let mut response = NextScrape {
        labels: labels.collect(),
        time: date::format(*at),
        error: error.as_deref().map(quote).or(write_error).unwrap_or_default(),
        write_refusals: rejections.map(|one| quote(&format!("{}: {}", one.reason.as_str(), one.describe()))).collect(),
        ..NextScrape::default()
    };
    let Some(format) = scrape.format else { return response };
    let fates = Fates::from_scrape(finished);
    let body = scrape.body.as_slice();
    let mut parser = Parser::new(format, body);
    let mut exposed = LabelsScratch::new();
    let mut sample_line = 0;
    // The number of the line at `counted_bytes`.
    let mut number = 1;
    let mut counted_bytes = 0;
    loop {
        let series = match parser.next() {
            Ok(Some(Entry::Series(series))) => series,
            Ok(Some(_)) => continue,
            Ok(None) => return response,
            Err(error) => {
                let line = new_line(error.line, line_of(body, error.line), SampleFate::Invalid, quote);
                // Count the invalid line even if it does not match the search, because no later line was read.
                *response.counts.entry(SampleFate::Invalid).or_default() += 1;
                response.lines.push(ScrapedLine { error: Some(quote(&error.to_string())), ..line });
                return response;
            }
        };
        sample_line += 1;
        let start = series.text().as_ptr().addr() - body.as_ptr().addr();
        number += body[counted_bytes..start].iter().filter(|byte| **byte == b'\n').count();
        counted_bytes = start;
        // The line of a native histogram has a value without a meaning.
        let text = if fates.histograms.contains(&sample_line) { series.text() } else { line_of(&body[start..], 1) };
        if !String::from_utf8_lossy(text).contains(search) {
            continue;
        }
        let labels = relabel(scrape, &series, &mut exposed);
        let fate = fates.for_line(sample_line, &labels);
        if !count(&mut response.counts, fate) {
            continue;
        }
        let mut line = new_line(number, text, fate, quote);
        match labels {
            Ok(Some(labels)) => line.series = Some(quote(&labels.to_string())),
            Ok(None) => line.rule = dropping_rule(scrape, &exposed, quote),
            Err(error) => line.error = Some(quote(&error.to_string())),
        }
        line.reason = fates.rejected.get(&sample_line).copied();
        response.lines.push(line);
    }
}

/// What has become of the sample lines of a body, by [`crate::body::ScrapedRow::line`].
struct Fates {
    is_stored: bool,
    rejected: HashMap<u32, SampleRejectionReason>,
    mixed: HashSet<u32>,
    histograms: HashSet<u32>,
}

impl Fates {
    fn from_scrape(FinishedScrape { scrape, error, written, .. }: &FinishedScrape) -> Fates {
        let mut samples = Vec::from_iter(scrape.rows.all());
        samples.sort_unstable_by_key(|row| (row.id, row.at));
        let same = samples.chunk_by(|a, b| (a.id, a.at) == (b.id, b.at)).filter(|rows| rows.len() > 1);
        Fates {
            is_stored: error.is_none() && written.is_some(),
            rejected: rejections::all(scrape, written.as_ref())
                .map(|rejection| (rejection.line, rejection.reason))
                .collect(),
            mixed: same.flatten().map(|row| row.line).collect(),
            histograms: scrape.rows.histograms.iter().map(|histogram| histogram.row.line).collect(),
        }
    }

    fn for_line(&self, line: u32, labels: &Result<Option<Labels>, BodyReadError>) -> SampleFate {
        match labels {
            Err(_) => SampleFate::Invalid,
            Ok(None) => SampleFate::Dropped,
            Ok(Some(_)) if self.rejected.contains_key(&line) => SampleFate::Refused,
            Ok(Some(_)) if !self.is_stored => SampleFate::Discarded,
            Ok(Some(_)) if self.mixed.contains(&line) => SampleFate::Mixed,
            Ok(Some(_)) => SampleFate::Stored,
        }
    }
}

fn relabel(scrape: &Scrape, series: &Series<'_>, exposed: &mut LabelsScratch) -> Result<Option<Labels>, BodyReadError> {
    series.labels(exposed)?;
    scrape.rules.apply(exposed)
}

/// Counts a line, and returns whether it is listed.
fn count(counts: &mut BTreeMap<SampleFate, u64>, fate: SampleFate) -> bool {
    let count = counts.entry(fate).or_default();
    *count += 1;
    *count <= LINES_MAX
}

fn new_line(number: usize, text: &[u8], fate: SampleFate, quote: Quote<'_>) -> ScrapedLine {
    let text = quote(&String::from_utf8_lossy(text));
    ScrapedLine { number, text, fate, series: None, rule: None, reason: None, error: None }
}

fn dropping_rule(scrape: &Scrape, exposed: &LabelsScratch, quote: Quote<'_>) -> Option<DroppingRule> {
    let index = scrape.rules.dropping_rule(exposed)?;
    let rule = &scrape.rules.job.metric_relabel[index];
    let condition = match rule.action() {
        RelabelAction::KeepEqual | RelabelAction::DropEqual => format!("= {}", rule.target_label()),
        _ => format!("=~ {}", rule.regex()),
    };
    let text = format!("{} {} {condition}", rule.action().as_str(), rule.source_labels().join(", "));
    Some(DroppingRule { index, text: quote(&text) })
}
