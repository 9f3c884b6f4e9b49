//! Translates the names of metrics, units and attributes, by the `translation_strategy`.

use config::OtlpConfig;

use crate::error::{Excerpt, Invalid};
use crate::message::{Metric, MetricDataKind};

/// Appends the label name for the key of an attribute.
pub(crate) fn put_label_name(out: &mut Vec<u8>, key: &[u8], config: &OtlpConfig) -> Result<(), Invalid> {
    let start = out.len();
    let is_blank = |name: &[u8]| name.iter().all(|b| *b == b'_');
    if key.is_empty() {
        return Err(Invalid::EmptyLabelName);
    }
    if !config.escapes_names {
        out.extend_from_slice(key);
        return if is_blank(key) { Err(Invalid::OnlyUnderscores(Excerpt::new(key))) } else { Ok(()) };
    }
    let escaped = |b: &u8| if b.is_ascii_alphanumeric() { *b } else { b'_' };
    if !config.keeps_multiple_underscores {
        let reserved = key.strip_prefix(b"__").and_then(|rest| rest.strip_suffix(b"__"));
        let fence: &[u8] = if reserved.is_some() { b"__" } else { b"" };
        out.extend_from_slice(fence);
        let mut last = 0;
        let characters = reserved.unwrap_or(key).iter().map(escaped);
        out.extend(characters.filter(|b| std::mem::replace(&mut last, *b) != b'_' || *b != b'_'));
        out.extend_from_slice(fence);
    } else if key.is_ascii() {
        out.extend(key.iter().map(escaped));
    } else {
        // One underscore for each character.
        out.extend(key.iter().filter(|b| **b & 0xc0 != 0x80).map(escaped));
    }
    let prefix: &[u8] = match &out[start..] {
        [b'0'..=b'9', ..] => b"key_",
        [b'_', rest @ ..] if config.prefixes_underscore && rest.first() != Some(&b'_') => b"key",
        name if is_blank(name) => return Err(Invalid::LabelName(Excerpt::new(key), Excerpt::new(name))),
        _ => return Ok(()),
    };
    out.splice(start..start, prefix.iter().copied());
    Ok(())
}

/// The name and unit of a metric. Its buffers are reused for the next one.
#[derive(Default)]
pub(crate) struct MetricNaming {
    pub(crate) name: String,
    /// The unit for metadata, such as `bytes_per_second`.
    pub(crate) unit: String,
    /// Its parts: `bytes` and `per_second`.
    main: String,
    per: String,
}

impl MetricNaming {
    pub(crate) fn translate(&mut self, metric: &Metric<'_>, config: &OtlpConfig) -> Result<(), Invalid> {
        let name = String::from_utf8_lossy(metric.name);
        let unit = String::from_utf8_lossy(metric.unit);
        let is_ratio = metric.kind == Some(MetricDataKind::Gauge) && unit == "1";
        let last_word = if metric.is_monotonic { Some("total") } else { is_ratio.then_some("ratio") };
        self.translate_unit(&unit);
        self.name.clear();
        match (config.escapes_names, config.adds_suffixes) {
            (true, true) => self.escape_with_suffixes(&name, last_word),
            (true, false) => put_words(&mut self.name, name.split(|c| !is_name_character(c) && c != '_')),
            (false, true) => self.keep_with_suffixes(&name, &unit, last_word),
            (false, false) => self.name.push_str(&name),
        }
        if self.name.is_empty() {
            return Err(Invalid::EmptyMetricName(Excerpt::new(metric.name)));
        }
        if self.name != name && self.name.bytes().all(|b| b == b'_') {
            return Err(Invalid::MetricName(Excerpt::new(metric.name), Excerpt::new(self.name.as_bytes())));
        }
        Ok(())
    }

    /// The value of `__unit__`. As Prometheus: the unit is translated a second time, so `_s` becomes `seconds`.
    pub(crate) fn unit_label(&self) -> &str {
        split_unit(&self.unit).0
    }

