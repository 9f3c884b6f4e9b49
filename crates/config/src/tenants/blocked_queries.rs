//! `blocked_queries`: the queries that the API rejects. The keys `pattern`, `regex` and `reason` are Mimir's.

use std::sync::Arc;

use promql::ParseOptions;
use regexp::Regexp;

use super::inherited_lists::DefaultList;
use super::read::reject;
use super::values::PositionedText;
use crate::error::{TextError, TextPosition};
use crate::yaml::record;

/// Maximum number of entries in one list. Each query is compared with all of them.
const ENTRIES_MAX: usize = 256;
/// Maximum memory of the regular expressions of one list.
const REGEXP_BYTES_MAX: usize = 8 << 20;

/// An entry of `blocked_queries`. A query must fulfil all of its conditions.
#[derive(Clone, Debug)]
pub struct BlockedQuery {
    pattern: Option<Pattern>,
    dashboard: Option<String>,
    panel: Option<String>,
    /// Empty if the operator has given none.
    pub reason: String,
}

#[derive(Clone, Debug)]
enum Pattern {
    /// The expression as Prometheus prints it, so that its layout does not matter.
    Printed(String),
    /// As in Mimir, a regular expression also matches a query that equals its text.
    Regexp(Regexp, String),
}

/// A query of the API.
#[derive(Clone, Copy, Debug)]
pub struct IncomingQuery<'a> {
    pub text: &'a str,
    /// The expression as Prometheus prints it.
    pub printed: &'a str,
    /// The dashboard that Grafana's headers name.
    pub dashboard: Option<&'a str>,
    pub panel: Option<&'a str>,
}

impl BlockedQuery {
    pub fn matches(&self, query: IncomingQuery<'_>) -> bool {
        self.dashboard.as_deref().is_none_or(|dashboard| query.dashboard == Some(dashboard))
            && self.panel.as_deref().is_none_or(|panel| query.panel == Some(panel))
            && self.pattern.as_ref().is_none_or(|pattern| match pattern {
                Pattern::Printed(printed) => printed == query.printed,
                Pattern::Regexp(regexp, text) => [query.text.trim(), query.printed]
                    .iter()
                    .any(|requested| requested == text || regexp.is_match(requested)),
            })
    }

    fn has_same_conditions(&self, other: &BlockedQuery) -> bool {
        let is_same_pattern = match (&self.pattern, &other.pattern) {
            (Some(Pattern::Printed(a)), Some(Pattern::Printed(b)))
            | (Some(Pattern::Regexp(_, a)), Some(Pattern::Regexp(_, b))) => a == b,
            (a, b) => a.is_none() && b.is_none(),
        };
        is_same_pattern && self.dashboard == other.dashboard && self.panel == other.panel
    }
}

record! {
    pub(super) struct RawBlockedQuery as "blocked_queries" in "an entry of blocked_queries" [] {
        pattern: Option<PositionedText> = "pattern" [];
        regex: bool = "regex" [];
        dashboard: Option<PositionedText> = "dashboard" [];
        panel: Option<PositionedText> = "panel" [];
        reason: String = "reason" [];
    }
}

/// `at` is the position of the mapping that has the list.
pub(super) fn check(raw: &[Option<RawBlockedQuery>], at: TextPosition) -> Result<Arc<[BlockedQuery]>, TextError> {
    let mut checked = Vec::new();
    let mut regexp_bytes = 0;
    for entry in raw {
        let Some(entry) = entry.as_ref().filter(|entry| entry.pattern.is_some() || entry.dashboard.is_some()) else {
            let at = entry.as_ref().map_or(at, |entry| entry.at);
            return reject(&[at], "an entry of blocked_queries needs pattern or dashboard");
        };
        let query = entry.check()?;
        if let Some(Pattern::Regexp(regexp, _)) = &query.pattern {
            regexp_bytes += regexp.memory();
        }
        if checked.len() == ENTRIES_MAX || regexp_bytes > REGEXP_BYTES_MAX {
            let text =
                format!("blocked_queries has more than {ENTRIES_MAX} entries, or over 8MiB of compiled patterns");
            return reject(&[entry.at], text);
        }
        checked.push(query);
    }
    Ok(checked.into())
}

/// Like [`check`], for the list of `defaults`.
pub(super) fn check_defaults(
    raw: &[Option<RawBlockedQuery>],
    at: TextPosition,
) -> Result<DefaultList<BlockedQuery>, TextError> {
    Ok(DefaultList {
        key: "blocked_queries",
        entries: check(raw, at)?,
        lines: raw.iter().flatten().map(|entry| entry.at.line).collect(),
        is_same: BlockedQuery::has_same_conditions,
    })
}

