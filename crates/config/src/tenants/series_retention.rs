//! `retention_by_series`: a list of selectors with a retention each. The first entry that matches a series decides.

use std::cell::Cell;
use std::sync::Arc;

use model::{DurationMs, MatchOp, Matcher};

use super::read::reject;
use super::values::PositionedText;
use crate::error::{TextError, TextPosition};
use crate::yaml::record;

/// Maximum number of entries in one list. Each series of a block is compared with all of them.
const RETENTION_ENTRIES_MAX: usize = 256;
/// Maximum length of the selectors of one list. The bucket keeps their text for each tenant.
const SELECTOR_BYTES_MAX: usize = 64 << 10;
/// Maximum memory of the matchers of one list. Parsing a selector may take twice as much.
const MATCHER_BYTES_MAX: usize = 8 << 20;
/// A shorter retention probably has minutes instead of months.
const RETENTION_MIN: DurationMs = DurationMs::hours(1);

/// An entry of `retention_by_series`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesRetention {
    pub selector: String,
    /// Zero keeps the series forever.
    pub retention: DurationMs,
    pub line: usize,
    /// The line of an earlier entry that certainly matches all series of this one.
    pub hidden_by: Option<usize>,
}

#[derive(Debug, thiserror::Error)]
pub enum SelectorError {
    #[error("retention_by_series has more than {RETENTION_ENTRIES_MAX} entries, or over 64KiB of selectors")]
    TooMany,
    #[error("the patterns of retention_by_series take over 8MiB when they are compiled: simplify them")]
    TooLarge,
    #[error("match is not a valid selector: {0}")]
    Invalid(promql::ParseErrors),
    #[error("match needs a condition that a missing label fails: add one such as __name__=~\".+\"")]
    MatchesEmpty,
}

/// Parses the selectors of one list, within its limits.
#[derive(Default)]
pub struct SelectorParser {
    entries: usize,
    text_bytes: usize,
    matcher_bytes: usize,
}

impl SelectorParser {
    pub fn parse(&mut self, selector: &str) -> Result<Vec<Matcher>, SelectorError> {
        self.entries += 1;
        self.text_bytes += selector.len();
        if self.entries > RETENTION_ENTRIES_MAX || self.text_bytes > SELECTOR_BYTES_MAX {
            return Err(SelectorError::TooMany);
        }
        let parsing_bytes = Cell::new(0usize);
        let reserve = |bytes: usize| {
            parsing_bytes.set(parsing_bytes.get().saturating_add(bytes));
            parsing_bytes.get() <= 2 * MATCHER_BYTES_MAX
        };
        let matchers = promql::parse_selectors_within([selector], &reserve).map_err(SelectorError::Invalid)?.concat();
        self.matcher_bytes += matchers.iter().map(Matcher::memory).sum::<usize>();
        if self.matcher_bytes > MATCHER_BYTES_MAX {
            return Err(SelectorError::TooLarge);
        }
        // An empty variable of a template must not select everything.
        if matchers.iter().all(Matcher::matches_empty) {
            return Err(SelectorError::MatchesEmpty);
        }
        Ok(matchers)
    }
}

record! {
    pub(super) struct RawEntry as "retention_by_series" in "an entry of retention_by_series" [] {
        selector: Option<PositionedText> = "match" [];
        retention: Option<DurationMs> = "retention" [];
    }
}

/// `at` is the position of the mapping that has the list.
pub(super) fn check(raw: &[Option<RawEntry>], at: TextPosition) -> Result<Arc<[SeriesRetention]>, TextError> {
    let mut parser = SelectorParser::default();
    let mut checked: Vec<(SeriesRetention, Vec<Matcher>)> = Vec::new();
    for entry in raw {
        let Some(RawEntry { selector: Some(selector), retention: Some(retention), at }) = entry else {
            let at = entry.as_ref().map_or(at, |entry| entry.at);
            return reject(&[at], "an entry of retention_by_series needs match and retention");
        };
        if *retention != DurationMs::ZERO && *retention < RETENTION_MIN {
            return reject(&[*at], format!("a retention of {retention} is less than 1h: m means minutes, not months"));
        }
        let matchers = parser.parse(&selector.text).or_else(|e| reject(&[selector.at, *at], e.to_string()))?;
        let hides = |earlier: &[Matcher]| earlier.iter().all(|condition| implies(&matchers, condition));
        let hidden_by = checked.iter().find(|(_, earlier)| hides(earlier)).map(|(earlier, _)| earlier.line);
        let selector = selector.text.clone();
        checked.push((SeriesRetention { selector, retention: *retention, line: at.line, hidden_by }, matchers));
    }
    Ok(checked.into_iter().map(|(entry, _)| entry).collect())
}

