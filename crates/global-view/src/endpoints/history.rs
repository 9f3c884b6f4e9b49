//! Reads the series of an endpoint, with downsampled history where it has no raw samples.
//!
//! StoreAPI returns the coarsest chunks that a request allows, and does not say which time lacks raw blocks. Retention
//! removes the oldest first, so the time before the first sample of an answer is requested again, more coarsely.

use std::collections::HashMap;

use model::{DurationMs, Labels, Matcher, TimeRange, TimestampMs};
use read_protocol::store_api::{Downsampling, Method, Request};
use storage::SampleUse;

use super::call::{CallError, Reply};
use super::endpoint::{Endpoint, EndpointScope};
use crate::downsampled::{self, CoarseChunk, RESOLUTION_MAX, RESOLUTIONS};
use crate::source::{Memory, SourceSeries};

/// Thanos downsamples only if it keeps raw blocks for this long.
const RAW_RETENTION_MIN: DurationMs = DurationMs::hours(40);

/// The reply to the request for raw chunks, and the series with others.
pub(crate) type History = (Reply, Vec<SourceSeries>);

impl Endpoint {
    pub(crate) async fn read(
        &self,
        request: &Request,
        used: Option<SampleUse>,
        memory: &Memory,
    ) -> Result<History, CallError> {
        let raw_from = server::clock::now() - RAW_RETENTION_MIN;
        let is_old = request.method == Method::Series && request.range.mint < raw_from;
        let Some(scope) = self.announced().filter(|scope| is_old && matches!(&*scope.component, "store" | "query"))
        else {
            return Ok((self.call(request, memory).await?, Vec::new()));
        };
        let coarser = |range, resolution| Request {
            range,
            downsampling: Some(Downsampling { resolution, used }),
            ..request.clone()
        };
        if request.skip_chunks {
            return Ok((self.call(&coarser(request.range, RESOLUTION_MAX), memory).await?, Vec::new()));
        }
        let range = downsampled::widened(request.range);
        let mut reply = self.call(&Request { range, ..request.clone() }, memory).await?;
        let mut coarse = Vec::new();
        for resolution in RESOLUTIONS {
            let end = unread_until(&scope, &request.matchers, &reply, &coarse).min(raw_from).min(range.maxt);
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

/// The time before which some of the announced label sets has returned no sample. Each has blocks of its own.
fn unread_until(scope: &EndpointScope, matchers: &[Matcher], raw: &Reply, coarse: &[SourceSeries]) -> TimestampMs {
    let mut names: Vec<&str> =
        scope.matching_sets(matchers).flat_map(|set| set.iter().map(|label| label.name)).collect();
    names.sort_unstable();
    names.dedup();
    let of_raw = raw.series.iter().map(|series| (&series.labels, series.chunks.iter().map(|chunk| chunk.mint).min()));
    let first_of = |series: &SourceSeries| series.coarse.iter().filter_map(CoarseChunk::first_timestamp).min();
    let mut firsts = HashMap::<Labels, TimestampMs>::new();
    for (labels, first) in of_raw.chain(coarse.iter().map(|series| (&series.labels, first_of(series)))) {
        let known = firsts.entry(labels.only(&names)).or_insert(TimestampMs::MAX);
        *known = first.unwrap_or(TimestampMs::MAX).min(*known);
    }
    let first = |set: &Labels| firsts.get(set).copied().unwrap_or(TimestampMs::MAX);
    scope.matching_sets(matchers).map(first).max().unwrap_or_else(|| first(&Labels::empty()))
}