    fn translate_unit(&mut self, unit: &str) {
        let (main, per) = split_unit(unit);
        set_escaped(&mut self.main, "", main);
        set_escaped(&mut self.per, if per.is_empty() { "" } else { "per_" }, per);
        self.unit.clear();
        self.unit.push_str(&self.main);
        if !self.main.is_empty() && !self.per.is_empty() {
            self.unit.push('_');
        }
        self.unit.push_str(&self.per);
        if self.unit.ends_with('_') {
            self.unit.pop();
        }
    }

    fn escape_with_suffixes(&mut self, name: &str, last_word: Option<&str>) {
        let words = || name.split(|c| !is_name_character(c));
        let per = if self.per == "per_" { "" } else { self.per.trim_end_matches('_') };
        let main = if words().any(|word| word == self.main) { "" } else { self.main.as_str() };
        let main = if per.is_empty() { main } else { main.trim_end_matches('_') };
        put_words(&mut self.name, words().chain([main, per]).filter(|word| Some(*word) != last_word).chain(last_word));
    }

    fn keep_with_suffixes(&mut self, name: &str, unit: &str, last_word: Option<&str>) {
        let (main, per) = split_unit(unit);
        let per = if per.is_empty() { String::new() } else { format!("per_{per}") };
        let stem = without_word(without_word(name, last_word.unwrap_or("")), &per);
        self.name.push_str(stem);
        let main = if stem.ends_with(main) { "" } else { main };
        for word in [main, &per].into_iter().chain(last_word).filter(|word| !word.is_empty()) {
            self.name.push('_');
            self.name.push_str(word);
        }
    }
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == ':'
}

/// Joins the words that are not empty to a name, which does not begin with a digit.
fn put_words<'a>(out: &mut String, words: impl Iterator<Item = &'a str>) {
    for word in words.filter(|word| !word.is_empty()) {
        if !out.is_empty() || word.starts_with(|c: char| c.is_ascii_digit()) {
            out.push('_');
        }
        out.push_str(word);
    }
}

/// Removes a last word and the character before it, unless nothing would be left.
fn without_word<'a>(name: &'a str, word: &str) -> &'a str {
    match name.strip_suffix(word) {
        Some(rest) if !word.is_empty() && rest.len() > 1 => &rest[..rest.floor_char_boundary(rest.len() - 1)],
        _ => name,
    }
}

/// Sets `out` to both texts, with one underscore for each run of other characters, and none at the beginning.
fn set_escaped(out: &mut String, prefix: &str, unit: &str) {
    out.clear();
    out.push_str(prefix);
    for c in unit.chars() {
        if is_name_character(c) {
            out.push(c);
        } else if !out.is_empty() && !out.ends_with('_') {
            out.push('_');
        }
    }
}

/// Turns `By/s` into `bytes` and `second`. Parts in braces, such as `{request}`, are comments.
fn split_unit(unit: &str) -> (&str, &str) {
    let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
    let [main, per] = [main, per].map(|part| if part.contains(['{', '}']) { "" } else { part.trim() });
    let word = |table: &[(&str, &'static str)], part: &str| table.iter().find(|row| row.0 == part).map(|row| row.1);
    (word(UNITS, main).unwrap_or(main), word(PERIODS, per).unwrap_or(per))
}

/// Symbols of UCUM.
const UNITS: &[(&str, &str)] = &[
    ("s", "seconds"),
    ("By", "bytes"),
    ("1", ""),
    ("ms", "milliseconds"),
    ("us", "microseconds"),
    ("ns", "nanoseconds"),
    ("min", "minutes"),
    ("h", "hours"),
    ("d", "days"),
    ("KiBy", "kibibytes"),
    ("MiBy", "mebibytes"),
    ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"),
    ("KBy", "kilobytes"),
    ("MBy", "megabytes"),
    ("GBy", "gigabytes"),
    ("TBy", "terabytes"),
    ("%", "percent"),
    ("A", "amperes"),
    ("Cel", "celsius"),
    ("Hz", "hertz"),
    ("J", "joules"),
    ("V", "volts"),
    ("W", "watts"),
    ("g", "grams"),
    ("m", "meters"),
];

/// Symbols behind a slash.
const PERIODS: &[(&str, &str)] =
    &[("s", "second"), ("m", "minute"), ("h", "hour"), ("d", "day"), ("w", "week"), ("mo", "month"), ("y", "year")];
