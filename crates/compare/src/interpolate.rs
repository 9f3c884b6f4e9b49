//! Replaces Grafana's variables in a query.
//!
//! Source: <https://grafana.com/docs/grafana/latest/dashboards/variables/variable-syntax/>

/// What is selected in a variable.
#[derive(Clone, Debug, Default)]
pub(crate) struct VariableSelection {
    pub(crate) values: Vec<String>,
    /// Replaces the values, without escaping.
    pub(crate) all_value: Option<String>,
    /// Whether the variable allows several values or *All*. Even a single value is then a pattern.
    pub(crate) is_multi: bool,
}

/// Returns the selection of a variable, or `None` if there is no such variable.
pub(crate) type SelectionLookup<'a> = &'a mut dyn FnMut(&str) -> Result<Option<VariableSelection>, String>;

/// Variables that refer to each other can multiply a text.
const TEXT_BYTES_MAX: usize = 1 << 20;
const PATTERN_CHARACTERS: &str = r"\^$*+?.()|[]{}";

/// Unknown variables stay as they are, such as the `$1` of `label_replace`. `default_format` is for those without a format.
pub(crate) fn interpolate(
    text: &str,
    default_format: Option<&str>,
    lookup: SelectionLookup<'_>,
) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let mut length = next.len_utf8();
        if let Some(Reference { name, format, text }) = Reference::parse(rest)
            && let Some(selection) = lookup(name)?
        {
            out += &selection.format(format.or(default_format))?;
            length = text.len();
        } else {
            out.push(next);
        }
        if out.len() > TEXT_BYTES_MAX {
            return Err("it exceeds 1 MiB with the values of its variables".to_owned());
        }
        rest = &rest[length..];
    }
    Ok(out)
}

pub(crate) fn refers_to(text: &str, variable: &str) -> bool {
    let mut references = text.char_indices().filter_map(|(index, _)| Reference::parse(&text[index..]));
    references.any(|reference| reference.name == variable)
}

/// `$name`, `${name:format}` or `[[name:format]]`.
struct Reference<'a> {
    name: &'a str,
    format: Option<&'a str>,
    text: &'a str,
}

impl Reference<'_> {
    /// Parses the start of `text`.
    fn parse(text: &str) -> Option<Reference<'_>> {
        let mut notations = [("${", "}"), ("[[", "]]"), ("$", "")].into_iter();
        let (rest, closing) = notations.find_map(|(opening, closing)| Some((text.strip_prefix(opening)?, closing)))?;
        let (name, mut rest) = split_word(rest);
        let mut format = None;
        if let Some(after_colon) = rest.strip_prefix(':').filter(|_| !closing.is_empty()) {
            let (word, after_format) = split_word(after_colon);
            format = Some(word);
            rest = after_format;
        }
        let length = text.len() - rest.strip_prefix(closing)?.len();
        (!name.is_empty()).then(|| Reference { name, format, text: &text[..length] })
    }
}

fn split_word(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

impl VariableSelection {
    pub(crate) fn single(value: impl ToString) -> VariableSelection {
        VariableSelection { values: vec![value.to_string()], ..VariableSelection::default() }
    }

    fn format(&self, format: Option<&str>) -> Result<String, String> {
        if let Some(all_value) = &self.all_value {
            return Ok(all_value.clone());
        }
        let join = |separator: &str, of_value: &dyn Fn(&str) -> String| {
            Vec::from_iter(self.values.iter().map(|value| of_value(value))).join(separator)
        };
        let enclose = |opening: &str, text: String, closing: &str| match self.values.len() {
            0 | 1 => text,
            _ => format!("{opening}{text}{closing}"),
        };
        let in_string = |value: &str| escape(value, "\\\"");
        Ok(match format {
            None if self.is_multi => enclose("(", join("|", &|value| in_string(&escape_pattern(value))), ")"),
            None => join("", &in_string),
            Some("regex") => enclose("(", join("|", &escape_pattern), ")"),
            Some("pipe") => self.values.join("|"),
            Some("raw" | "csv") => self.values.join(","),
            Some("text") => self.values.join(" + "),
            Some("glob") => enclose("{", self.values.join(","), "}"),
            Some("singlequote") => join(",", &|value| format!("'{}'", escape(value, "'"))),
            Some("doublequote") => join(",", &|value| format!("\"{}\"", escape(value, "\""))),
            Some(other) => return Err(format!("the variable format {other} is not supported")),
        })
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
            values: values.iter().map(|value| (*value).to_owned()).collect(),
            all_value: None,
            is_multi: true,
        };
        let mut lookup = |name: &str| {
            Ok(match name {
                "one" => Some(VariableSelection::single(r#"C:\"a.b""#)),
                "host" => Some(multi(&["a.b:1"])),
                "many" => Some(multi(&["a.b", "c"])),
                "all" => Some(VariableSelection { all_value: Some(".*".to_owned()), ..multi(&["a"]) }),
                _ => None,
            })
        };
        for (text, expected) in [
            ("$one", r#"C:\\\"a.b\""#),
            ("$host:(.*) ${host}x [[host]]", r"a\\.b:1:(.*) a\\.b:1x a\\.b:1"),
            ("$many $all ${all:pipe}", r"(a\\.b|c) .* .*"),
            ("${many:regex} ${many:pipe} [[many:csv]] ${many:doublequote}", r#"(a\.b|c) a.b|c a.b,c "a.b","c""#),
            ("$1 ${other} $hosts ä$ a[[1m ${many", "$1 ${other} $hosts ä$ a[[1m ${many"),
            ("${many:lucene}", "the variable format lucene is not supported"),
        ] {
            assert_eq!(interpolate(text, None, &mut lookup).unwrap_or_else(|error| error), expected);
        }
    }
}
