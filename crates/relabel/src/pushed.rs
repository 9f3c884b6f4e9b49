//! The rules of a tenant for the series that it pushes.

use config::RelabelAction;
use model::{Labels, LabelsBuilder, METRIC_NAME};

use crate::rule::has_variable;
use crate::{Rule, Verdict, process};

/// This label has the name of the tenant while the rules run, as in Mimir.
const TENANT_LABEL: &str = "__meta_tenant_id";

/// Returns the labels of a series of `tenant` after `rules`, or `None` if it is dropped.
pub fn relabel_pushed(rules: &[Rule], tenant: &str, labels: &Labels) -> Option<Labels> {
    let mut builder = LabelsBuilder::from_labels(labels);
    builder.set(TENANT_LABEL, tenant);
    (process(rules, &mut builder) == Verdict::Keep).then(|| builder.del(TENANT_LABEL).build())
}

/// A warning if one of the rules drops whatever `tenant` pushes. It finds the usual mistakes, not all such rules.
pub fn drops_all_pushed(rules: &[Rule], tenant: &str) -> Option<String> {
    let number = 1 + (0..rules.len()).find(|index| drops_all(&rules[*index], &rules[..*index], tenant))?;
    Some(format!("rule {number} of metric_relabel_configs drops every series that the tenant {tenant} pushes"))
}

fn drops_all(rule: &Rule, earlier: &[Rule], tenant: &str) -> bool {
    let is_unchanged = |name: &str| !earlier.iter().any(|rule| may_change(rule, name));
    // Labels of service discovery exist only in a scraper.
    let is_constant = |name: &String| (name.starts_with("__meta_") || name == "__address__") && is_unchanged(name);
    let matches_any_name = rule.source_labels == [METRIC_NAME] && matches!(rule.regex(), ".+" | "(.+)");
    match rule.action {
        RelabelAction::Drop if rule.regex.matches_all() || matches_any_name && is_unchanged(METRIC_NAME) => true,
        RelabelAction::Drop | RelabelAction::Keep if rule.source_labels.iter().all(is_constant) => {
            relabel_pushed(std::slice::from_ref(rule), tenant, &Labels::empty()).is_none()
        }
        _ => false,
    }
}

fn may_change(rule: &Rule, name: &str) -> bool {
    match rule.action {
        RelabelAction::Keep | RelabelAction::Drop | RelabelAction::KeepEqual | RelabelAction::DropEqual => false,
        RelabelAction::Replace | RelabelAction::HashMod | RelabelAction::Lowercase | RelabelAction::Uppercase => {
            rule.target == name || has_variable(&rule.target)
        }
        RelabelAction::LabelMap => true,
        RelabelAction::LabelDrop => rule.regex.is_match(name),
        RelabelAction::LabelKeep => !rule.regex.is_match(name),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_rule_that_no_series_can_pass_gets_a_warning() {
        for (rules, expected) in [
            ("{action: drop}", true),
            ("{action: drop, source_labels: [env]}", true),
            ("{action: drop, source_labels: [env], regex: .+}", false),
            ("{action: drop, source_labels: [__name__], regex: .+}", true),
            ("{action: keep, regex: up}", true),
            ("{action: keep, source_labels: [__name__], regex: up}", false),
            ("{action: keep, source_labels: [__meta_tenant_id], regex: shop}", false),
            ("{action: keep, source_labels: [__meta_tenant_id], regex: other}", true),
            ("{action: keep, source_labels: [__meta_pod], regex: a}", true),
            (
                "{source_labels: [pod], target_label: __meta_pod}, {action: keep, source_labels: [__meta_pod], regex: a}",
                false,
            ),
        ] {
            let file = config::tenants::parse_tenants(&format!("defaults: {{metric_relabel_configs: [{rules}]}}"), "");
            let compiled = crate::compile(&file.unwrap().tenants[&model::TenantId::anonymous()].metric_relabel_configs);
            assert_eq!(super::drops_all_pushed(&compiled.unwrap(), "shop").is_some(), expected, "{rules}");
        }
    }
}
