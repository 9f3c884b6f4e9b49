//! A running server as the source: which kind it is, when its samples begin, and the samples of a day.

use std::path::Path;

use model::{Labels, TimeRange, TimestampMs};
use sample_transfer::{Connection, RawSeries, Reader, SeriesView, TransferProgress};

use crate::import::naming::Unmatched;
use crate::import::run::{ImportOrigin, Loaded, OriginSamples, print_line};
use crate::import::{Error, external_labels};
use crate::intake::{IntakeBatch, IntakeBlockBuilder, SkipReason, nothing, probe};

/// A Prometheus, Mimir, Narthex or VictoriaMetrics.
pub struct ServerSource {
    pub connection: Connection,
    /// Series selectors. An empty list selects all series.
    pub selectors: Vec<String>,
    /// Start of the import. `None` means the day of the oldest sample.
    pub start: Option<TimestampMs>,
    pub end: TimestampMs,
    pub keeps_external_labels: bool,
}

pub(crate) struct SourceServer<'a> {
    reader: Reader<'a>,
    /// The external labels that the server adds to its responses.
    removed: Labels,
    /// Whether some series have one of the removed labels as their own label.
    may_collide: bool,
    scratch: &'a Path,
}

impl<'a> SourceServer<'a> {
    pub(crate) fn open(source: &'a ServerSource, scratch: &'a Path) -> Result<ImportOrigin<'a>, Error> {
        let connection = &source.connection;
        let selectors = promql::parse_selectors(&source.selectors)?;
        let view = view_of(source)?;
        let external = match view {
            SeriesView::Served if !source.keeps_external_labels => {
                external_labels::fetch(connection).map_err(|e| Error::NoExternalLabels(Box::new(e)))?
            }
            // A tenant may lack permission to request the configuration.
            SeriesView::Stored => external_labels::fetch(connection).unwrap_or_default(),
            SeriesView::Served | SeriesView::Victoria => Labels::empty(),
        };
        let removed = if view == SeriesView::Served { external.clone() } else { Labels::empty() };
        let also_stored = external_labels::also_stored(connection, &removed);
        let may_collide = !also_stored.is_empty();
        for name in also_stored {
            print_line(&format!(
                "WARNING: some series have the external label {name} themselves, and lose it if it is removed"
            ));
        }
        let reader = Reader::new(connection, view, selectors);
        let end = source.end;
        let start = match source.start {
            Some(start) => start.max(TimestampMs(0)),
            None => reader.first_day(end).map_err(|e| Error::NoStart(Box::new(e.into())))?.unwrap_or(end),
        };
        let ranges = sample_transfer::days(TimeRange::new(start.min(end), end)).collect();
        let samples = Box::new(SourceServer { reader, removed, may_collide, scratch });
        let write_rules =
            if source.keeps_external_labels { Vec::new() } else { external_labels::write_rules(connection) };
        Ok(ImportOrigin { external, write_rules, unmatched: Unmatched::Remove, ranges, bytes: 0, samples })
    }
}

impl OriginSamples for SourceServer<'_> {
    fn load(&mut self, day: TimeRange, progress: &mut TransferProgress) -> Result<Loaded, Error> {
        let SourceServer { reader, removed, may_collide, scratch } = self;
        let mut builder = IntakeBlockBuilder::new(scratch)?;
        let mut collisions = external_labels::LabelCollisions::default();
        let read = reader.read(day, progress, |series| -> Result<(), Error> {
            if *may_collide {
                collisions.check(&series)?;
            }
            let RawSeries { labels, chunks } = series;
            let labels = if removed.is_empty() { labels } else { external_labels::remove(&labels, removed) };
            Ok(builder.add(RawSeries { labels, chunks })?)
        })?;
        for gap in reader.take_gaps() {
            progress.print_line(&format!("WARNING: the source says: {gap}"));
        }
        let batch = IntakeBatch::from_block(day, builder.finish()?)?;
        let kept: u64 = batch.blocks.iter().map(|block| block.samples).sum();
        Ok(Loaded { batch, skipped: vec![(SkipReason::Duplicate, read - kept + reader.take_duplicates())] })
    }

    fn count(&self, _: TimeRange) -> u64 {
        0
    }

    fn failures(&self) -> Vec<String> {
        self.reader.invalid_series().iter().map(|series| format!("left out the series {series}")).collect()
    }
}

fn view_of(source: &ServerSource) -> Result<SeriesView, Error> {
    let connection = &source.connection;
    let (selector, range) = nothing(source.end);
    if sample_transfer::is_victoria(connection, &selector, range)? {
        return Ok(SeriesView::Victoria);
    }
    match probe(connection, source.end) {
        Ok(()) if !source.keeps_external_labels => Ok(SeriesView::Stored),
        Ok(()) | Err(sample_transfer::Error::NotStored { .. }) => Ok(SeriesView::Served),
        Err(
            sample_transfer::Error::Rejected { status: 404 | 405, .. } | sample_transfer::Error::NotRemoteRead { .. },
        ) if sample_transfer::api_data(connection, "/api/v1/stores").is_ok() => Err(Error::Thanos),
        Err(error) => Err(error.into()),
    }
}
