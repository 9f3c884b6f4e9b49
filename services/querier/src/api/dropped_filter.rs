//! The parameter `droppedFilter` of `targets`: the terms into which the web UI parses the text of a filter.

use model::{MatchOp, Matcher};

use crate::DroppedTarget;

/// Each term is compared with all targets, and may hold a compiled regular expression.
const TERMS_MAX: usize = 16;

/// A target must meet all terms. Case is ignored.
pub(super) struct DroppedFilter(Vec<Term>);

struct Term {
    label: String,
    test: Test,
    is_negated: bool,
}

/// The texts are in lower case.
enum Test {
    /// Of the pool and all labels, as `pool name=value …`.
    Contains(String),
    Prefix(String),
    Equal(String),
    Regex(Matcher),
}

impl DroppedFilter {
    /// Parses a JSON list of `[label, test, value, isNegated]`.
    pub(super) fn parse(json: &[u8]) -> Result<DroppedFilter, String> {
        let terms: Vec<(String, String, String, bool)> = match json {
            [] => Vec::new(),
            _ => serde_json::from_slice(json).map_err(|_| "expected a JSON list of [label, test, value, isNegated]")?,
        };
        if terms.len() > TERMS_MAX {
            return Err(format!("a filter has at most {TERMS_MAX} terms"));
        }
        let terms = terms.into_iter().map(|(label, test, value, is_negated)| {
            let test = match test.as_str() {
                "contains" => Test::Contains(value.to_lowercase()),
                "prefix" => Test::Prefix(value.to_lowercase()),
                "equal" => Test::Equal(value.to_lowercase()),
                "regex" => Matcher::new(&label, MatchOp::Regex, &format!("(?i){value}"))
                    .map(Test::Regex)
                    .map_err(|error| error.to_string())?,
                _ => return Err("a test is contains, prefix, equal or regex".to_owned()),
            };
            Ok(Term { label, test, is_negated })
        });
        terms.collect::<Result<_, String>>().map(DroppedFilter)
    }

    pub(super) fn matches(&self, target: &DroppedTarget) -> bool {
        self.0.iter().all(|term| term.finds(target) != term.is_negated)
    }
}

impl Term {
    fn finds(&self, target: &DroppedTarget) -> bool {
        let value = if self.label.eq_ignore_ascii_case("job") {
            Some(target.scrape_pool.as_str())
        } else {
            let mut labels = target.discovered_labels.iter();
            labels.find(|label| label.name.eq_ignore_ascii_case(&self.label)).map(|label| label.value)
        };
        match &self.test {
            Test::Contains(text) => searchable_text(target).contains(text),
            Test::Prefix(prefix) => value.is_some_and(|value| value.to_lowercase().starts_with(prefix)),
            Test::Equal(text) => value.unwrap_or_default().to_lowercase() == *text,
            Test::Regex(matcher) => matcher.matches(value.unwrap_or_default()),
        }
    }
}

/// The pool and the labels, in lower case.
pub(super) fn searchable_text(target: &DroppedTarget) -> String {
    let mut text = target.scrape_pool.clone();
    for label in &target.discovered_labels {
        text.extend([" ", label.name, "=", label.value]);
    }
    text.to_lowercase()
}
