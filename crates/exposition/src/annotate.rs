//! Moves what a body says about a series in other lines to the line of the series: its type and unit, and its start
//! time. After that each line stands for itself, so the cache can remember it. Source: `Labels` and `StartTimestamp`
//! of Prometheus' parsers.

use model::{METRIC_NAME, MetricType, TimestampMs};

use crate::Escaping;
use crate::ExpositionFormat;
use crate::encode::Encoder;
use crate::entry::{Entry, Series};
use crate::labels::LabelsScratch;
use crate::lines::{LINES_BYTES_MAX, Lines, LinesError, LinesWriter};
use crate::negotiate::ResponseFormat;
use crate::number::go_int;
use crate::parser::Parser;

const CREATED: &str = "_created";

#[derive(Clone, Copy, Debug)]
pub struct Annotations {
    /// Adds the labels `__type__` and `__unit__`.
    pub type_and_unit: bool,
    /// Removes the `_created` lines of OpenMetrics. Those from this time on become the start of their series.
    pub starts_from: Option<TimestampMs>,
}

/// Rewrites the lines of a body in `format`.
pub fn annotate(format: ExpositionFormat, mut lines: Lines, annotations: Annotations) -> Lines {
    let starts_from = annotations.starts_from.filter(|_| format == ExpositionFormat::OpenMetrics);
    if !annotations.type_and_unit && starts_from.is_none() {
        return lines;
    }
    let mut rewrite = Rewrite {
        out: LinesWriter::new(format, LINES_BYTES_MAX),
        annotations: Annotations { starts_from, ..annotations },
        added: AddedLabels::default(),
        waiting: Vec::new(),
        removed: Vec::new(),
        scratch: Default::default(),
    };
    let outcome = rewrite.body(format, &lines.text);
    let Rewrite { out, removed, .. } = rewrite;
    let Lines { text, starts, error, .. } = out.finish(outcome);
    // Only converted histograms have entries here if lines were removed, and none of them is such a line.
    let numbers = lines.histograms.iter_mut().map(|histogram| &mut histogram.line);
    for line in numbers.chain(lines.exemplars.iter_mut().map(|(line, _)| line)) {
        *line -= removed.partition_point(|removed| *removed < *line) as u64;
    }
    lines.starts.extend(starts);
    Lines { text, error: lines.error.or(error), ..lines }
}

struct Rewrite<'a> {
    out: LinesWriter,
    annotations: Annotations,
    added: AddedLabels,
    /// The lines since the last `_created` or metadata line, with their new numbers.
    waiting: Vec<(u64, Series<'a>)>,
    /// The old numbers of the removed lines.
    removed: Vec<u64>,
    scratch: [LabelsScratch; 2],
}

/// The labels that the following series get.
#[derive(Default)]
struct AddedLabels {
    metric_type: MetricType,
    unit: String,
    /// `{__type__="counter"`, or nothing.
    text: Vec<u8>,
}

impl AddedLabels {
    fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let metric_type = if self.metric_type == MetricType::Unknown { "" } else { self.metric_type.as_str() };
        [("__type__", metric_type), ("__unit__", self.unit.as_str())].into_iter().filter(|(_, value)| !value.is_empty())
    }

    fn update(&mut self, format: ExpositionFormat, entry: &Entry<'_>) {
        match entry {
            Entry::Type { metric_type, .. } => {
                self.metric_type = *metric_type;
                // As Prometheus: in OpenMetrics, a unit holds until the next one, also for other families.
                if format != ExpositionFormat::OpenMetrics {
                    self.unit.clear();
                }
            }
            Entry::Unit { unit, .. } => self.unit = String::from_utf8_lossy(unit).into_owned(),
            Entry::Series(_) | Entry::Help { .. } | Entry::Comment(_) => return,
        }
        let mut encoder = Encoder::new(ResponseFormat::Text, Escaping::AllowUtf8);
        encoder.put_series("x", self.labels());
        // Strips the name and the closing brace.
        self.text = encoder.out.get(1..encoder.out.len() - 1).unwrap_or_default().to_vec();
    }
}

impl<'a> Rewrite<'a> {
    fn body(&mut self, format: ExpositionFormat, body: &'a [u8]) -> Result<(), LinesError> {
        let mut parser = Parser::new(format, body);
        while let Some(entry) = parser.next_entry()? {
            let line = parser.entry_bytes();
            let Entry::Series(series) = entry else {
                if self.annotations.type_and_unit {
                    self.added.update(format, &entry);
                }
                self.waiting.clear();
                self.out.copy(line, 0)?;
                continue;
            };
            if let Some(from) = self.annotations.starts_from.filter(|_| has_start(series.metric_type())) {
                if self.is_created(&series) {
                    self.removed.push(self.out.next_line() + self.removed.len() as u64);
                    self.start_waiting(&series, from);
                    continue;
                }
                self.waiting.push((self.out.next_line(), series.clone()));
            }
            self.copy(&series, line)?;
        }
        Ok(())
    }

    fn is_created(&mut self, series: &Series<'_>) -> bool {
        let labels = &mut self.scratch[0];
        contains(series.text(), CREATED) && series.labels(labels).is_ok() && name_of(labels).ends_with(CREATED)
    }

