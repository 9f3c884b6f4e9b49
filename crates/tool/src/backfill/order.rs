//! The order in which recording rules depend on each other, across groups and files.

use model::{METRIC_NAME, MatchOp, Matcher};
use rules::{GroupDefinition, RuleDefinition};

pub(super) type GroupRule<'a> = (&'a GroupDefinition, &'a RuleDefinition);

/// Divides the recording rules into levels. A rule reads only the rules of earlier levels.
pub(super) fn levels(groups: &[GroupDefinition]) -> Result<Vec<Vec<GroupRule<'_>>>, String> {
    let all = groups.iter().flat_map(|group| group.rules.iter().map(move |rule| (group, rule)));
    let mut pending = Vec::from_iter(all.filter(|(_, rule)| rule.alerting().is_none()));
    if pending.is_empty() {
        return Err("the files have no recording rule".to_owned());
    }
    let mut levels = Vec::new();
    while !pending.is_empty() {
        let waits = |(_, rule): &GroupRule<'_>| pending.iter().any(|(_, other)| reads(rule, other));
        let (waiting, ready): (Vec<_>, Vec<_>) = pending.iter().copied().partition(waits);
        if ready.is_empty() {
            let names = Vec::from_iter(waiting.iter().map(|(_, rule)| rule.name.as_str())).join(", ");
            return Err(format!("these rules read their own results, or rules that do; leave them out: {names}"));
        }
        levels.push(ready);
        pending = waiting;
    }
    Ok(levels)
}

/// Whether a selector names the metric of `other`, and accepts its labels. A pattern such as `{__name__=~".+"}` does
/// not make a rule read itself.
fn reads(rule: &RuleDefinition, other: &RuleDefinition) -> bool {
    let is_other = !std::ptr::eq(rule, other);
    let is_name = |matcher: &Matcher| matcher.name() == METRIC_NAME && (is_other || matcher.op() == MatchOp::Equal);
    let accepts = |matcher: &Matcher| match matcher.name() {
        METRIC_NAME => matcher.matches(&other.name),
        label => other.labels.get(label).is_none_or(|value| matcher.matches(value)),
    };
    rule.expr
        .selectors()
        .iter()
        .any(|selector| selector.matchers.iter().any(is_name) && selector.matchers.iter().all(accepts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_follow_those_that_they_read() {
        let cycle = "these rules read their own results, or rules that do; leave them out:";
        for (rules, expected) in [
            ("{record: c, expr: a + b}, {record: b, expr: a}, {record: a, expr: x}, {record: d, expr: x}", "ad b c"),
            ("{record: a, expr: 'a{k=\"1\"}', labels: {k: 2}}, {record: a, expr: x, labels: {k: 1}}", "a a"),
            ("{record: n, expr: 'count({__name__=~\".+\"})'}, {record: a, expr: '{job=\"j\"}'}", "a n"),
            ("{record: a, expr: b}, {record: b, expr: a}, {record: c, expr: x}", &format!("{cycle} a, b")),
            ("{record: a, expr: x or a}", &format!("{cycle} a")),
            ("{alert: A, expr: x}", "the files have no recording rule"),
        ] {
            let text = format!("groups: [{{name: g, rules: [{rules}]}}]");
            let groups = rules::load("r.yml", &text, &rules::LoadOptions::default()).unwrap().groups;
            let names =
                |level: &Vec<GroupRule<'_>>| String::from_iter(level.iter().map(|(_, rule)| rule.name.as_str()));
            let found = levels(&groups).map_or_else(|e| e, |levels| Vec::from_iter(levels.iter().map(names)).join(" "));
            assert_eq!(found, expected);
        }
    }
}
