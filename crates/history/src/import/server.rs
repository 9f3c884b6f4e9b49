//! A running server as the source: which kind it is, when its samples begin, and the samples of a day.

use model::{DurationMs, Labels, TimeRange, TimestampMs};
use serde_json::Value;
use transfer::{BlockBuilder, Connection, DAY, Progress, RawSeries, Reader, View};

use crate::import::import::say;
use crate::import::{Error, external_labels, victoria};

/// For requests that only test a server.
pub(crate) const NO_SERIES: &str = "narthex_import_probe";
/// Of a configuration, or a list of label names or values.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// A Prometheus, Mimir, Narthex or VictoriaMetrics.
pub struct ServerSource {
    pub connection: Connection,
    /// None selects all series.
    pub selectors: Vec<String>,
    /// `None` is the day of the oldest sample.
    pub start: Option<TimestampMs>,
    pub end: TimestampMs,
    pub keeps_external_labels: bool,
}

pub(crate) struct Server<'a> {
    source: &'a ServerSource,
    api: Api<'a>,
}

enum Api<'a> {
    /// `may_collide`: some series have an external label themselves.
    RemoteRead {
        reader: Reader<'a>,
        removed: Labels,
        may_collide: bool,
    },
    Victoria,
}

impl<'a> Server<'a> {
    pub(crate) fn open(source: &'a ServerSource) -> Result<Server<'a>, Error> {
        let connection = &source.connection;
        let selectors = promql::parse_selectors(&source.selectors)?;
        if victoria::is_at(connection, last_second(source.end)) {
            return Ok(Server { source, api: Api::Victoria });
        }
        let is_narthex = match probe(connection, source.end) {
            Err(transfer::Error::NotStored { .. }) => false,
            probed => probed.map(|()| true)?,
        };
        let view = if is_narthex && !source.keeps_external_labels { View::Stored } else { View::Served };
        let mut removed = Labels::empty();
        if !is_narthex && !source.keeps_external_labels {
            removed = external_labels::of(connection).map_err(|e| Error::NoExternalLabels(Box::new(e)))?;
        }
        if !removed.is_empty() {
            say(&format!("the external labels {removed} are removed; --keep-external-labels keeps them"));
        }
        let also_stored = external_labels::also_stored(connection, &removed);
        let may_collide = !also_stored.is_empty();
        for name in also_stored {
            say(&format!("WARNING: some series have the label {name} with that value themselves, and lose it too"));
        }
        Ok(Server {
            source,
            api: Api::RemoteRead { reader: Reader::new(connection, view, selectors), removed, may_collide },
        })
    }

    pub(crate) fn days(&self) -> Result<Vec<TimeRange>, Error> {
        let start = match self.source.start {
            Some(start) => start.max(TimestampMs(0)),
            None => self.first_day().map_err(|e| Error::NoStart(Box::new(e)))?,
        };
        let end = self.source.end;
        Ok(transfer::days(TimeRange::new(start.min(end), end)).collect())
    }

    /// `progress` advances by the milliseconds of `day`, and counts samples.
    pub(crate) fn read(
        &mut self,
        day: TimeRange,
        into: &mut BlockBuilder,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        match &mut self.api {
            Api::Victoria => victoria::read(&self.source.connection, &self.source.selectors, day, into, progress),
            Api::RemoteRead { reader, removed, may_collide } => {
                let mut collisions = external_labels::Collisions::default();
                reader.read(day, progress, |series| -> Result<(), Error> {
                    if *may_collide {
                        collisions.check(&series)?;
                    }
                    let RawSeries { labels, chunks } = series;
                    let labels = if removed.is_empty() { labels } else { external_labels::remove(&labels, removed) };
                    Ok(into.add(RawSeries { labels, chunks })?)
                })?;
                Ok(())
            }
        }
    }

    /// What the source says that it has lost.
    pub(crate) fn gaps(&self) -> Vec<String> {
        match &self.api {
            Api::RemoteRead { reader, .. } => reader.gaps(),
            Api::Victoria => Vec::new(),
        }
    }

    /// Bisects. It may be early by the length of a block, and is after the end if there are no samples.
    fn first_day(&self) -> Result<TimestampMs, Error> {
        let start_of = |day: i64| TimestampMs(day * DAY.0);
        let mut earliest = 0;
        let mut latest = self.source.end.0 / DAY.0 + 1;
        while earliest < latest {
            let middle = (earliest + latest) / 2;
            if self.has_samples(TimeRange::new(start_of(earliest), start_of(middle + 1)))? {
                latest = middle;
            } else {
                earliest = middle + 1;
            }
        }
        Ok(start_of(earliest))
    }

    fn has_samples(&self, range: TimeRange) -> Result<bool, Error> {
        let ServerSource { connection, selectors, .. } = self.source;
        match self.api {
            Api::Victoria => victoria::has_samples(connection, selectors, range),
            Api::RemoteRead { .. } => {
                let lists_any = |path: &str| {
                    let listed = api_data(connection, &format!("{path}{}", range_query(range)))?;
                    Ok(listed.as_array().is_some_and(|all| !all.is_empty()))
                };
                if lists_any("/api/v1/labels?")? {
                    return Ok(true);
                }
                // Prometheus lists no labels for samples that it got out of order, until they are in a block.
                match lists_any("/api/v1/series?match%5B%5D=%7B__name__%21%3D%22%22%7D&limit=1&") {
                    Err(Error::Transfer(transfer::Error::Refused { status: 404, .. })) => Ok(false),
                    listed => listed,
                }
            }
        }
    }
}

/// Tests whether a server returns its stored series by remote read.
pub(crate) fn probe(connection: &Connection, now: TimestampMs) -> Result<(), transfer::Error> {
    let nothing = vec![vec![model::Matcher::equal(model::METRIC_NAME, NO_SERIES)]];
    Reader::new(connection, View::Stored, nothing).read(last_second(now), &mut Progress::hidden(), |_| Ok(())).map(drop)
}

/// The field `data` of an answer of Prometheus' API.
pub(crate) fn api_data(connection: &Connection, path: &str) -> Result<Value, Error> {
    let response = connection.get(path)?;
    let url = response.url().to_owned();
    let body = response.read(ANSWER_BYTES_MAX)?;
    let answer = serde_json::from_slice::<Value>(&body).ok().filter(|answer| answer["status"] == "success");
    Ok(answer.ok_or_else(|| Error::answer(&url, &body))?["data"].take())
}

/// The parameters `start` and `end`, which is inclusive.
pub(crate) fn range_query(range: TimeRange) -> String {
    let seconds = |ms: i64| format!("{}.{:03}", ms.max(0) / 1000, ms.max(0) % 1000);
    format!("start={}&end={}", seconds(range.mint.0), seconds(range.maxt.0 - 1))
}

fn last_second(end: TimestampMs) -> TimeRange {
    TimeRange::new(end - DurationMs::secs(1), end)
}
