//! The samples of a successful scrape that are not stored.

use std::collections::BTreeMap;

use exposition::{Entry, LabelsScratch, Parser};
use target_status::{RejectedSamples, SampleRejectionReason};

use crate::body::SampleRejection;
use crate::coalesce::ScrapeWriteOutcome;
use crate::source::Scrape;

/// The samples that the scraper has rejected, followed by those that the ingesters have rejected.
pub(crate) fn all<'a>(
    scrape: &'a Scrape,
    written: Option<&'a ScrapeWriteOutcome>,
) -> impl Iterator<Item = SampleRejection> + 'a {
    let limited = written.and_then(|written| written.rejected.as_ref());
    let rows = limited.into_iter().flat_map(|limited| scrape.rows.all().filter(|row| limited.0.contains(&row.id)));
    let of_ingesters = rows.map(|row| SampleRejection { line: row.line, reason: SampleRejectionReason::SeriesLimit });
    scrape.rows.rejections.iter().copied().chain(of_ingesters)
}

/// Counts the rejections by reason. Parses the body again, up to the last example.
pub(crate) fn summary(scrape: &Scrape, written: Option<&ScrapeWriteOutcome>) -> Vec<RejectedSamples> {
    let mut by_reason: BTreeMap<SampleRejectionReason, (u32, u64)> = BTreeMap::new();
    for SampleRejection { line, reason } in all(scrape, written) {
        by_reason.entry(reason).or_insert((line, 0)).1 += 1;
    }
    let summarize = |(reason, (line, count))| RejectedSamples {
        reason,
        count,
        example: series_of(scrape, line).unwrap_or_default(),
    };
    by_reason.into_iter().map(summarize).collect()
}

fn series_of(scrape: &Scrape, line: u32) -> Option<String> {
    let mut parser = Parser::new(scrape.format?, &scrape.body);
    let mut seen = 0;
    loop {
        let Entry::Series(series) = parser.next().ok()?? else { continue };
        seen += 1;
        if seen == line {
            let mut exposed = LabelsScratch::new();
            series.labels(&mut exposed).ok()?;
            let labels = scrape.rules.relabelled(&exposed).ok()??;
            return Some(limits::quote(&labels.to_string()).into_owned());
        }
    }
}