impl RawBlockedQuery {
    fn check(&self) -> Result<BlockedQuery, TextError> {
        let condition = |value: &Option<PositionedText>| match value.as_ref().map(|value| value.text.trim()) {
            Some("") => reject(&[self.at], "pattern, dashboard and panel of blocked_queries cannot be empty"),
            text => Ok(text.map(str::to_owned)),
        };
        if self.panel.is_some() && self.dashboard.is_none() {
            return reject(&[self.at], "panel needs dashboard: each dashboard numbers its own panels");
        }
        let pattern = condition(&self.pattern)?.map(|text| match self.regex {
            true => Regexp::matcher(&text)
                .map(|regexp| Pattern::Regexp(regexp, text))
                .map_err(|e| format!("pattern is not valid: {e}")),
            false => promql::parse_expr(&text, &ParseOptions::ALL)
                .map(|expr| Pattern::Printed(expr.to_string()))
                .map_err(|e| format!("pattern is no query, and a regular expression needs `regex: true`: {e}")),
        });
        Ok(BlockedQuery {
            pattern: pattern.transpose().or_else(|text| reject(&[self.at], text))?,
            dashboard: condition(&self.dashboard)?,
            panel: condition(&self.panel)?,
            reason: self.reason.trim().to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use model::TenantId;

    use super::*;
    use crate::tenants::parse_tenants;

    #[test]
    fn an_entry_matches_if_all_of_its_conditions_do() {
        for (entry, text, origin, expected) in [
            ("pattern: 'sum(rate(x[60s]))by(a)'", "sum by (a) (\n rate(x[1m]))", None, true),
            ("pattern: x", "x + 1", None, false),
            ("pattern: '.*x.*', regex: true", "1 +\n x\n + 2", None, true),
            ("pattern: 'x \\+ 1', regex: true", "x+1", None, true),
            ("pattern: x, regex: true", "x + 1", None, false),
            ("dashboard: d", "x", Some(("d", "1")), true),
            ("dashboard: d", "x", None, false),
            ("pattern: 'rate(x[5m])', regex: true", "rate(x[5m])", None, true),
            ("dashboard: d, panel: 2", "x", Some(("d", "2")), true),
            ("dashboard: d, panel: 2", "x", Some(("d", "1")), false),
            ("dashboard: d, pattern: y", "x", Some(("d", "1")), false),
        ] {
            let file = parse_tenants(&format!("defaults: {{blocked_queries: [{{{entry}}}]}}"), "").unwrap();
            let printed = &promql::parse_expr(text, &ParseOptions::ALL).unwrap().to_string();
            let (dashboard, panel) = origin.unzip();
            let query = IncomingQuery { text, printed, dashboard, panel };
            assert_eq!(file.blocked_queries(&TenantId::anonymous())[0].matches(query), expected, "{entry}: {text}");
        }
    }

    #[test]
    fn the_blocked_queries_of_a_tenant_replace_the_defaults() {
        let lists = "defaults: {blocked_queries: [{pattern: x, reason: all}]}\n\
                     tenants: {a: , b: {blocked_queries: [{pattern: x, reason: own}]}, c: {blocked_queries: []}}";
        let reasons = |enabled: bool| {
            let file = parse_tenants(&format!("enabled: {enabled}\n{lists}"), "").unwrap();
            ["anonymous", "a", "b", "c"].map(|name| {
                let list = file.blocked_queries(&TenantId::new(name).unwrap());
                String::from_iter(list.iter().map(|entry| entry.reason.as_str()))
            })
        };
        assert_eq!(reasons(true), ["all", "all", "own", ""]);
        assert_eq!(reasons(false), ["all", "", "", ""]);
    }

    #[test]
    fn wrong_blocked_queries_are_rejected_with_their_line() {
        let many = format!("{}{{pattern: x}}", "{pattern: x}, ".repeat(ENTRIES_MAX));
        for (entry, expected) in [
            ("{reason: x}", "needs pattern or dashboard"),
            ("{pattern: '.*x.*'}", "regex: true"),
            ("{pattern: '(', regex: true}", "not valid"),
            ("{pattern: x, dashboard: ''}", "cannot be empty"),
            ("{pattern: x, panel: 1}", "panel needs dashboard"),
            ("{patern: x}", "did you mean pattern"),
            (&many, "more than 256 entries"),
        ] {
            let error = parse_tenants(&format!("defaults:\n  blocked_queries:\n    [{entry}]\n"), "").unwrap_err();
            assert!(error.to_string().contains(expected) && error.at().line == 3, "{entry}: {error}");
        }
    }
}
