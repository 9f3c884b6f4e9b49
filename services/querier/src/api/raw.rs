//! Raw series for remote read and StoreAPI. Both need the order of labels, so series are collected before they are
//! sent. Endpoints are not served: two clusters can read each other without a loop.

use std::vec::IntoIter;

use bytes::Bytes;
use chunkenc::DecodeError;
use evaluator::QueryCharge;
use futures::{Stream, StreamExt, stream};
use global_view::ViewScope;
use model::{Labels, METRIC_NAME, MatchOp, Matcher, TimeRange};
use promql_engine::{QueryError, Reservation};
use read_protocol::RawSeries;
use storage::{Chunk, Missing, SelectError, SelectRequest, Shard, WantedLabels, WantedSamples};
use tenant_access::Caller;
use usage::{ReadTimes, UsageSource};

use super::error::{ApiError, ErrorType};
use super::query_limits::QueryLimits;
use super::{Api, across, global};

/// A piece of a response is complete with this many bytes.
const PIECE_BYTES: usize = 256 << 10;

/// Which series a request reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RawView {
    Served,
    /// Without downsampled history.
    ServedRaw,
    /// A part of the cluster's own series, without foreign buckets.
    Stored(Shard),
}

/// Collects the series for one request.
pub(crate) struct RawReader<'a> {
    api: &'a Api,
    caller: &'a Caller,
    limits: &'a QueryLimits,
    /// `None` if the read does not count as a use of the series.
    source: Option<UsageSource>,
    pub(crate) view: RawView,
    pub(crate) memory: Reservation,
    pub(crate) missing: Missing,
    bytes: u64,
    /// The series of the earlier selectors.
    series_count: u64,
}

impl<'a> RawReader<'a> {
    pub(crate) fn new(
        api: &'a Api,
        caller: &'a Caller,
        limits: &'a QueryLimits,
        source: Option<UsageSource>,
    ) -> RawReader<'a> {
        RawReader {
            api,
            caller,
            limits,
            source,
            view: RawView::Served,
            memory: api.reservation(caller),
            missing: Missing::new(),
            bytes: 0,
            series_count: 0,
        }
    }

    /// The series in no order. Unlike a selector of PromQL, all `matchers` may match the empty text.
    pub(crate) async fn select(
        &mut self,
        range: TimeRange,
        matchers: Vec<Matcher>,
        samples: WantedSamples,
    ) -> Result<Vec<RawSeries>, ApiError> {
        if range.mint >= range.maxt {
            return Ok(Vec::new());
        }
        // Thanos lists the series of all time, as `/api/v1/series` does.
        if samples != WantedSamples::None {
            self.limits.check_range(range)?;
        }
        if let Some(source) = self.source {
            let source = if samples == WantedSamples::None { UsageSource::Lookup } else { source };
            let times = ReadTimes::from_start(range.mint, process::clock::now());
            let table = self.api.options.usage.table();
            table.record_selector(self.caller.tenants(), &matchers, source, times);
        }
        let charge = self.source.and_then(|_| self.api.evaluator.charge(self.caller.account()));
        charge.iter().for_each(QueryCharge::count_query);
        let (store, shard) = match self.view {
            RawView::Served => (global::store(self.api, self.caller, ViewScope::Served), Shard::ALL),
            RawView::ServedRaw => (global::store(self.api, self.caller, ViewScope::ServedRaw), Shard::ALL),
            RawView::Stored(shard) => (across::store(self.api, self.caller, self.api.evaluator.store().clone()), shard),
        };
        let request = SelectRequest {
            tenant: self.caller.account().clone(),
            range,
            matchers: with_name(matchers),
            // The series of several tenants get other ids, so the store cannot select them.
            shard: if self.caller.is_cross_tenant() { Shard::ALL } else { shard },
            samples,
            labels: WantedLabels::All,
            series_max: self.api.evaluator.limits().series_max,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: if matches!(self.view, RawView::Stored(_)) { None } else { store.cut() },
        };
        let mut attempts = 1;
        'attempts: loop {
            let mut found = Vec::new();
            let mut selection = store.select(request.clone());
            while let Some(batch) = selection.next().await {
                if matches!(batch, Err(SelectError::Unreadable { .. }))
                    && attempts < SelectError::UNREADABLE_ATTEMPTS_MAX
                {
                    attempts += 1;
                    continue 'attempts;
                }
                let first = found.len();
                let wanted = batch?.into_iter().filter(|series| shard.contains(series.id));
                found.extend(wanted.map(|series| RawSeries { labels: series.labels, chunks: series.chunks }));
                self.limits.check_series(self.series_count + found.len() as u64)?;
                self.keep(found[first..].iter().map(RawSeries::memory_bytes).sum::<usize>() as u64)?;
            }
            selection.copy_missing(&self.missing);
            self.series_count += found.len() as u64;
            return Ok(found);
        }
    }

    fn keep(&mut self, bytes: u64) -> Result<(), ApiError> {
        self.bytes += bytes;
        let bytes_max = self.api.options.query_limits.chunk_bytes_max;
        if self.bytes > bytes_max {
            return Err(ApiError::new(
                ErrorType::Execution,
                format!("the series of the request exceed {bytes_max} bytes"),
            ));
        }
        Ok(self.memory.keep(bytes)?)
    }
}

/// Stores need a matcher that rejects the empty text. Every series has a name.
pub(crate) fn with_name(mut matchers: Vec<Matcher>) -> Vec<Matcher> {
    if matchers.iter().all(Matcher::matches_empty) {
        matchers.push(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("it has no pattern"));
    }
    matchers
}

pub(crate) fn undecodable(labels: &Labels) -> impl Fn(DecodeError) -> ApiError {
    move |error| ApiError::internal(format!("a chunk of {labels}: {error}"))
}

/// Encodes chunks that overlap again, and the part of packed chunks that is in `range`. The new ones count in `memory`.
pub(crate) fn disjoint(chunks: Vec<Chunk>, range: TimeRange, memory: &Reservation) -> Result<Vec<Chunk>, ApiError> {
    let charge = |bytes| memory.keep(bytes as u64).map_err(|e| SelectError::Limit(QueryError::from(e).to_string()));
    Ok(storage::chunks::disjoint(storage::chunks::unpacked(chunks, range, &charge)?, &charge)?)
}

/// A body whose pieces are encoded on the pool, each when the one before was sent. `put` takes at least one item.
pub(crate) fn pieces<T, F>(
    api: &Api,
    items: Vec<T>,
    memory: Reservation,
    put: F,
) -> impl Stream<Item = std::io::Result<Bytes>> + use<T, F>
where
    T: Send + 'static,
    F: Fn(&mut Vec<u8>, &mut IntoIter<T>) + Send + 'static,
{
    let pool = api.evaluator.pool().clone();
    stream::try_unfold((items.into_iter(), put, memory), move |(mut items, put, memory)| {
        let pool = pool.clone();
        async move {
            if items.len() == 0 {
                return Ok(None);
            }
            let encode = move || {
                let mut piece = Vec::new();
                while piece.len() < PIECE_BYTES && items.len() > 0 {
                    put(&mut piece, &mut items);
                }
                (Bytes::from(piece), (items, put, memory))
            };
            pool.run(encode).await.map(Some).ok_or_else(|| std::io::Error::other("encoding series panicked"))
        }
    })
}
