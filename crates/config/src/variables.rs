//! `--config.expand-env`: replaces `%{NAME}` in the values of a parsed file, and keeps the values out of messages.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::error::TextError;
use crate::secrets::{IN_URL, without_possible_secrets, without_secrets};
use crate::yaml::Document;

/// A shorter value cannot be distinguished from the ordinary words of a message, unless it is quoted.
const DISTINCT_BYTES_MIN: usize = 6;

/// Reads an environment variable.
pub type EnvironmentLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Replaces the values of variables in messages with `%{NAME}`.
#[derive(Clone, Default)]
pub struct Mask {
    /// Each spelling of a value with its replacement. The longest comes first, because it may contain another.
    spellings: BTreeSet<(Reverse<usize>, String, String)>,
}

impl Mask {
    pub const fn new() -> Mask {
        Mask { spellings: BTreeSet::new() }
    }

    pub fn add(&mut self, name: &str, value: &str) {
        let mut insert = |text: String, masked| self.spellings.insert((Reverse(text.len()), text, masked));
        let quoted = crate::go::quote(value);
        if value.len() >= DISTINCT_BYTES_MIN && value.parse::<u32>().is_err() {
            let escaped = quoted[1..quoted.len() - 1].to_owned();
            let in_url = model::percent::escape_query(value);
            for text in
                [value.to_owned(), escaped, in_url, without_secrets(value, IN_URL), without_possible_secrets(value)]
            {
                insert(text, format!("%{{{name}}}"));
            }
        } else if !value.is_empty() {
            insert(quoted, format!("\"%{{{name}}}\""));
        }
    }

    pub fn apply(&self, text: &str) -> String {
        self.spellings.iter().fold(text.to_owned(), |text, (_, value, masked)| text.replace(value, masked))
    }

    pub(crate) fn apply_to_error(&self, error: &mut TextError) {
        match error {
            TextError::Json { text, .. } | TextError::Syntax { text, .. } | TextError::Value { text, .. } => {
                *text = self.apply(text);
            }
            TextError::Types(errors) => {
                for error in errors {
                    error.text = self.apply(&error.text);
                }
            }
        }
    }
}

impl std::fmt::Debug for Mask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Mask")
    }
}

/// Parses `text`, and expands its variables if there is a `lookup`.
pub(crate) fn parse(text: &str, lookup: Option<EnvironmentLookup<'_>>) -> Result<Document, TextError> {
    let mut doc = Document::parse(text).map_err(|e| {
        let line = text.lines().nth(e.at.line.saturating_sub(1)).unwrap_or_default();
        let advice = if lookup.is_some() && line.contains("%{") { "; put a value with %{…} in quotes" } else { "" };
        TextError::Syntax { at: e.at, text: e.text + advice }
    })?;
    if let Some(lookup) = lookup {
        doc.rewrite_values(|value| expand(value, lookup))
            .map_err(|(at, text)| TextError::Value { at, text: format!("line {}: {text}", at.line) })?;
    }
    Ok(doc)
}

