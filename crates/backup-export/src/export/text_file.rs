//! CSV and OpenMetrics: a line for each sample, which begins with its series.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use model::{Labels, METRIC_NAME, TimestampMs, date, is_legacy_label_name, is_legacy_metric_name};

use crate::export::floats::{ChunkFloats, FloatFile};

const BUFFER_BYTES: usize = 256 << 10;
const CSV_COLUMNS: [&str; 4] = ["name", "labels", "time", "value"];

pub(crate) struct TextFile {
    out: BufWriter<File>,
    syntax: Syntax,
    /// The series of the last line, and its text.
    labels: Option<Labels>,
    series: Vec<u8>,
    line: Vec<u8>,
}

enum Syntax {
    /// CSV, with the names of the labels that have their own columns.
    Csv(Vec<String>),
    OpenMetrics,
}

impl TextFile {
    pub(crate) fn csv(path: &Path, labels: &[String]) -> io::Result<TextFile> {
        let mut file = TextFile::create(path, Syntax::Csv(labels.to_vec()))?;
        let heading = |name: &String| {
            if CSV_COLUMNS.contains(&name.as_str()) { format!("label_{name}") } else { without_formula(name) }
        };
        let headings = CSV_COLUMNS[..2].iter().map(|name| (*name).to_owned()).chain(labels.iter().map(heading));
        file.out.write_all(&csv_cells(headings)?)?;
        writeln!(file.out, "{}", CSV_COLUMNS[2..].join(","))?;
        Ok(file)
    }

    pub(crate) fn openmetrics(path: &Path) -> io::Result<TextFile> {
        TextFile::create(path, Syntax::OpenMetrics)
    }

    fn create(path: &Path, syntax: Syntax) -> io::Result<TextFile> {
        let out = BufWriter::with_capacity(BUFFER_BYTES, File::create(path)?);
        Ok(TextFile { out, syntax, labels: None, series: Vec::new(), line: Vec::new() })
    }
}

impl FloatFile for TextFile {
    fn add(&mut self, labels: &Labels, floats: &ChunkFloats) -> io::Result<()> {
        if self.labels.as_ref() != Some(labels) {
            self.labels = Some(labels.clone());
            self.series = match &self.syntax {
                Syntax::Csv(columns) => csv_series(labels, columns)?,
                Syntax::OpenMetrics => openmetrics_series(labels).into_bytes(),
            };
        }
        let line = &mut self.line;
        for (at, value) in floats.times.iter().zip(&floats.values) {
            line.clone_from(&self.series);
            match self.syntax {
                Syntax::Csv(_) => {
                    put_date(line, *at);
                    line.push(b',');
                    // A spreadsheet takes a plus for the start of a formula.
                    if *value == f64::INFINITY { line.extend_from_slice(b"Inf") } else { put_float(line, *value) }
                }
                Syntax::OpenMetrics => {
                    put_float(line, *value);
                    line.push(b' ');
                    put_seconds(line, *at);
                }
            }
            line.push(b'\n');
            self.out.write_all(line)?;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> io::Result<()> {
        if let Syntax::OpenMetrics = self.syntax {
            self.out.write_all(b"# EOF\n")?;
        }
        self.out.into_inner()?.sync_all()
    }
}

fn csv_series(labels: &Labels, columns: &[String]) -> io::Result<Vec<u8>> {
    let cell = |name: &str| without_formula(labels.get(name).unwrap_or_default());
    let mut object = Vec::new();
    json::put_labels(&mut object, &labels.without_metric_name());
    // Escaping semicolons does not change the JSON object. Tabs and line breaks are escaped already.
    let object = String::from_utf8_lossy(&object).replace(';', "\\u003b");
    let mut line = csv_cells([cell(METRIC_NAME), object].into_iter())?;
    // Always quote the values, so that a spreadsheet can be set to keep `1.10` and `007` as text.
    for name in columns {
        write!(line, "\"{}\",", cell(name).replace('"', "\"\""))?;
    }
    Ok(line)
}

/// Each cell is followed by a comma.
fn csv_cells(cells: impl Iterator<Item = String>) -> io::Result<Vec<u8>> {
    let mut writer = csv::WriterBuilder::new().buffer_capacity(256).from_writer(Vec::new());
    writer.write_record(cells)?;
    let mut line = writer.into_inner().map_err(csv::IntoInnerError::into_error)?;
    line.pop();
    line.push(b',');
    Ok(line)
}

/// Labels come from targets. An apostrophe keeps a spreadsheet from running one as a formula. Spreadsheets also begin a
/// cell after a tab, a line break or, in many countries, a semicolon.
fn without_formula(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for cell in text.split_inclusive([';', '\t', '\r', '\n']) {
        if cell.trim_start_matches(|c: char| c.is_whitespace() || c == '"').starts_with(['=', '+', '-', '@']) {
            out.push('\'');
        }
        out.push_str(cell);
    }
    out
}

fn openmetrics_series(labels: &Labels) -> String {
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"));
    let mut name = labels.metric_name().unwrap_or_default();
    let mut inner = Vec::new();
    if !is_legacy_metric_name(name) {
        inner.push(quoted(std::mem::take(&mut name)));
    }
    for label in labels.iter().filter(|label| label.name != METRIC_NAME) {
        let name = if is_legacy_label_name(label.name) { label.name.to_owned() } else { quoted(label.name) };
        inner.push(format!("{name}={}", quoted(label.value)));
    }
    if inner.is_empty() { format!("{name} ") } else { format!("{name}{{{}}} ", inner.join(",")) }
}

/// Writes a float with the fewest digits that parse to the same number.
fn put_float(out: &mut Vec<u8>, value: f64) {
    let quote = out.len();
    json::put_value(out, value);
    out.pop();
    out.remove(quote);
}

/// Writes a time, always with three decimals: pandas takes the format of a column from its first row.
fn put_date(out: &mut Vec<u8>, at: i64) {
    out.extend_from_slice(date::format_millis(TimestampMs(at)).as_bytes());
}

/// Prometheus multiplies the seconds as a float and cuts off the rest. Where that would lose a millisecond, a tenth of
/// one is added.
#[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "as Prometheus")]
fn put_seconds(out: &mut Vec<u8>, at: i64) {
    json::put_timestamp(out, TimestampMs(at));
    if (at as f64 / 1000.0 * 1000.0) as i64 != at {
        out.push(b'1');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_never_becomes_a_formula() {
        for (text, expected) in
            [("a=1", "a=1"), ("=1", "'=1"), (" \"@a", "' \"@a"), ("a;+1\t-2\n=3", "a;'+1\t'-2\n'=3"), ("", "")]
        {
            assert_eq!(without_formula(text), expected);
        }
    }

    #[test]
    fn prometheus_reads_each_millisecond_back() {
        for at in (-2000..2000).chain(1_080_000_000_000..1_080_000_002_000).chain(2_150_000_000_000..2_150_000_002_000)
        {
            let mut text = Vec::new();
            put_seconds(&mut text, at);
            let ms = str::from_utf8(&text).unwrap().parse::<f64>().unwrap() * 1000.0;
            assert_eq!((ms as i64, ms.round() as i64), (at, at));
        }
    }
}
