//! Parses metrics in the text format into families. Promtool uses `expfmt/text_parse.go` of prometheus/common, which is
//! the source of rules and error texts.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use config::scheme::NameValidation;
use model::METRIC_NAME;
use model::quote::Quoted;
use promql::numbers::parse_float;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Counter,
    Gauge,
    Summary,
    Untyped,
    Histogram,
    GaugeHistogram,
}

impl Type {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Type::Counter => "counter",
            Type::Gauge => "gauge",
            Type::Summary => "summary",
            Type::Untyped => "untyped",
            Type::Histogram => "histogram",
            Type::GaugeHistogram => "gauge_histogram",
        }
    }

    fn parse(text: &str) -> Option<Type> {
        let types = [Type::Counter, Type::Gauge, Type::Summary, Type::Untyped, Type::Histogram, Type::GaugeHistogram];
        let text = text.to_lowercase();
        let text = if text == "gaugehistogram" { "gauge_histogram" } else { &text };
        types.into_iter().find(|kind| kind.name() == text)
    }

    fn is_histogram(self) -> bool {
        matches!(self, Type::Histogram | Type::GaugeHistogram)
    }
}

/// The metrics with a common name.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Family {
    pub(crate) has_help: bool,
    kind: Option<Type>,
    pub(crate) metrics: Vec<Metric>,
    /// Indexes of metrics by labels, for summaries and histograms, which consist of several samples.
    by_labels: HashMap<BTreeMap<String, String>, usize>,
}

/// A sample, or all samples of a summary or histogram.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Metric {
    /// The labels, without `quantile` of summaries and `le` of histograms.
    pub(crate) labels: Vec<(String, String)>,
    /// Number of buckets or quantiles.
    pub(crate) parts: usize,
}

impl Family {
    pub(crate) fn kind(&self) -> Type {
        self.kind.unwrap_or(Type::Untyped)
    }
}

/// The part of a metric that a sample contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// A bucket, a quantile, or the value of another type.
    Value,
    Count,
    Sum,
}

/// Why parsing ended.
enum Stop {
    /// The text ends within a line.
    End,
    Error(String),
}

type Read<T> = Result<T, Stop>;

fn error<T>(text: String) -> Read<T> {
    Err(Stop::Error(text))
}

struct Parser<'t> {
    text: &'t [u8],
    at: usize,
    line: usize,
    names: NameValidation,
    families: BTreeMap<String, Family>,
}

/// Parses a text. Returns the families that have metrics.
pub(crate) fn parse(text: &[u8], names: NameValidation) -> Result<BTreeMap<String, Family>, String> {
    let mut parser = Parser { text, at: 0, line: 0, names, families: BTreeMap::new() };
    loop {
        parser.line += 1;
        parser.skip_blanks();
        if parser.at == text.len() {
            break;
        }
        parser.line().map_err(|stop| {
            let reason = match stop {
                Stop::End => "unexpected end of input stream".to_owned(),
                Stop::Error(text) => text,
            };
            format!("text format parsing error in line {}: {reason}", parser.line)
        })?;
    }
    parser.families.retain(|_, family| !family.metrics.is_empty());
    Ok(parser.families)
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

fn is_name_start(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || matches!(byte, b'_' | b'"')
}

fn quoted(text: &[u8]) -> Quoted<'_> {
    Quoted(text)
}

/// Formats a byte like Go's `%q`.
fn quoted_byte(byte: u8) -> String {
    let mut out = String::from("'");
    model::quote::write_char(&mut out, char::from(byte), '\'').expect("a String takes every write");
    out + "'"
}

fn into_text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(|e| String::from_utf8_lossy(e.as_bytes()).into_owned())
}

