//! Replaces Grafana's variables in a text.
//!
//! Source: `sceneInterpolator.ts` and `formatRegistry.ts` of Grafana Scenes, and `escaping.ts` of the Prometheus data source.

use model::{TimestampMs, date};
use serde_json::Value;

use crate::reason::VariableError;
use crate::variable_options::VariableOption;

/// What is selected in a variable.
#[derive(Clone, Debug, Default)]
pub(crate) struct VariableSelection {
    pub(crate) options: Vec<VariableOption>,
    pub(crate) is_all: bool,
    /// Replaces the values, without escaping.
    pub(crate) all_value: Option<String>,
    /// Whether the variable allows several values or *All*. Even a single value is then a pattern.
    pub(crate) is_multi: bool,
}

/// The format of a reference that names none. It depends on the text around it.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    Prometheus,
    Regex,
    Glob,
}

/// Returns the selection of a variable, or `None` if there is no such variable.
pub(crate) type SelectionLookup<'a> = &'a mut dyn FnMut(&str) -> Result<Option<VariableSelection>, VariableError>;

/// Variables that refer to each other can multiply a text.
const TEXT_BYTES_MAX: usize = 1 << 20;
const PATTERN_CHARACTERS: &str = r"\^$*+?.()|[]{}";
/// Grafana's formats for URLs and other query languages.
const UNSUPPORTED_FORMATS: [&str; 8] =
    ["lucene", "distributed", "html", "percentencode", "uriencode", "sqlstring", "queryparam", "customqueryparam"];

/// An unknown variable is an error, unless it is a group of a pattern, such as the `$1` of `label_replace`.
pub(crate) fn interpolate(text: &str, format: Format, lookup: SelectionLookup<'_>) -> Result<String, VariableError> {
    let mut out = String::new();
    let mut rest = text;
    let mut is_in_string = false;
    let mut is_escaped = false;
    while let Some(next) = rest.chars().next() {
        let mut length = next.len_utf8();
        if let Some(reference) = Reference::parse(rest) {
            let Reference { name, .. } = reference;
            let is_group = || name.starts_with(|c: char| c.is_ascii_digit()) || text.contains(&format!("<{name}>"));
            match lookup(name)? {
                Some(selection) => out += &selection.format(&reference, format, is_in_string)?,
                None if is_group() => out += reference.text,
                None => return Err(VariableError::Undefined(name.to_owned())),
            }
            length = reference.text.len();
        } else {
            out.push(next);
        }
        is_in_string ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        if out.len() > TEXT_BYTES_MAX {
            return Err(VariableError::TooLong);
        }
        rest = &rest[length..];
    }
    Ok(out)
}

pub(crate) fn refers_to(text: &str, variable: &str) -> bool {
    let mut references = text.char_indices().filter_map(|(index, _)| Reference::parse(&text[index..]));
    references.any(|reference| reference.name == variable)
}

/// `$name`, `${name.field:format}` or `[[name:format]]`.
struct Reference<'a> {
    name: &'a str,
    field: Option<&'a str>,
    /// With its arguments, as in `date:seconds`.
    format: Option<&'a str>,
    text: &'a str,
}

impl<'a> Reference<'a> {
    /// Parses the start of `text`.
    fn parse(text: &'a str) -> Option<Reference<'a>> {
        let mut notations = [("${", "}"), ("[[", "]]"), ("$", "")].into_iter();
        let (rest, closing) = notations.find_map(|(opening, closing)| Some((text.strip_prefix(opening)?, closing)))?;
        let (name, mut rest) = split_at_first(rest, |c| !is_word(c));
        let mut take = |separator: char, is_end: fn(char) -> bool| {
            let (part, after) = split_at_first(rest.strip_prefix(separator)?, is_end);
            rest = after;
            Some(part)
        };
        let (field, format) = match closing {
            "}" => (take('.', |c| ":{}".contains(c)), take(':', |c| "{}".contains(c))),
            "]]" => (None, take(':', |c| !is_word(c))),
            _ => (None, None),
        };
        let length = text.len() - rest.strip_prefix(closing)?.len();
        (!name.is_empty()).then(|| Reference { name, field, format, text: &text[..length] })
    }
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn split_at_first(text: &str, is_end: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(is_end).unwrap_or(text.len()))
}

impl VariableSelection {
    pub(crate) fn single(value: &str) -> VariableSelection {
        VariableSelection { options: vec![VariableOption::new(value)], ..VariableSelection::default() }
    }

