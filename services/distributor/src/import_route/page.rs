//! A pushed text as a source of samples. It is parsed for each walk, so that it takes no memory for its series.

use std::collections::HashSet;
use std::hash::BuildHasher;

use exposition::{
    Entry, ExpositionFormat, HistogramChoice, LabelsError, LabelsScratch, LineHistogram, LinesError, Parser, Series,
};
use model::{Exemplar, Labels, LabelsBuilder, Metadata, TimeRange, TimestampMs, date};
use storage::{Appender, SampleSource};

/// The memory of a series with a sample, an exemplar or a metric family in a batch, without its texts.
const LINE_BYTES: usize = 256;
/// A text is in the parser's labels, in a batch builder, and then in the batch.
const TEXT_COPIES: usize = 3;
/// The memory of a label in the lists of the parser and of the builder. Its text can be as short as five bytes.
const LABEL_BYTES: usize = 128;
/// The memory of a sample's hash in a table that is growing.
const HASH_BYTES: usize = 32;
/// Memory per byte of protobuf. The worst case is a bucket or a label of two bytes, in a list that is growing.
const PROTOBUF_EXPANSION: usize = 64;

pub(super) struct ImportedPage {
    text: String,
    format: ExpositionFormat,
    /// The histograms and exemplars that a protobuf body has beside its lines, by the number of the sample.
    histograms: Vec<LineHistogram>,
    exemplars: Vec<(u64, Exemplar)>,
    labels: Vec<(String, String)>,
    /// The time of samples without a timestamp.
    at: TimestampMs,
}

pub(super) struct Checked {
    /// The memory that a write takes beside [`ImportedPage::parsing_bytes`].
    pub(super) write_bytes: usize,
    /// A warning about a body without samples, or about the first line that repeats a series and time.
    pub(super) warning: Option<String>,
}

impl ImportedPage {
    /// Takes a text as editors and shells write it. Without a known content type, `# EOF` marks OpenMetrics.
    pub(super) fn new(
        body: Vec<u8>,
        announced: Option<ExpositionFormat>,
        labels: Vec<(String, String)>,
        at: TimestampMs,
    ) -> Result<ImportedPage, String> {
        if announced == Some(ExpositionFormat::Protobuf) {
            return ImportedPage::from_protobuf(&body, labels, at);
        }
        let sent = config::text_of(body).map_err(|e| e.to_string())?;
        if sent.trim_start().starts_with('#') && !sent.contains('\n') && sent.trim() != "# EOF" {
            let advice = "lines must end with LF, and curl needs --data-binary, because -d joins them";
            return Err(format!("the body is one comment: {advice}"));
        }
        let mut text = String::with_capacity(sent.len() + 1);
        // The parser would take an indentation as a part of the name.
        for line in sent.lines().map(str::trim_start) {
            // OpenMetrics needs the space before an empty text.
            let has_text = line.starts_with("# HELP ") || line.starts_with("# UNIT ");
            text += if has_text { line } else { line.trim_end() };
            // Scripts write `Gauge`, which a Pushgateway takes.
            if line.split_ascii_whitespace().take(2).eq(["#", "TYPE"])
                && let Some(last_word) = text.rfind([' ', '\t'])
            {
                text[last_word..].make_ascii_lowercase();
            }
            text.push('\n');
        }
        text.truncate(text.trim_end().len());
        let announced = announced.filter(|_| !text.is_empty());
        let format = announced.unwrap_or(if text.ends_with("\n# EOF") {
            ExpositionFormat::OpenMetrics
        } else {
            ExpositionFormat::Text
        });
        text.push('\n');
        Ok(ImportedPage { text, format, histograms: Vec::new(), exemplars: Vec::new(), labels, at })
    }

    fn from_protobuf(body: &[u8], labels: Vec<(String, String)>, at: TimestampMs) -> Result<ImportedPage, String> {
        let choice = HistogramChoice { native: true, classic_too: true, to_custom_buckets: false };
        let lines = exposition::protobuf::lines_within(body, choice, lines_bytes_max(body));
        match lines.error {
            Some(LinesError::TooLong) => {
                return Err("the protobuf body expands too much: push the text format".to_owned());
            }
            Some(error) => {
                return Err(format!("invalid protobuf: {}; nothing is stored", limits::shortened(&error.to_string())));
            }
            None => {}
        }
        let text = String::from_utf8(lines.text).map_err(|e| e.to_string())?;
        Ok(ImportedPage {
            text,
            format: ExpositionFormat::Protobuf,
            histograms: lines.histograms,
            exemplars: lines.exemplars,
            labels,
            at,
        })
    }

    /// The memory that [`ImportedPage::new`] takes beside copies of the body.
    pub(super) fn decoding_bytes(body: &[u8], announced: Option<ExpositionFormat>) -> usize {
        if announced == Some(ExpositionFormat::Protobuf) {
            PROTOBUF_EXPANSION * body.len() + 2 * lines_bytes_max(body)
        } else {
            0
        }
    }

    /// The memory for the text, for finding duplicates, and for the labels of its longest series.
    pub(super) fn parsing_bytes(&self) -> usize {
        let label_counts = self.text.lines().map(|line| line.bytes().filter(|byte| *byte == b'=').count());
        TEXT_COPIES * self.text.len()
            + HASH_BYTES * self.text.lines().count()
            + LABEL_BYTES * label_counts.max().unwrap_or(0)
    }