/// `%%{` stands for `%{`. A `%{` before anything but the start of a name stays, as in the pattern `%{2}`.
pub(crate) fn expand(text: &str, lookup: EnvironmentLookup<'_>) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("%{") {
        out.push_str(before);
        rest = after;
        if before.ends_with('%') {
            out.push('{');
        } else if after.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
            let end = after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len());
            let name = &after[..end];
            let unclosed = || format!("expected }} after %{{{name}: a name has only letters, digits and _");
            rest = after[end..].strip_prefix('}').ok_or_else(unclosed)?;
            out += &lookup(name).ok_or_else(|| format!("the environment variable {name} is not set"))?;
        } else {
            out.push_str("%{");
        }
    }
    Ok(out + rest)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::{Config, Defaults, FileAccess, LoadError};

    fn variable(name: &str) -> Option<String> {
        let value = match name {
            "TOKEN" => "hunter2-hunter2",
            "TRICKY" => "a: [b, '%{TOKEN}'] # $TOKEN\nc",
            "NULL" => "null",
            "EMPTY" => "",
            "NUMBER" => "0100",
            "LIMIT" => "12",
            "ON" => "true",
            "EVERY" => "420s",
            _ => return None,
        };
        Some(value.to_owned())
    }

    fn load(main: &str, imported: &str, expands: bool) -> Result<Config, LoadError> {
        let outside = FileAccess {
            read: &|path| Ok(if path == Path::new("main.yml") { main } else { imported }.to_owned()),
            glob: &|pattern| vec![pattern.to_owned()],
            variable: &variable,
            expanded_variable: expands.then_some(&variable),
            working_directory: "",
        };
        crate::load("main.yml", &Defaults::default(), &outside)
    }

    #[test]
    fn a_value_is_replaced_once_and_changes_no_structure() {
        for (written, expected) in [
            ("a-%{TOKEN}-%{LIMIT}", "a-hunter2-hunter2-12"),
            ("%{TRICKY}", "a: [b, '%{TOKEN}'] # $TOKEN\nc"),
            ("%{NULL}", "null"),
            ("%{EMPTY}", ""),
            ("%{NUMBER}", "0100"),
            ("${1} %{2} %%{TOKEN} 5%", "${1} %{2} %{TOKEN} 5%"),
        ] {
            let job = format!("scrape_configs: [{{job_name: j, params: {{'%{{KEY}}': ['{written}']}}}}]");
            for (main, imported) in [(job.as_str(), ""), ("scrape_config_files: [more.yml]", job.as_str())] {
                let value = |expands| load(main, imported, expands).unwrap().scrape_configs[0].params["%{KEY}"].clone();
                assert_eq!(value(true), [expected]);
                assert_eq!(value(false), [written]);
            }
        }
        let config = load("global: {external_labels: {a: '%{TRICKY} ${LIMIT}'}}", "", true).unwrap();
        assert_eq!(config.global.external_labels.get("a"), Some("a: [b, '%{TOKEN}'] # $TOKEN\nc 12"));
    }

    #[test]
    fn values_have_the_type_of_their_field_and_the_status_shows_the_file_as_written() {
        let text = "global: {scrape_interval: '%{EVERY}'}\nscrape_configs:\n\
                    - &a {job_name: a, sample_limit: '%{LIMIT}', honor_labels: '%{ON}', metrics_path: '/%{TOKEN}',\n   \
                    basic_auth: {username: u, password: literal}, params: {<<: {api_key: [literal]}}}\n\
                    - {job_name: b, bearer_token: literal, http_headers: {X-A: {secrets: [literal]}}}\n";
        let config = load(text, "", true).unwrap();
        let job = &config.scrape_configs[0];
        assert_eq!((job.limits.samples, job.honor_labels, job.scrape_interval.0), (12, true, 420_000));
        let shown = config.to_yaml();
        assert!(shown.contains("scrape_interval: '%{EVERY}'") && shown.contains("metrics_path: /%{TOKEN}"), "{shown}");
        for hidden in ["hunter2", "literal", "12", "7m", "true"] {
            assert!(!shown.contains(hidden), "{hidden} in {shown}");
        }
    }

    #[test]
    fn errors_have_the_line_and_no_value() {
        for (field, expected) in [
            ("scheme: '%{MISSING}'", "line 3: the environment variable MISSING is not set"),
            ("scheme: '%{TOKEN:-x}'", "expected } after %{TOKEN"),
            ("scheme: %{TOKEN}", "in quotes"),
            ("sample_limit: '%{TOKEN}'", "`%{TOKEN}`"),
            ("scrape_interval: '%{TOKEN}'", "%{TOKEN}"),
            ("static_configs: [{targets: ['a/%{TOKEN}']}]", "\"a/%{TOKEN}\" is not a valid hostname"),
        ] {
            let job = format!("scrape_configs:\n- job_name: j\n  {field}\n");
            for (main, imported) in [(job.as_str(), ""), ("scrape_config_files: [more.yml]", job.as_str())] {
                let error = load(main, imported, true).unwrap_err().to_string();
                assert!(error.contains(expected) && !error.contains("hunter"), "{error}");
            }
        }
    }
}
