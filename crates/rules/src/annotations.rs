//! Annotations that change how Narthex treats a rule. They are no keys of the rule, because Prometheus rejects unknown keys.

use model::DurationMs;

use crate::definition::{GroupDefinition, RuleDefinition};

const HOLD: &str = "narthex_hold";
const MAY_BE_EMPTY: &str = "may_be_empty";

impl RuleDefinition {
    /// Whether missing series are expected for this rule.
    pub fn may_be_empty(&self) -> bool {
        self.annotation(MAY_BE_EMPTY).and_then(parse_bool) == Some(true)
    }

    /// Whether a silent site holds the alerts. A dead man's switch must resolve then, and has no `for`.
    pub fn is_held_by_sites(&self) -> bool {
        let has_for = self.alerting().is_some_and(|alerting| alerting.for_duration > DurationMs::ZERO);
        self.annotation(HOLD).and_then(parse_bool).unwrap_or(has_for)
    }

    /// Whether the alerts are never held for senders or for a grant.
    pub fn opts_out_of_holds(&self) -> bool {
        self.annotation(HOLD).and_then(parse_bool) == Some(false)
    }

    fn annotation(&self, name: &str) -> Option<&str> {
        self.alerting()?.annotations.get(name).map(String::as_str)
    }
}

impl GroupDefinition {
    /// Describes each `narthex_hold` that has no effect.
    pub fn ignored_hold_settings(&self) -> Vec<String> {
        let mut ignored = Vec::new();
        for rule in &self.rules {
            let place = || format!("{HOLD} of rule {} in group {} has no effect", rule.name, self.name);
            if let Some(value) = rule.annotation(HOLD).filter(|value| parse_bool(value).is_none()) {
                ignored.push(format!("{}: {value:?} is neither true nor false", place()));
            }
            if rule.labels.contains_key(HOLD) {
                ignored.push(format!("{}: it is under `labels`, and belongs under `annotations`", place()));
            }
        }
        ignored
    }
}

/// The booleans of YAML 1.1, in any case. An annotation keeps the text as it is written.
fn parse_bool(text: &str) -> Option<bool> {
    let is_any = |words: [&str; 4]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_any(["true", "yes", "on", "y"]) {
        return Some(true);
    }
    is_any(["false", "no", "off", "n"]).then_some(false)
}

#[cfg(test)]
mod tests {
    use crate::{LoadOptions, load_group};

    /// Returns whether the rule opts out, and the number of warnings.
    fn check(keys: &str) -> (bool, usize) {
        let text = format!("{{name: g, rules: [{{alert: A, expr: up, {keys}}}]}}");
        let group = load_group("n", &text, &LoadOptions::default()).unwrap().0;
        (group.rules[0].opts_out_of_holds(), group.ignored_hold_settings().len())
    }

    #[test]
    fn narthex_hold_is_a_boolean_annotation_or_gets_a_warning() {
        let annotation = |value| check(&format!("annotations: {{narthex_hold: {value}}}"));
        for value in ["'false'", "false", "False", "FALSE", "no", "'No'", "off"] {
            assert_eq!(annotation(value), (true, 0), "{value}");
        }
        for value in ["true", "Yes"] {
            assert_eq!(annotation(value), (false, 0), "{value}");
        }
        for value in ["flase", "0", "''", "'{{ false }}'"] {
            assert_eq!(annotation(value), (false, 1), "{value}");
        }
        assert_eq!(check("labels: {narthex_hold: 'false'}"), (false, 1));
        assert_eq!(check("for: 1m"), (false, 0));
    }
}
