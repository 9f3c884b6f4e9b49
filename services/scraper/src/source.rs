//! One scrape as a source for the writer, which may read the samples several times and requests only the labels that it
//! needs.

use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

use exposition::{Entry, ExpositionFormat, LabelsScratch, Parser};
use model::{Labels, MetricType, SeriesId, TenantId, TimestampMs, stale_nan};
use storage::Appender;
use writer::histogram_bytes_max;

use crate::body::{HistogramRow, Marker, REMEMBERED, Rows, ScrapedRow};
use crate::report::ReportSeries;
use crate::sample_rules::SampleRules;

/// Size of a sample with the id of its series in a batch.
pub(crate) const SAMPLE_BYTES: usize = 32;

/// Everything that one scrape writes.
pub(crate) struct Scrape {
    pub(crate) tenant: TenantId,
    pub(crate) rules: SampleRules,
    /// The body, which is kept until its samples are written. Labels can be parsed from it again.
    pub(crate) body: Vec<u8>,
    pub(crate) format: Option<ExpositionFormat>,
    pub(crate) rows: Rows,
    /// The report series, their time, and their values in the same order.
    pub(crate) report: (std::sync::Arc<ReportSeries>, i64, Vec<f64>),
    /// Labels of remembered lines. They are parsed from the body again if the writer has forgotten them or a replica is
    /// new.
    pub(crate) known_labels: OnceLock<HashMap<SeriesId, Labels>>,
    /// The writer's epoch at the last write of this target, if that write succeeded.
    pub(crate) written_at: Option<u64>,
    /// Whether the scrape has failed, and other scrapers may have reached the target.
    pub(crate) yields_to_peers: bool,
}

impl Scrape {
    pub(crate) fn timestamp(&self) -> TimestampMs {
        TimestampMs(self.report.1)
    }

    /// Approximate size in a batch if all known series need no definition.
    pub(crate) fn bytes(&self) -> usize {
        let fresh: usize = self.rows.fresh.iter().map(|labels| labels.as_packed().len()).sum();
        self.sample_bytes() + fresh
    }

    /// Approximate maximum size in a batch if all series need a definition. The body contains the text of all labels
    /// except those of the target.
    pub(crate) fn bytes_with_definitions_max(&self) -> usize {
        let of_target = self.rules.target_labels.as_packed().len();
        let series = self.float_count() + self.rows.histograms.len();
        self.body.len() + of_target * series + self.sample_bytes()
    }

    /// Whether over a tenth of its series may need a definition.
    pub(crate) fn may_define_many(&self) -> bool {
        self.written_at.is_none() || self.rows.fresh.len() > self.float_count() / 10
    }

    fn float_count(&self) -> usize {
        self.rows.samples.len() + self.rows.markers.len() + self.report.2.len()
    }

    fn sample_bytes(&self) -> usize {
        let histograms: usize = self.rows.histograms.iter().map(|h| histogram_bytes_max(&h.value)).sum();
        SAMPLE_BYTES * self.float_count() + histograms
    }

    /// Whether the scrape has a sample of one of these series.
    pub(crate) fn has_any(&self, ids: &HashSet<SeriesId>) -> bool {
        let ids_of_rows = self.rows.all().map(|row| &row.id);
        ids_of_rows.chain(self.report.0.all().iter().map(|(id, _)| id)).any(|id| ids.contains(id))
    }

    /// Passes everything to `appender`.
    pub(crate) fn walk(&self, appender: &mut impl Appender) {
        appender.last_written_at(self.written_at);
        for row in &self.rows.samples {
            let labels = || self.labels_of(row);
            let id = if row.fresh == REMEMBERED {
                appender.remembered_series(row.id, labels, 1)
            } else {
                appender.known_series(row.id, labels, 1)
            };
            if let Some(id) = id {
                appender.sample(id, row.at, row.value);
            }
        }
        for HistogramRow { row, value } in &self.rows.histograms {
            if let Some(id) = appender.known_series(row.id, || self.labels_of(row), 1) {
                appender.histogram(id, row.at, value.clone());
            }
        }
        for (id, at, exemplar) in &self.rows.exemplars {
            appender.exemplar(*id, *at, exemplar.value, &exemplar.labels);
        }
        for marker in &self.rows.markers {
            if let Some(id) = appender.known_series(marker.id, || self.labels_of_marker(marker), 1) {
                appender.sample(id, marker.at, stale_nan());
            }
        }
        let (series, at, values) = &self.report;
        for ((id, labels), value) in series.all().iter().zip(values) {
            if let Some(id) = appender.remembered_series(*id, || Some(labels.clone()), 1) {
                appender.sample(id, *at, *value);
            }
        }
        for (family, metadata) in &self.rows.metadata {
            appender.metadata(family, metadata);
        }
    }

    fn labels_of(&self, row: &ScrapedRow) -> Option<Labels> {
        if row.fresh != REMEMBERED {
            return self.rows.fresh.get(row.fresh as usize).cloned();
        }
        self.prepare_labels().get(&row.id).cloned()
    }

    /// The labels of remembered lines. Only the first call is slow.
    pub(crate) fn prepare_labels(&self) -> &HashMap<SeriesId, Labels> {
        self.known_labels.get_or_init(|| self.find_labels().unwrap_or_default())
    }

    /// Parses the whole body again to find the labels of its series.
    fn find_labels(&self) -> Option<HashMap<SeriesId, Labels>> {
        let wanted: HashSet<SeriesId> = self.rows.all().map(|row| row.id).collect();
        let mut found = HashMap::with_capacity(wanted.len());
        let mut parser = Parser::new(self.format?, &self.body);
        let mut scratch = LabelsScratch::new();
        let mut id_scratch = Vec::new();
        while let Ok(Some(entry)) = parser.next() {
            let Entry::Series(series) = entry else { continue };
            let Ok(()) = series.labels(&mut scratch) else { continue };
            let Ok(Some(labels)) = self.rules.relabelled(&scratch) else { continue };
            let id = SeriesId::compute(&self.tenant, &labels, &mut id_scratch);
            if wanted.contains(&id) {
                found.insert(id, labels);
            }
        }
        Some(found)
    }

    fn labels_of_marker(&self, marker: &Marker) -> Option<Labels> {
        let mut parser = Parser::new(marker.line_type.format, type_line(marker.line_type.metric_type));
        // Sets the type, since the form of `le` and `quantile` depends on it.
        parser.next().ok()?;
        let mut scratch = LabelsScratch::new();
        parser.labels_of(&marker.text, &mut scratch).ok()?;
        self.rules.relabelled(&scratch).ok()?
    }
}

fn type_line(metric_type: MetricType) -> &'static [u8] {
    match metric_type {
        MetricType::Histogram => b"# TYPE x histogram\n",
        MetricType::Summary => b"# TYPE x summary\n",
        // The labels of the other types do not depend on the type.
        _ => b"# TYPE x gauge\n",
    }
}
