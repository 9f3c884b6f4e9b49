//! The lists that a tenant inherits from `defaults`. Its own list replaces them, and the key `extra_…` appends to either.

use std::sync::Arc;

/// The entries of a list in `defaults` that a tenant's own list lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OmittedDefaults {
    /// The key of the list.
    pub key: &'static str,
    /// The lines of the entries in `defaults`.
    pub lines: Vec<usize>,
}

/// A checked list of `defaults`. Tenants share it, so that its patterns are compiled once.
pub(super) struct DefaultList<T> {
    pub(super) key: &'static str,
    pub(super) entries: Arc<[T]>,
    /// The line of each entry.
    pub(super) lines: Vec<usize>,
    /// Whether two entries have the same effect.
    pub(super) is_same: fn(&T, &T) -> bool,
}

impl<T: Clone> DefaultList<T> {
    /// The list in force for a tenant, and the defaults that it lacks. An empty `own` list omits them on purpose.
    pub(super) fn for_tenant(&self, own: Option<Arc<[T]>>, extra: &[T]) -> (Arc<[T]>, Option<OmittedDefaults>) {
        let is_replaced = own.as_ref().is_some_and(|own| !own.is_empty());
        let base = own.unwrap_or_else(|| self.entries.clone());
        let list = if extra.is_empty() { base } else { base.iter().chain(extra).cloned().collect() };
        let is_omitted = |default: &T| is_replaced && !list.iter().any(|entry| (self.is_same)(entry, default));
        let omitted = self.entries.iter().zip(&self.lines).filter(|(default, _)| is_omitted(default));
        let lines: Vec<usize> = omitted.map(|(_, line)| *line).collect();
        (list, (!lines.is_empty()).then_some(OmittedDefaults { key: self.key, lines }))
    }
}

#[cfg(test)]
mod tests {
    use model::TenantId;

    use crate::tenants::parse_tenants;

    #[test]
    fn extra_entries_follow_the_defaults_and_an_own_list_names_those_that_it_lacks() {
        let rule: fn(&str) -> String = |name| format!("{{regex: {name}, action: labeldrop}}");
        let query: fn(&str) -> String = |name| format!("{{pattern: {name}, reason: {name}}}");
        for (key, entry) in [("metric_relabel_configs", rule), ("blocked_queries", query)] {
            let [a, b, c] = ["a", "b", "c"].map(entry);
            for (settings, expected, omitted) in [
                (String::new(), "ab", &[][..]),
                (format!("extra_{key}: [{c}]"), "abc", &[]),
                (format!("{key}: [{c}]"), "c", &[3, 4]),
                (format!("{key}: [{c}, {a}]"), "ca", &[4]),
                (format!("{key}: [{b}], extra_{key}: [{a}]"), "ba", &[]),
                (format!("{key}: [], extra_{key}: [{c}]"), "c", &[]),
            ] {
                let text = format!("defaults:\n  {key}:\n  - {a}\n  - {b}\ntenants: {{t: {{{settings}}}}}");
                let file = parse_tenants(&text, "").unwrap();
                let tenant = &file.tenants[&TenantId::new("t").unwrap()];
                let rules = tenant.metric_relabel_configs.iter().map(|rule| rule.regex.as_str());
                let names: String = rules.chain(tenant.blocked_queries.iter().map(|query| &*query.reason)).collect();
                let lines = Vec::from_iter(tenant.omitted_defaults.iter().flat_map(|list| list.lines.clone()));
                assert_eq!((names.as_str(), &lines[..]), (expected, omitted), "{text}");
            }
            assert!(parse_tenants(&format!("defaults: {{extra_{key}: [{a}]}}"), "").is_err());
        }
    }
}
