//! Reads the series of an endpoint, with downsampled data where it has no raw samples.
//!
//! StoreAPI returns the coarsest chunks that a request allows, and does not report which time lacks raw blocks. So the
//! time up to the last gap in a response is requested again, at a coarser resolution.

use std::collections::HashMap;

use model::{DurationMs, Labels, Matcher, TimeRange, TimestampMs};
use read_protocol::store_api::{Downsampling, StoreApiMethod, StoreApiRequest};
use storage::SampleUse;

use super::call::{CallError, EndpointReply};
use super::endpoint::{Endpoint, EndpointScope};
use crate::downsampled::{self, CoarseChunk, LOOKBACK, RESOLUTION_MAX, RESOLUTIONS};
use crate::source::{SourceSeries, ViewMemory};

/// Thanos downsamples only if it keeps raw blocks for this long.
const RAW_RETENTION_MIN: DurationMs = DurationMs::hours(40);

/// The reply to the request for raw chunks, and the series with downsampled chunks.
pub(crate) type DownsampledReply = (EndpointReply, Vec<SourceSeries>);

impl Endpoint {
    pub(crate) async fn read(
        &self,
        request: &StoreApiRequest,
        used: Option<SampleUse>,
        memory: &ViewMemory,
    ) -> Result<DownsampledReply, CallError> {
        let raw_from = process::clock::now() - RAW_RETENTION_MIN;
        let is_old = request.method == StoreApiMethod::Series && request.range.mint < raw_from;
        let Some(scope) = self.announced().filter(|scope| is_old && matches!(&*scope.component, "store" | "query"))
        else {
            return Ok((self.call(request, memory).await?, Vec::new()));
        };
        let coarser = |range, resolution| StoreApiRequest {
            range,
            downsampling: Some(Downsampling { resolution, used }),
            ..request.clone()
        };
        if request.skip_chunks {
            return Ok((self.call(&coarser(request.range, RESOLUTION_MAX), memory).await?, Vec::new()));
        }
        let range = downsampled::widened(request.range);
        let mut reply = self.call(&StoreApiRequest { range, ..request.clone() }, memory).await?;
        let mut coarse = Vec::new();
        for resolution in RESOLUTIONS {
            let old_until = raw_from.min(range.maxt).min(scope.range.maxt);
            let end = unread_until(&scope, &request.matchers, &reply, &coarse, old_until);
            if end <= request.range.mint.max(scope.range.mint) {
                break;
            }
            // Where nothing is downsampled, the reply has the raw chunks again. It counts only until it is dropped.
            let mut more = self.call(&coarser(TimeRange::new(range.mint, end), resolution), &memory.sibling()).await?;
            reply.warnings.append(&mut more.warnings);
            for (labels, chunks) in more.downsampled {
                let chunks: Vec<_> =
                    chunks.into_iter().filter_map(|all| CoarseChunk::new(all, resolution, used)).collect();
                memory.keep(labels.as_packed().len() + chunks.iter().map(CoarseChunk::bytes).sum::<usize>())?;
                coarse.push(SourceSeries { labels, chunks: Vec::new(), coarse: chunks });
            }
        }
        Ok((reply, coarse))
    }
}

/// The end of the last gap before `until` of any announced label set. Each has blocks of its own.
fn unread_until(
    scope: &EndpointScope,
    matchers: &[Matcher],
    raw: &EndpointReply,
    coarse: &[SourceSeries],
    until: TimestampMs,
) -> TimestampMs {
    let mut names: Vec<&str> =
        scope.matching_sets(matchers).flat_map(|set| set.iter().map(|label| label.name)).collect();
    names.sort_unstable();
    names.dedup();
    let mut spans = HashMap::<Labels, Vec<(i64, i64)>>::new();
    for series in &raw.series {
        let of_set = spans.entry(series.labels.only(&names)).or_default();
        of_set.extend(series.chunks.iter().map(|chunk| (chunk.mint.0, chunk.maxt.0)));
    }
    for series in coarse {
        spans.entry(series.labels.only(&names)).or_default().extend(series.coarse.iter().filter_map(CoarseChunk::span));
    }
    let ends: HashMap<Labels, i64> =
        spans.into_iter().map(|(set, spans)| (set, last_gap_end(spans, until.0))).collect();
    let end = |set: &Labels| ends.get(set).map_or(until, |end| TimestampMs(*end));
    scope.matching_sets(matchers).map(end).max().unwrap_or_else(|| end(&Labels::empty()))
}

/// The time before the first span is a gap. Between spans, a gap is longer than any resolution.
fn last_gap_end(spans: Vec<(i64, i64)>, until: i64) -> i64 {
    let mut spans = downsampled::united(spans);
    let mut end = until;
    // `until` may lie just within a gap, so that little of it shows.
    let mut distance_max = LOOKBACK.0;
    while let Some((first, last)) = spans.pop() {
        if first < end && end.saturating_sub(last) > distance_max {
            break;
        }
        if first < end {
            end = first;
            distance_max = RESOLUTION_MAX.0;
        }
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_up_to_the_last_gap_is_unread() {
        for (minutes, expected) in [
            (&[][..], 1000),
            (&[(100, 500), (501, 1200)], 100),
            (&[(100, 500), (560, 996), (1100, 1200)], 100),
            (&[(600, 1200), (100, 500)], 600),
            (&[(100, 500), (200, 300), (600, 990), (1100, 1200)], 1000),
        ] {
            let spans = minutes.iter().map(|(first, last)| (first * 60_000, last * 60_000)).collect();
            assert_eq!(last_gap_end(spans, 1000 * 60_000) / 60_000, expected, "{minutes:?}");
        }
    }
}