    /// Gives the value of a `_created` line to the lines before it that have its family and labels.
    fn start_waiting(&mut self, created: &Series<'_>, from: TimestampMs) {
        let at = TimestampMs(go_int(created.sample.value * 1000.0));
        let [of_created, of_line] = &mut self.scratch;
        let bound = match created.metric_type() {
            MetricType::Histogram => "le",
            MetricType::Summary => "quantile",
            _ => METRIC_NAME,
        };
        let is_shared = |(name, _): &(&str, &str)| *name != METRIC_NAME && *name != bound;
        let family = name_of(of_created).strip_suffix(CREATED).unwrap_or_default();
        let mut belongs = |series: &Series<'_>| {
            series.labels(of_line).is_ok()
                && name_of(of_line).starts_with(family)
                && of_line.iter().filter(is_shared).eq(of_created.iter().filter(is_shared))
        };
        let waiting = self.waiting.drain(..).filter(|(_, series)| at >= from && at.0 != 0 && belongs(series));
        self.out.start(waiting.map(|(line, _)| line), at);
    }

    fn copy(&mut self, series: &Series<'_>, line: &[u8]) -> Result<(), LinesError> {
        let text = series.text();
        let added = &self.added;
        let labels = &mut self.scratch[0];
        if added.text.is_empty() {
            return self.out.copy(line, 1);
        }
        let may_collide = contains(text, "__type__") || contains(text, "__unit__");
        if may_collide && series.labels(labels).is_ok() {
            let is_kept = |name: &str| name != METRIC_NAME && added.labels().all(|(added, _)| added != name);
            self.out.begin_series(name_of(labels), added.labels().chain(labels.iter().filter(|l| is_kept(l.0))));
        } else {
            let (name, rest): (_, [&[u8]; 2]) = match text.iter().position(|b| *b == b'{') {
                Some(brace) => (&text[..brace], [b",", &text[brace + 1..]]),
                None => (text, [b"}", b""]),
            };
            [name, &added.text].into_iter().chain(rest).for_each(|part| self.out.begin_line(part));
        }
        self.out.copy(&line[text.len()..], 1)
    }
}

fn has_start(metric_type: MetricType) -> bool {
    matches!(metric_type, MetricType::Counter | MetricType::Histogram | MetricType::Summary)
}

fn contains(text: &[u8], word: &str) -> bool {
    text.windows(word.len()).any(|window| window[0] == b'_' && window == word.as_bytes())
}

fn name_of(labels: &LabelsScratch) -> &str {
    labels.iter().find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClassicLines, with_custom_buckets};

    const LABELS: Annotations = Annotations { type_and_unit: true, starts_from: None };
    const STARTS: Annotations = Annotations { type_and_unit: false, starts_from: Some(TimestampMs(2000)) };

    /// Each series with its start.
    fn series(format: ExpositionFormat, lines: &Lines) -> Vec<String> {
        assert_eq!(lines.error, None);
        let mut parser = Parser::new(format, &lines.text);
        let mut labels = LabelsScratch::new();
        let mut all = Vec::new();
        while let Some(entry) = parser.next().unwrap() {
            let Entry::Series(series) = entry else { continue };
            series.labels(&mut labels).unwrap();
            let start = lines.starts.iter().find(|(line, _)| *line == all.len() as u64);
            all.push(format!("{} {}", labels.to_labels().unwrap(), start.map_or(0, |(_, at)| at.0)));
        }
        all
    }

    fn check(format: ExpositionFormat, annotations: Annotations, body: &str, expected: &[&str]) {
        assert_eq!(series(format, &annotate(format, Lines::from_text(body.into()), annotations)), expected);
    }

    #[test]
    fn type_and_unit_become_labels_and_replace_those_of_the_body() {
        let body = "u{__type__=\"x\"} 1\n# TYPE c counter\nc 1\nc {a=\"{\",} 1\nc{} 1 5\n{\"c.d\",a=\"1\"} 1\n\
                    c{__type__=\"x\",__unit__=\"y\"} 1\n";
        let expected = [
            r#"{__name__="u", __type__="x"} 0"#,
            r#"{__name__="c", __type__="counter"} 0"#,
            r#"{__name__="c", __type__="counter", a="{"} 0"#,
            r#"{__name__="c", __type__="counter"} 0"#,
            r#"{__name__="c.d", __type__="counter", a="1"} 0"#,
            r#"{__name__="c", __type__="counter", __unit__="y"} 0"#,
        ];
        check(ExpositionFormat::Text, LABELS, body, &expected);
        let body = "# TYPE g_bytes gauge\n# UNIT g_bytes bytes\ng_bytes 1 # {t=\"x\"} 1\n# EOF\n";
        check(
            ExpositionFormat::OpenMetrics,
            LABELS,
            body,
            &[r#"{__name__="g_bytes", __type__="gauge", __unit__="bytes"} 0"#],
        );
    }

    #[test]
    fn a_created_line_is_the_start_of_the_lines_with_its_labels() {
        let body = "# TYPE c counter\nc_total{a=\"0\"} 1\nc_total{a=\"1\"} 1\nc_created{a=\"1\"} 2.5\nc_total{a=\"old\"} 1\n\
                    c_created{a=\"old\"} 1\n# TYPE g_created gauge\ng_created 7\n# TYPE h histogram\n\
                    h_bucket{le=\"+Inf\"} 1\nh_count 1\nh_created 3\n# EOF\n";
        let expected = [
            r#"{__name__="c_total", a="0"} 0"#,
            r#"{__name__="c_total", a="1"} 2500"#,
            r#"{__name__="c_total", a="old"} 0"#,
            r#"{__name__="g_created"} 0"#,
            r#"{__name__="h_bucket", le="+Inf"} 3000"#,
            r#"{__name__="h_count"} 3000"#,
        ];
        check(ExpositionFormat::OpenMetrics, STARTS, body, &expected);

        let converted = with_custom_buckets(ExpositionFormat::OpenMetrics, body.as_bytes(), ClassicLines::Drop);
        let lines = annotate(ExpositionFormat::OpenMetrics, converted, STARTS);
        assert_eq!(series(ExpositionFormat::OpenMetrics, &lines)[4..], [r#"{__name__="h"} 3000"#]);
        assert_eq!(lines.histograms[0].line, 4);
    }
}