    fn format(&self, reference: &Reference<'_>, default: Format, is_in_string: bool) -> Result<String, VariableError> {
        if self.is_all && reference.format == Some("text") {
            return Ok("All".to_owned());
        }
        if let Some(all_value) = &self.all_value {
            return Ok(all_value.clone());
        }
        let values = Vec::from_iter(self.options.iter().map(|option| option.field(reference.field)));
        let join = |separator: &str, of_value: &dyn Fn(&str) -> String| {
            Vec::from_iter(values.iter().map(|value| of_value(value))).join(separator)
        };
        let enclose = |opening: &str, text: String, closing: &str| match values.len() {
            0 | 1 => text,
            _ => format!("{opening}{text}{closing}"),
        };
        let in_string = |value: &str| escape(value, "\\\"");
        let format = reference.format.map(|format| format.split_once(':').unwrap_or((format, "")));
        let unsupported = || VariableError::Format(reference.format.unwrap_or_default().to_owned());
        Ok(match (format, default) {
            (None, Format::Prometheus) if self.is_multi => {
                enclose("(", join("|", &|value| in_string(&escape_pattern(value))), ")")
            }
            // The value is PromQL, such as a whole matcher.
            (None, Format::Prometheus) if !is_in_string && values.iter().any(|value| value.contains('"')) => {
                values.concat()
            }
            (None, Format::Prometheus) => join("", &in_string),
            (None, Format::Regex) | (Some(("regex", _)), _) => enclose("(", join("|", &escape_pattern), ")"),
            (Some(("pipe", _)), _) => values.join("|"),
            (Some(("raw" | "csv", _) | ("join", "")), _) => values.join(","),
            (Some(("join", separator)), _) => values.join(separator),
            (Some(("text", _)), _) => Vec::from_iter(self.options.iter().map(|option| &*option.text)).join(" + "),
            (Some(("singlequote", _)), _) => join(",", &|value| format!("'{}'", escape(value, "'"))),
            (Some(("doublequote", _)), _) => join(",", &|value| format!("\"{}\"", escape(value, "\""))),
            (Some(("json", _)), _) if self.is_multi => Value::from(values.clone()).to_string(),
            (Some(("date", unit)), _) => format_date(&values.concat(), unit).ok_or_else(unsupported)?,
            (Some((name, _)), _) if UNSUPPORTED_FORMATS.contains(&name) => return Err(unsupported()),
            // Grafana takes a format that it does not know for `glob`.
            (None, Format::Glob) | (Some(_), _) => enclose("{", values.join(","), "}"),
        })
    }
}

fn format_date(milliseconds: &str, unit: &str) -> Option<String> {
    let at = TimestampMs(milliseconds.parse().ok()?);
    match unit {
        "ms" => Some(at.0.to_string()),
        "seconds" => Some((at.0.saturating_add(500) / 1000).to_string()),
        "" | "iso" => Some(date::format_millis(at)),
        _ => None,
    }
}

pub(crate) fn escape_pattern(text: &str) -> String {
    escape(text, PATTERN_CHARACTERS)
}

/// Puts a backslash before each of the `special` characters.
fn escape(text: &str, special: &str) -> String {
    text.chars().flat_map(|c| special.contains(c).then_some('\\').into_iter().chain([c])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_escaped_for_their_place() {
        let multi = |values: &[&str]| VariableSelection {
            options: values.iter().map(|value| VariableOption::new(value)).collect(),
            is_multi: true,
            ..VariableSelection::default()
        };
        let mut lookup = |name: &str| {
            Ok(match name {
                "one" => Some(VariableSelection::single(r#"C:\"a.b""#)),
                "matcher" => Some(VariableSelection::single(r#"job=~"a""#)),
                "to" => Some(VariableSelection::single("1700")),
                "host" => Some(multi(&["a.b:1"])),
                "many" => Some(multi(&["a.b", "c"])),
                "all" => Some(VariableSelection { is_all: true, all_value: Some(".*".to_owned()), ..multi(&["a"]) }),
                _ => None,
            })
        };
        for (text, expected) in [
            (r#""$one""#, r#""C:\\\"a.b\"""#),
            (r#"up{a="\"",$matcher}"#, r#"up{a="\"",job=~"a"}"#),
            ("$host:(.*) ${host}x [[host]]", r"a\\.b:1:(.*) a\\.b:1x a\\.b:1"),
            ("$many $all ${all:pipe} ${all:text}", r"(a\\.b|c) .* .* All"),
            ("${many:regex} ${many:pipe} [[many:csv]] ${many:doublequote}", r#"(a\.b|c) a.b|c a.b,c "a.b","c""#),
            ("${many:join:;} ${many:json} ${many:other} ${to:date:seconds}", r#"a.b;c ["a.b","c"] {a.b,c} 2"#),
            ("$1 ${pod} (?P<pod>.*) ä$ a[[1m [[:alpha:]] ${many", "$1 ${pod} (?P<pod>.*) ä$ a[[1m [[:alpha:]] ${many"),
            ("$hosts", "the variable hosts is not defined, so set it with --var"),
            ("${many:lucene}", "the variable format lucene is not supported"),
        ] {
            let found = interpolate(text, Format::Prometheus, &mut lookup);
            assert_eq!(found.unwrap_or_else(|error| error.to_string()), expected);
        }
    }
}