    /// Finds the first bad line.
    pub(super) fn check(&self, accepted: TimeRange) -> Result<Checked, String> {
        let mut write_bytes = 0;
        let added_bytes: usize = self.labels.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
        let mut parser = Parser::new(self.format, self.text.as_bytes());
        let mut scratch = LabelsScratch::new();
        let replaced_names = Vec::from_iter(self.labels.iter().map(|(name, _)| name));
        let mut samples = HashSet::<u64>::new();
        let mut warning = None;
        while let Some(entry) = parser.next().map_err(|e| bad_line(e.line, e))? {
            write_bytes += LINE_BYTES + TEXT_COPIES * added_bytes;
            let Entry::Series(series) = entry else { continue };
            let labels = series
                .labels(&mut scratch)
                .and_then(|()| scratch.to_labels())
                .map_err(|e| bad_line(self.line_of(&series), e))?;
            let at = series.sample.timestamp.unwrap_or(self.at);
            if !accepted.contains(at) {
                let unit = if self.format == ExpositionFormat::OpenMetrics {
                    "OpenMetrics has seconds"
                } else {
                    "timestamps are in milliseconds"
                };
                let why =
                    format!("the time {} is out of bounds ({unit}); accepted are those {accepted}", date::format(at));
                return Err(bad_line(self.line_of(&series), why));
            }
            let hash = samples.hasher().hash_one((labels.without(&replaced_names), at.0));
            if !samples.insert(hash) && warning.is_none() {
                let line = self.line_of(&series);
                warning = Some(format!("line {line} repeats a series and time; the larger value is kept"));
            }
        }
        if samples.is_empty() {
            warning = Some("the body has no samples".to_owned());
        }
        Ok(Checked { write_bytes, warning })
    }

    fn line_of(&self, series: &Series<'_>) -> usize {
        let offset = series.text().as_ptr().addr() - self.text.as_ptr().addr();
        1 + self.text.as_bytes()[..offset].iter().filter(|byte| **byte == b'\n').count()
    }

    fn labels_of(&self, series: &Series<'_>, scratch: &mut LabelsScratch) -> Result<Labels, LabelsError> {
        series.labels(scratch)?;
        let mut builder = LabelsBuilder::from_labels(&scratch.to_labels()?);
        for (name, value) in &self.labels {
            builder.set(name, value);
        }
        Ok(builder.build())
    }
}

impl SampleSource for ImportedPage {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        let mut parser = Parser::new(self.format, self.text.as_bytes());
        let mut scratch = LabelsScratch::new();
        let mut family = Family::default();
        let mut sample_count = 0;
        while let Some(entry) = parser.next().map_err(|e| e.to_string())? {
            match entry {
                Entry::Series(series) => {
                    let number = sample_count;
                    sample_count += 1;
                    let labels = self.labels_of(&series, &mut scratch).map_err(|e| e.to_string())?;
                    let Some(id) = appender.series(&labels, 1) else { continue };
                    let at = series.sample.timestamp.unwrap_or(self.at);
                    match self.histograms.binary_search_by_key(&number, |histogram| histogram.line) {
                        Ok(index) => appender.histogram(id, at.0, self.histograms[index].value.clone()),
                        Err(_) => appender.sample(id, at.0, series.sample.value),
                    }
                    let later = &self.exemplars[self.exemplars.partition_point(|(line, _)| *line < number)..];
                    let beside = later.iter().take_while(|(line, _)| *line == number).map(|(_, exemplar)| exemplar);
                    // As in a scrape, an invalid exemplar is ignored.
                    let in_line = parser.exemplar().and_then(|text| text.to_exemplar(&mut scratch).ok());
                    for exemplar in beside.chain(&in_line) {
                        appender.exemplar(id, exemplar.timestamp.unwrap_or(at).0, exemplar.value, &exemplar.labels);
                    }
                }
                Entry::Type { family: name, metric_type } => family.switch_to(name, appender).metric_type = metric_type,
                Entry::Help { family: name, text } => family.switch_to(name, appender).help = text.into_owned(),
                Entry::Unit { family: name, unit } => {
                    family.switch_to(name, appender).unit = String::from_utf8_lossy(unit).into_owned();
                }
                Entry::Comment(_) => {}
            }
        }
        family.switch_to(b"", appender);
        Ok(())
    }
}

/// The metric family whose metadata lines are being read.
#[derive(Default)]
struct Family {
    name: Vec<u8>,
    metadata: Metadata,
}

impl Family {
    /// Appends the metadata so far if `name` is another family.
    fn switch_to(&mut self, name: &[u8], appender: &mut impl Appender) -> &mut Metadata {
        if self.name != name {
            let ended = std::mem::replace(self, Family { name: name.to_vec(), metadata: Metadata::default() });
            if !ended.name.is_empty() {
                appender.metadata(&String::from_utf8_lossy(&ended.name), &ended.metadata);
            }
        }
        &mut self.metadata
    }
}

/// Each bucket of a protobuf body becomes a line with all labels.
fn lines_bytes_max(body: &[u8]) -> usize {
    16 * body.len() + (1 << 20)
}

fn bad_line(line: usize, why: impl ToString) -> String {
    format!("line {line}: {}; nothing is stored", limits::shortened(&why.to_string()))
}
