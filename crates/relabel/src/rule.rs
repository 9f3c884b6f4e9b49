//! A relabelling rule: its fields as written, their validation by Prometheus' rules, and their meaning.

use config::relabel_config::{REGEX_DEFAULT, REPLACEMENT_DEFAULT, SEPARATOR_DEFAULT};
use config::{NameValidation, RelabelAction};
use model::quote::Quoted;
use regexp::Regexp;

/// The fields of a rule in the configuration. `None` means that the field is missing. The comments say what null
/// means.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields {
    /// Null: `None`. An empty list does not count as missing. An empty name is an absent label.
    pub source_labels: Option<Vec<String>>,
    /// Missing: `;`. Null: empty.
    pub separator: Option<String>,
    /// Missing: `(.*)`, which is not the same as an explicit `(.*)`. Null: empty.
    pub regex: Option<String>,
    /// Null: 0.
    pub modulus: Option<u64>,
    /// Null: empty.
    pub target_label: Option<String>,
    /// Missing: `$1`. Null: empty.
    pub replacement: Option<String>,
    /// Missing: `replace`. Null: `Some(None)`, which is invalid.
    pub action: Option<Option<String>>,
}

/// Why a field is invalid. Prometheus reports these as YAML errors, before any [`InvalidRule`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The regular expression is invalid.
    #[error(transparent)]
    Regex(#[from] regexp::Error),
    /// The action does not exist.
    #[error("unknown relabel action {}", Quoted(.0.as_bytes()))]
    UnknownAction(String),
}

/// Why a rule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRule {
    /// The action is null.
    #[error("relabel action cannot be empty")]
    NoAction,
    /// `hashmod` without a modulus.
    #[error("relabel configuration for hashmod requires non-zero modulus")]
    NoModulus,
    /// The action requires a target label.
    #[error("relabel configuration for {0} action requires 'target_label' value")]
    NoTargetLabel(RelabelAction),
    /// The target label has an invalid name.
    #[error("{} is invalid 'target_label' for {action} action", Quoted(.name.as_bytes()))]
    TargetLabel { name: String, action: RelabelAction },
    /// The action does not support a replacement.
    #[error("'replacement' can not be set for {0} action")]
    Replacement(RelabelAction),
    /// The replacement of `labelmap` produces invalid names.
    #[error("{} is invalid 'replacement' for labelmap action", Quoted(.0.as_bytes()))]
    LabelMapReplacement(String),
    /// `keepequal` or `dropequal` with other fields.
    #[error("{0} action requires only 'source_labels' and `target_label`, and no other fields")]
    OnlySourceAndTarget(RelabelAction),
    /// `labeldrop` or `labelkeep` with other fields.
    #[error("{0} action requires only 'regex', and no other fields")]
    OnlyRegex(RelabelAction),
}

/// A parsed rule that is not validated.
#[derive(Clone, Debug)]
pub struct Draft {
    fields: Fields,
    /// `None` if the field is missing.
    regex: Option<Regexp>,
    /// `None` if the field is null.
    action: Option<RelabelAction>,
}

impl Draft {
    pub fn new(fields: Fields) -> Result<Draft, ReadError> {
        let regex = fields.regex.as_deref().map(Regexp::wrapped).transpose()?;
        let action = match &fields.action {
            None => Some(RelabelAction::Replace),
            Some(None) => None,
            Some(Some(text)) => Some(RelabelAction::parse(text).ok_or_else(|| ReadError::UnknownAction(text.clone()))?),
        };
        Ok(Draft { fields, regex, action })
    }

    /// Validates the combination of fields, in the order of Prometheus' `Config.Validate`.
    pub fn validate(self, scheme: NameValidation) -> Result<Rule, InvalidRule> {
        use RelabelAction::{
            DropEqual, HashMod, KeepEqual, LabelDrop, LabelKeep, LabelMap, Lowercase, Replace, Uppercase,
        };
        let Draft { fields, regex, action } = self;
        let action = action.ok_or(InvalidRule::NoAction)?;
        let target = fields.target_label.unwrap_or_default();
        let replacement = fields.replacement.unwrap_or_else(|| REPLACEMENT_DEFAULT.to_owned());
        let separator = fields.separator.unwrap_or_else(|| SEPARATOR_DEFAULT.to_owned());
        let modulus = fields.modulus.unwrap_or(0);
        if action == HashMod && modulus == 0 {
            return Err(InvalidRule::NoModulus);
        }
        let has_target = matches!(action, Replace | HashMod | Lowercase | Uppercase | KeepEqual | DropEqual);
        if has_target && target.is_empty() {
            return Err(InvalidRule::NoTargetLabel(action));
        }
        let target_is_valid = match action {
            Replace if has_variable(&target) => scheme.allows_label_template(&target),
            _ => scheme.allows_label_name(&target),
        };
        if has_target && action != HashMod && !target_is_valid {
            return Err(InvalidRule::TargetLabel { name: target, action });
        }
        let other_replacement = replacement != REPLACEMENT_DEFAULT;
        if matches!(action, Lowercase | Uppercase | KeepEqual | DropEqual) && other_replacement {
            return Err(InvalidRule::Replacement(action));
        }
        if action == LabelMap && !scheme.allows_label_template(&replacement) {
            return Err(InvalidRule::LabelMapReplacement(replacement));
        }
        if action == HashMod && !target_is_valid {
            return Err(InvalidRule::TargetLabel { name: target, action });
        }
        let other_fields = modulus != 0 || separator != SEPARATOR_DEFAULT || other_replacement;
        if matches!(action, KeepEqual | DropEqual) && (regex.is_some() || other_fields) {
            return Err(InvalidRule::OnlySourceAndTarget(action));
        }
        let sources_or_target = fields.source_labels.is_some() || !target.is_empty();
        if matches!(action, LabelDrop | LabelKeep) && (sources_or_target || other_fields) {
            return Err(InvalidRule::OnlyRegex(action));
        }
        let regex =
            regex.unwrap_or_else(|| Regexp::wrapped(REGEX_DEFAULT).expect("the default is a regular expression"));
        let source_labels = fields.source_labels.unwrap_or_default();
        Ok(Rule { source_labels, separator, regex, modulus, target, replacement, action, scheme })
    }
}