impl Parser<'_> {
    fn peek(&self) -> Read<u8> {
        self.text.get(self.at).copied().ok_or(Stop::End)
    }

    fn skip_blanks(&mut self) {
        while self.text.get(self.at).copied().is_some_and(is_blank) {
            self.at += 1;
        }
    }

    /// Reads the bytes before the next blank or line break. The text must not end there.
    fn word(&mut self) -> Read<&[u8]> {
        let start = self.at;
        while !is_blank(self.peek()?) && self.peek()? != b'\n' {
            self.at += 1;
        }
        Ok(&self.text[start..self.at])
    }

    fn line(&mut self) -> Read<()> {
        match self.peek()? {
            b'#' => self.comment(),
            b'\n' => {
                self.at += 1;
                Ok(())
            }
            b'{' => self.sample(None),
            _ => {
                let name = self.name(|byte| is_name_start(byte) || byte == b':', "metric")?;
                if name.is_empty() {
                    return error("invalid metric name".to_owned());
                }
                let family = self.family(name)?;
                self.skip_blanks();
                self.peek()?;
                self.sample(Some(family))
            }
        }
    }

    fn end_of_line(&mut self) -> Read<()> {
        while self.peek()? != b'\n' {
            self.at += 1;
        }
        self.at += 1;
        Ok(())
    }

    fn comment(&mut self) -> Read<()> {
        self.at += 1;
        self.skip_blanks();
        let is_help = match self.word()? {
            b"HELP" => true,
            b"TYPE" => false,
            _ => return self.end_of_line(),
        };
        self.skip_blanks();
        if self.peek()? == b'\n' {
            return self.end_of_line();
        }
        let name = self.name(|byte| is_name_start(byte) || byte == b':', "metric")?;
        if self.peek()? == b'\n' {
            return self.end_of_line();
        }
        if !is_blank(self.peek()?) {
            return error("invalid metric name in comment".to_owned());
        }
        let (name, _) = self.family(name)?;
        self.skip_blanks();
        if self.peek()? == b'\n' {
            return self.end_of_line();
        }
        if is_help { self.help(&name) } else { self.kind(&name) }
    }

    fn help(&mut self, name: &str) -> Read<()> {
        if std::mem::replace(&mut self.family_mut(name).has_help, true) {
            return error(format!("second HELP line for metric name {}", quoted(name.as_bytes())));
        }
        while self.peek()? != b'\n' {
            if self.peek()? == b'\\' {
                self.at += 1;
                self.escaped()?;
            } else {
                self.at += 1;
            }
        }
        self.end_of_line()
    }

    fn kind(&mut self, name: &str) -> Read<()> {
        let quoted_name = quoted(name.as_bytes());
        if self.family_mut(name).kind.is_some() {
            return error(format!("second TYPE line for metric name {quoted_name}, or TYPE reported after samples"));
        }
        let start = self.at;
        self.end_of_line()?;
        let word = String::from_utf8_lossy(&self.text[start..self.at - 1]).into_owned();
        match Type::parse(&word) {
            Some(kind) => self.family_mut(name).kind = Some(kind),
            None => return error(format!("unknown metric type {}", quoted(word.as_bytes()))),
        }
        Ok(())
    }

    fn family_mut(&mut self, name: &str) -> &mut Family {
        self.families.entry(name.to_owned()).or_default()
    }

    /// Reads the character after a backslash.
    fn escaped(&mut self) -> Read<u8> {
        let byte = self.peek()?;
        self.at += 1;
        match byte {
            b'\\' | b'"' => Ok(byte),
            b'n' => Ok(b'\n'),
            byte => error(format!("invalid escape sequence '\\{}'", char::from(byte))),
        }
    }

    /// Reads a name, which can be quoted. Returns an empty text if there is none.
    fn name(&mut self, starts: impl Fn(u8) -> bool, what: &str) -> Read<String> {
        let mut name = Vec::new();
        if !starts(self.peek()?) {
            return Ok(String::new());
        }
        let mut in_quotes = false;
        loop {
            let byte = self.peek()?;
            match byte {
                b'"' if in_quotes => {
                    self.at += 1;
                    self.peek()?;
                    break;
                }
                b'"' => in_quotes = true,
                b'\n' if in_quotes => {
                    return error(format!("{what} name {} contains unescaped new-line", quoted(&name)));
                }
                b'\\' if in_quotes => {
                    self.at += 1;
                    name.push(self.escaped()?);
                    continue;
                }
                byte if in_quotes || starts(byte) || byte.is_ascii_digit() => name.push(byte),
                _ => break,
            }
            self.at += 1;
        }
        Ok(into_text(name))
    }

    /// Finds the family of a metric name, and the part that its sample contains.
    fn family(&mut self, name: String) -> Read<(String, Part)> {
        if !self.names.allows_metric_name(&name) {
            return error(format!("invalid metric name {}", quoted(name.as_bytes())));
        }
        if !self.families.contains_key(&name) {
            let parts = [("_count", Part::Count), ("_sum", Part::Sum), ("_bucket", Part::Value)];
            for (suffix, part) in parts {
                let Some(base) = name.strip_suffix(suffix) else { continue };
                let kind = self.families.get(base).map(Family::kind);
                if kind.is_some_and(|kind| kind.is_histogram() || (kind == Type::Summary && part != Part::Value)) {
                    return Ok((base.to_owned(), part));
                }
            }
            self.families.insert(name.clone(), Family::default());
        }
        Ok((name, Part::Value))
    }

    /// Reads labels, value and timestamp. If `family` is `None`, the braces contain the name of the metric.
    fn sample(&mut self, mut family: Option<(String, Part)>) -> Read<()> {
        let is_named_inside = family.is_none();
        let mut metric = Metric::default();
        // Whether there is a label `le` or `quantile` that identifies a bucket or quantile.
        let mut has_part_label = false;
        if self.peek()? == b'{' {
            self.at += 1;
            loop {
                self.skip_blanks();
                if self.peek()? == b'}' {
                    self.at += 1;
                    break;
                }
                let name = self.name(is_name_start, "label")?;
                let shown = family.as_ref().map_or("", |(name, _)| name).to_owned();
                let shown = quoted(shown.as_bytes());
                if name.is_empty() {
                    return error(format!("invalid label name for metric {shown}"));
                }
                self.skip_blanks();
                let after = self.peek()?;
                if after != b'=' {
                    if !is_named_inside {
                        return error(format!("expected '=' after label name, found {}", quoted_byte(after)));
                    }
                    if family.is_some() {
                        return error(format!("multiple metric names for metric {shown}"));
                    }
                    if !matches!(after, b',' | b'}') {
                        return error(format!("unexpected end of metric name {}", quoted_byte(after)));
                    }
                    family = Some(self.family(name)?);
                } else {
                    let kind = family
                        .as_ref()
                        .map_or(Type::Untyped, |(name, _)| self.families.get(name).map_or(Type::Untyped, Family::kind));
                    has_part_label |= self.label(name, kind, &mut metric, &shown.to_string())?;
                }
                match self.peek()? {
                    b',' => self.at += 1,
                    b'}' => {}
                    _ => return Err(Stop::End),
                }
            }
            self.skip_blanks();
        }
        let Some((name, part)) = family else { return error("invalid metric name".to_owned()) };
        self.value(&name, part, metric, has_part_label)
    }

    /// Reads the rest of a label after its name. Returns whether the label identifies a bucket or quantile.
    fn label(&mut self, name: String, kind: Type, metric: &mut Metric, family: &str) -> Read<bool> {
        if name == METRIC_NAME {
            return error(format!("label name {} is reserved", quoted(name.as_bytes())));
        }
        if !self.names.allows_label_name(&name) {
            return error(format!("invalid label name {}", quoted(name.as_bytes())));
        }
        let is_part = (kind == Type::Summary && name == "quantile") || (kind.is_histogram() && name == "le");
        if !is_part && metric.labels.iter().any(|(known, _)| *known == name) {
            return error(format!("duplicate label names for metric {family}"));
        }
        self.at += 1;
        self.skip_blanks();
        let start = self.peek()?;
        if start != b'"' {
            return error(format!("expected '\"' at start of label value, found {}", quoted_byte(start)));
        }
        self.at += 1;
        let mut value = Vec::new();
        loop {
            let byte = self.peek()?;
            self.at += 1;
            match byte {
                b'"' => break,
                b'\n' => return error(format!("label value {} contains unescaped new-line", quoted(&value))),
                b'\\' => value.push(self.escaped()?),
                byte => value.push(byte),
            }
        }
        let shown = quoted(&value).to_string();
        let Ok(value) = String::from_utf8(value) else { return error(format!("invalid label value {shown}")) };
        if is_part && parse_float(&value).is_err() {
            return error(format!("expected float as value for '{name}' label, got {shown}"));
        }
        self.skip_blanks();
        if !matches!(self.peek()?, b',' | b'}') {
            return error(format!("unexpected end of label value {shown}"));
        }
        if !is_part {
            metric.labels.push((name, value));
        }
        Ok(is_part)
    }

    fn value(&mut self, name: &str, part: Part, metric: Metric, has_part_label: bool) -> Read<()> {
        let word = self.word()?.to_vec();
        let value = std::str::from_utf8(&word).ok().and_then(|word| parse_float(word).ok());
        let Some(value) = value else { return error(format!("expected float as value, got {}", quoted(&word))) };
        let family = self.family_mut(name);
        let kind = *family.kind.get_or_insert(Type::Untyped);
        if kind.is_histogram() && value < 0.0 && (part == Part::Count || has_part_label) {
            let what = if part == Part::Count { "count" } else { "bucket population" };
            return error(format!("negative {what} for histogram {}", quoted(name.as_bytes())));
        }
        if kind == Type::Summary || kind.is_histogram() {
            let labels = metric.labels.iter().cloned().collect();
            let next = family.metrics.len();
            let index = *family.by_labels.entry(labels).or_insert(next);
            if index == next {
                family.metrics.push(metric);
            }
            family.metrics[index].parts += usize::from(part == Part::Value && has_part_label);
        } else {
            family.metrics.push(metric);
        }
        if self.peek()? == b'\n' {
            return self.end_of_line();
        }
        self.skip_blanks();
        let word = self.word()?.to_vec();
        if std::str::from_utf8(&word).ok().and_then(|word| word.parse::<i64>().ok()).is_none() {
            return error(format!("expected integer as timestamp, got {}", quoted(&word)));
        }
        let start = self.at;
        self.end_of_line()?;
        let rest = &self.text[start..self.at - 1];
        if rest.is_empty() { Ok(()) } else { error(format!("spurious string after timestamp: {}", quoted(rest))) }
    }
}

/// The label names of all metrics in a family, with repetitions.
pub(crate) fn label_names(family: &Family) -> impl Iterator<Item = &str> {
    family.metrics.iter().flat_map(|metric| &metric.labels).map(|(name, _)| name.as_str())
}

/// Number of metrics with the same labels as another one, without counting one of each.
pub(crate) fn repeated(family: &Family) -> usize {
    let different: BTreeSet<_> = family.metrics.iter().map(|metric| &metric.labels).collect();
    family.metrics.len() - different.len()
}