/// Whether all series that satisfy `matchers` satisfy `condition`. Returns false in doubt.
fn implies(matchers: &[Matcher], condition: &Matcher) -> bool {
    let is_pattern = |pattern: &str| condition.op() == MatchOp::Regex && condition.value() == pattern;
    let wants_any_value = is_pattern(".+") || (condition.op() == MatchOp::NotEqual && condition.value().is_empty());
    let is_stricter = |matcher: &Matcher| {
        matcher == condition
            || (matcher.op() == MatchOp::Equal && condition.matches(matcher.value()))
            || (wants_any_value && !matcher.matches_empty())
    };
    is_pattern(".*")
        || (wants_any_value && condition.name() == model::METRIC_NAME)
        || matchers.iter().filter(|matcher| matcher.name() == condition.name()).any(is_stricter)
}

#[cfg(test)]
mod tests {
    use model::TenantId;

    use crate::tenants::parse_tenants;

    #[test]
    fn the_list_of_a_tenant_replaces_that_of_the_defaults_and_only_the_default_tenant_needs_no_enabled() {
        let lists = "defaults: {retention_by_series: [{match: all, retention: 3y}]}\n\
                     tenants: {a: , b: {retention_by_series: [{match: own, retention: 0}]}, c: {retention_by_series: []}}";
        let selectors = |enabled: bool| {
            let file = parse_tenants(&format!("enabled: {enabled}\n{lists}"), "").unwrap();
            assert!(file.has_retention_by_series());
            ["anonymous", "a", "b", "c", "unlisted"].map(|name| {
                let list = file.retention_by_series(&TenantId::new(name).unwrap());
                list.map_or("-".to_owned(), |list| list.iter().map(|entry| entry.selector.as_str()).collect())
            })
        };
        assert_eq!(selectors(true), ["all", "all", "own", "", "-"]);
        assert_eq!(selectors(false), ["all", "-", "-", "-", "-"]);
    }

    #[test]
    fn wrong_entries_are_rejected_with_their_line() {
        let long = format!("{{match: '{{a=\"{}\"}}', retention: 3d}}", "a".repeat(64 << 10));
        for (entry, expected) in [
            ("{match: '{env=dev}', retention: 3d}", "not a valid selector"),
            ("{match: 'rate(up[5m])', retention: 3d}", "not a valid selector"),
            ("{match: '{a=~\"(\"}', retention: 3d}", "not a valid selector"),
            ("{match: '', retention: 3d}", "not a valid selector"),
            ("{match: '{env=\"\"}', retention: 3d}", "a missing label fails"),
            ("{match: '{}', retention: 3d}", "a missing label fails"),
            ("{match: up, retention: 3 days}", "3 days"),
            ("{match: up, retention: -3d}", "-3d"),
            ("{match: up, retention: 6m}", "not months"),
            ("{match: up}", "needs match and retention"),
            ("{retention: 3d}", "needs match and retention"),
            ("{match: up, retension: 3d}", "retension"),
            (&long, "64KiB"),
        ] {
            let text = format!("defaults:\n  retention_by_series:\n  - {{match: a, retention: 1d}}\n  - {entry}\n");
            let error = parse_tenants(&text, "").unwrap_err();
            assert!(error.to_string().contains(expected), "{entry}: {error}");
            assert_eq!(error.at().line, 4, "{entry}");
        }
    }

    #[test]
    fn an_entry_is_hidden_if_an_earlier_one_certainly_matches_all_of_its_series() {
        for (earlier, later, is_hidden) in [
            ("up", "up", true),
            (r#"{env="dev"}"#, r#"up{env="dev"}"#, true),
            (r#"{__name__=~"slo:.+"}"#, "slo:errors", true),
            (r#"{env!=""}"#, r#"{env=~"a|b"}"#, true),
            (r#"{__name__=~".+"}"#, r#"{env="dev"}"#, true),
            (r#"up{env=~".*"}"#, "up", true),
            (r#"up{env="dev"}"#, r#"{env="dev"}"#, false),
            (r#"up{env!="dev"}"#, "up", false),
            (r#"{env=~"a|b"}"#, r#"{env=~"b|c"}"#, false),
        ] {
            let entries = [earlier, later].map(|selector| format!("  - {{match: '{selector}', retention: 1d}}\n"));
            let file = parse_tenants(&format!("defaults:\n  retention_by_series:\n{}", entries.concat()), "").unwrap();
            let list = file.retention_by_series(&TenantId::anonymous()).unwrap();
            assert_eq!((list[1].line, list[1].hidden_by), (4, is_hidden.then_some(3)), "{earlier} {later}");
            assert_eq!(file.hidden_retentions().len(), usize::from(is_hidden));
        }
    }
}