/// Whether a template contains a variable.
pub(crate) fn has_variable(template: &str) -> bool {
    template.contains('$')
}

/// A validated rule with its compiled expression.
#[derive(Clone, Debug)]
pub struct Rule {
    pub(crate) source_labels: Vec<String>,
    pub(crate) separator: String,
    pub(crate) regex: Regexp,
    pub(crate) modulus: u64,
    pub(crate) target: String,
    pub(crate) replacement: String,
    pub(crate) action: RelabelAction,
    pub(crate) scheme: NameValidation,
}

impl Rule {
    /// Labels whose values the rule reads.
    pub fn source_labels(&self) -> &[String] {
        &self.source_labels
    }

    /// The text between the values.
    pub fn separator(&self) -> &str {
        &self.separator
    }

    /// The regular expression as written, or the default.
    pub fn regex(&self) -> &str {
        self.regex.pattern()
    }

    /// The modulus; 0 if there is none.
    pub fn modulus(&self) -> u64 {
        self.modulus
    }

    /// The label that is set or compared with; empty if there is none.
    pub fn target_label(&self) -> &str {
        &self.target
    }

    /// The template of the new value.
    pub fn replacement(&self) -> &str {
        &self.replacement
    }

    pub fn action(&self) -> RelabelAction {
        self.action
    }

    /// Replaces `out` by the joined values of the source labels.
    pub(crate) fn join_sources<'l>(&self, get: impl Fn(&str) -> &'l str, out: &mut String) {
        out.clear();
        for (i, name) in self.source_labels.iter().enumerate() {
            if i > 0 {
                out.push_str(&self.separator);
            }
            out.push_str(get(name));
        }
    }

    /// Whether the rule may set or delete this label.
    pub fn may_change(&self, name: &str) -> bool {
        match self.action {
            RelabelAction::Keep | RelabelAction::Drop | RelabelAction::KeepEqual | RelabelAction::DropEqual => false,
            RelabelAction::Replace | RelabelAction::Lowercase | RelabelAction::Uppercase | RelabelAction::HashMod => {
                has_variable(&self.target) || self.target == name
            }
            RelabelAction::LabelMap => true,
            RelabelAction::LabelDrop => self.regex.is_match(name),
            RelabelAction::LabelKeep => !self.regex.is_match(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_validated_in_the_order_of_prometheus() {
        let error = |fields: Fields| Draft::new(fields).unwrap().validate(NameValidation::Legacy).unwrap_err();
        let action = |text: &str| Some(Some(text.to_owned()));
        let text = |text: &str| Some(text.to_owned());
        assert_eq!(error(Fields { action: Some(None), ..Fields::default() }), InvalidRule::NoAction);
        assert_eq!(error(Fields { action: action("HashMod"), ..Fields::default() }), InvalidRule::NoModulus);
        let both = Fields { action: action("keepequal"), replacement: text("x"), ..Fields::default() };
        assert_eq!(error(both.clone()), InvalidRule::NoTargetLabel(RelabelAction::KeepEqual));
        assert_eq!(
            error(Fields { target_label: text("a"), ..both }),
            InvalidRule::Replacement(RelabelAction::KeepEqual)
        );
        let with_regex =
            Fields { action: action("dropequal"), target_label: text("a"), regex: text("(.*)"), ..Fields::default() };
        assert_eq!(error(with_regex), InvalidRule::OnlySourceAndTarget(RelabelAction::DropEqual));
        let no_sources = Fields { action: action("labeldrop"), source_labels: Some(vec![]), ..Fields::default() };
        assert_eq!(error(no_sources), InvalidRule::OnlyRegex(RelabelAction::LabelDrop));
        let unknown = Draft::new(Fields { action: action("a\n"), ..Fields::default() }).unwrap_err();
        assert_eq!(unknown.to_string(), r#"unknown relabel action "a\n""#);
        // Go's case folding maps the Kelvin sign to `k`.
        assert!(Draft::new(Fields { action: action("\u{212a}EEP"), ..Fields::default() }).is_ok());
    }
}
