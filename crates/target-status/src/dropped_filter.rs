//! Selects dropped targets: by the words of `droppedSearch`, and by `droppedFilter`, the terms into which the web UI
//! parses the text of a filter.

use std::cell::OnceCell;

use model::{MatchOp, Matcher};

use crate::DroppedTarget;

/// Each term is compared with all targets, and may hold a compiled regular expression.
const TERMS_MAX: usize = 16;

/// The dropped targets that a request returns. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DroppedSelection {
    /// In lower case. A target must have each word in its pool or labels, but none that follows a minus.
    pub search: String,
    /// A JSON list of `[label, test, value, isNegated]`, or empty.
    pub terms: String,
    /// The caller needs only this many of the first matches, and the number of the others.
    pub limit: Option<usize>,
    /// Whether the first targets of a pool are those with the least labels, as in [`crate::TargetsSnapshot::united`].
    /// Otherwise they are the first that discovery lists.
    pub by_labels: bool,
}

/// Why [`DroppedSelection::terms`] are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DroppedFilterError {
    #[error("expected a JSON list of [label, test, value, isNegated]")]
    Json,
    #[error("a filter has at most {TERMS_MAX} terms")]
    TooManyTerms,
    #[error("a test is contains, prefix, equal or regex")]
    Test,
    #[error("{0}")]
    Regex(String),
}

/// A target must meet all terms. Case is ignored.
pub struct DroppedFilter(Vec<Term>);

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

impl DroppedSelection {
    /// Compiles the search and the terms.
    pub fn filter(&self) -> Result<DroppedFilter, DroppedFilterError> {
        let terms: Vec<(String, String, String, bool)> = match self.terms.as_str() {
            "" => Vec::new(),
            json => serde_json::from_str(json).map_err(|_| DroppedFilterError::Json)?,
        };
        if terms.len() > TERMS_MAX {
            return Err(DroppedFilterError::TooManyTerms);
        }
        let terms = terms.into_iter().map(|(label, test, value, is_negated)| {
            let test = match test.as_str() {
                "contains" => Test::Contains(value.to_lowercase()),
                "prefix" => Test::Prefix(value.to_lowercase()),
                "equal" => Test::Equal(value.to_lowercase()),
                "regex" => Matcher::new(&label, MatchOp::Regex, &format!("(?i){value}"))
                    .map(Test::Regex)
                    .map_err(|error| DroppedFilterError::Regex(error.to_string()))?,
                _ => return Err(DroppedFilterError::Test),
            };
            Ok(Term { label, test, is_negated })
        });
        let words = self.search.split_whitespace().map(|word| {
            let excluded = word.strip_prefix('-').filter(|rest| !rest.is_empty());
            let test = Test::Contains(excluded.unwrap_or(word).to_owned());
            Ok(Term { label: String::new(), test, is_negated: excluded.is_some() })
        });
        terms.chain(words).collect::<Result<_, _>>().map(DroppedFilter)
    }
}

impl DroppedFilter {
    pub fn matches(&self, target: &DroppedTarget) -> bool {
        let text = OnceCell::new();
        self.0.iter().all(|term| term.finds(target, &text) != term.is_negated)
    }
}

impl Term {
    /// `searchable` caches the [`searchable_text`] of the target.
    fn finds(&self, target: &DroppedTarget, searchable: &OnceCell<String>) -> bool {
        let value = || {
            if self.label.eq_ignore_ascii_case("job") {
                return Some(target.scrape_pool.as_str());
            }
            let mut labels = target.discovered_labels.iter();
            labels.find(|label| label.name.eq_ignore_ascii_case(&self.label)).map(|label| label.value)
        };
        match &self.test {
            Test::Contains(text) => searchable.get_or_init(|| searchable_text(target)).contains(text),
            Test::Prefix(prefix) => value().is_some_and(|value| value.to_lowercase().starts_with(prefix)),
            Test::Equal(text) => value().unwrap_or_default().to_lowercase() == *text,
            Test::Regex(matcher) => matcher.matches(value().unwrap_or_default()),
        }
    }
}

/// The pool and the labels, in lower case.
fn searchable_text(target: &DroppedTarget) -> String {
    let mut text = target.scrape_pool.clone();
    for label in &target.discovered_labels {
        text.extend([" ", label.name, "=", label.value]);
    }
    text.to_lowercase()
}
