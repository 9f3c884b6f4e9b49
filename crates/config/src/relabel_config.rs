//! A relabelling rule, as written and validated. The crate `relabel` applies it to labels. Source:
//! `model/relabel/relabel.go`.

use std::fmt;

use regexp::Regexp;

use crate::go;
use crate::raw::text::{LabelName, MaybeList};
use crate::scheme::NameValidation;
use crate::yaml::decode::Uint64;
use crate::yaml::record::Paths;
use crate::yaml::scalar::Scalar;
use crate::yaml::{Decode, Decoder, Encode, Fail, NodeId, OutputValue, RecordRejection, record, reject_at};

/// The default of `regex`.
pub const REGEX_DEFAULT: &str = "(.*)";
/// The default of `separator`.
pub const SEPARATOR_DEFAULT: &str = ";";
/// The default of `replacement`.
pub const REPLACEMENT_DEFAULT: &str = "$1";

/// The action of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RelabelAction {
    /// Sets the target label to the replacement. Both can refer to groups of the match.
    Replace,
    /// Drops the set unless the sources match.
    Keep,
    /// Drops the set if the sources match.
    Drop,
    /// Drops the set unless the sources equal the target label.
    KeepEqual,
    /// Drops the set if the sources equal the target label.
    DropEqual,
    /// Sets the target label to the MD5 of the sources modulo `modulus`.
    HashMod,
    /// Copies labels with matching names to the names given by the replacement.
    LabelMap,
    /// Deletes labels with matching names.
    LabelDrop,
    /// Deletes labels without matching names.
    LabelKeep,
    /// Sets the target label to the sources in lower case.
    Lowercase,
    /// Sets the target label to the sources in upper case.
    Uppercase,
}

impl RelabelAction {
    pub const ALL: [RelabelAction; 11] = [
        RelabelAction::Replace,
        RelabelAction::Keep,
        RelabelAction::Drop,
        RelabelAction::KeepEqual,
        RelabelAction::DropEqual,
        RelabelAction::HashMod,
        RelabelAction::LabelMap,
        RelabelAction::LabelDrop,
        RelabelAction::LabelKeep,
        RelabelAction::Lowercase,
        RelabelAction::Uppercase,
    ];

    /// The name in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            RelabelAction::Replace => "replace",
            RelabelAction::Keep => "keep",
            RelabelAction::Drop => "drop",
            RelabelAction::KeepEqual => "keepequal",
            RelabelAction::DropEqual => "dropequal",
            RelabelAction::HashMod => "hashmod",
            RelabelAction::LabelMap => "labelmap",
            RelabelAction::LabelDrop => "labeldrop",
            RelabelAction::LabelKeep => "labelkeep",
            RelabelAction::Lowercase => "lowercase",
            RelabelAction::Uppercase => "uppercase",
        }
    }

    /// Finds an action by name, ignoring case.
    pub fn parse(text: &str) -> Option<RelabelAction> {
        let lower = text.to_lowercase();
        RelabelAction::ALL.into_iter().find(|a| a.as_str() == lower)
    }

    /// Whether the action writes to `target_label` or compares with it.
    fn needs_target(self) -> bool {
        matches!(self, RelabelAction::Replace | RelabelAction::HashMod) || self.ignores_replacement()
    }

    /// Whether the action uses the joined source values and `target_label`, but not `replacement`.
    fn ignores_replacement(self) -> bool {
        matches!(
            self,
            RelabelAction::Lowercase | RelabelAction::Uppercase | RelabelAction::KeepEqual | RelabelAction::DropEqual
        )
    }
}

impl fmt::Display for RelabelAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A valid rule.
#[derive(Clone, Debug, PartialEq)]
pub struct RelabelConfig {
    /// The labels whose values are joined.
    pub source_labels: Vec<String>,
    /// The text between the joined values.
    pub separator: String,
    /// The regular expression as written, without anchors. `Regexp::wrapped` accepts it.
    pub regex: String,
    /// The modulus of `hashmod`. It is not 0 for that action.
    pub modulus: u64,
    /// The label that is set or compared with. For `replace`, it can contain `$1`.
    pub target_label: String,
    /// The template of the new value. It can contain `$1`.
    pub replacement: String,
    pub action: RelabelAction,
    /// The rules for names of labels.
    pub name_validation: NameValidation,
}

record! {
    /// A rule as written.
    pub(crate) struct RawRelabelConfig as "relabel.Config" in "relabel.plain" [reset = RawRelabelConfig::defaults, check = RawRelabelConfig::fill_regex] {
        source_labels: MaybeList<LabelName> = "source_labels" [omit, flow];
        separator: String = "separator" [];
        regex: RawRegex = "regex" [omit];
        modulus: Uint64 = "modulus" [omit];
        target_label: String = "target_label" [omit];
        replacement: String = "replacement" [];
        action: RawAction = "action" [omit];
    }
}

impl RawRelabelConfig {
    fn defaults() -> RawRelabelConfig {
        RawRelabelConfig {
            separator: SEPARATOR_DEFAULT.to_owned(),
            regex: RawRegex::Default,
            replacement: REPLACEMENT_DEFAULT.to_owned(),
            action: RawAction("replace".to_owned()),
            ..RawRelabelConfig::default()
        }
    }

    /// `regex:` without a value is an empty expression, not the default.
    fn fill_regex(&mut self) -> Result<(), RecordRejection> {
        if self.regex == RawRegex::Null {
            self.regex = RawRegex::Written(String::new());
        }
        Ok(())
    }

    /// Validates the rule. `scheme` contains the rules for names of labels.
    pub(crate) fn validate(&self, scheme: NameValidation) -> Result<RelabelConfig, RecordRejection> {
        self.check(scheme).map_err(|rejection| rejection.moved_to(self.at))
    }

    fn check(&self, scheme: NameValidation) -> Result<RelabelConfig, RecordRejection> {
        let Some(action) = RelabelAction::parse(&self.action.0) else {
            return reject_at("action", "relabel action cannot be empty");
        };
        let name = action.as_str();
        if self.modulus.0 == 0 && action == RelabelAction::HashMod {
            return reject_at("action", "relabel configuration for hashmod requires non-zero modulus");
        }
        if action.needs_target() && self.target_label.is_empty() {
            return reject_at(
                "action",
                format!("relabel configuration for {name} action requires 'target_label' value"),
            );
        }
        self.check_names(action, scheme)?;
        self.check_unused(action)?;
        Ok(RelabelConfig {
            source_labels: self.source_labels.0.iter().flatten().map(|l| l.0.clone()).collect(),
            separator: self.separator.clone(),
            regex: self.regex.as_str().to_owned(),
            modulus: self.modulus.0,
            target_label: self.target_label.clone(),
            replacement: self.replacement.clone(),
            action,
            name_validation: scheme,
        })
    }

    fn check_names(&self, action: RelabelAction, scheme: NameValidation) -> Result<(), RecordRejection> {
        let bad_target = || {
            let text =
                format!("{} is invalid 'target_label' for {} action", go::quote(&self.target_label), action.as_str());
            reject_at("target_label", text)
        };
        let target_valid = scheme.allows_label_name(&self.target_label);
        if action == RelabelAction::Replace {
            let valid = if has_variable(&self.target_label) {
                scheme.allows_label_template(&self.target_label)
            } else {
                target_valid
            };
            if !valid {
                return bad_target();
            }
        }
        if action.ignores_replacement() {
            if !target_valid {
                return bad_target();
            }
            if self.replacement != REPLACEMENT_DEFAULT {
                let text = format!("'replacement' can not be set for {} action", action.as_str());
                return reject_at("replacement", text);
            }
        }
        if action == RelabelAction::LabelMap && !scheme.allows_label_template(&self.replacement) {
            let text = format!("{} is invalid 'replacement' for labelmap action", go::quote(&self.replacement));
            return reject_at("replacement", text);
        }
        if action == RelabelAction::HashMod && !target_valid { bad_target() } else { Ok(()) }
    }

    /// Rejects fields that the action does not use.
    fn check_unused(&self, action: RelabelAction) -> Result<(), RecordRejection> {
        let common_untouched =
            self.modulus.0 == 0 && self.separator == SEPARATOR_DEFAULT && self.replacement == REPLACEMENT_DEFAULT;
        let name = action.as_str();
        match action {
            RelabelAction::KeepEqual | RelabelAction::DropEqual
                if !common_untouched || self.regex != RawRegex::Default =>
            {
                let text =
                    format!("{name} action requires only 'source_labels' and `target_label`, and no other fields");
                reject_at("action", text)
            }
            RelabelAction::LabelDrop | RelabelAction::LabelKeep
                if !common_untouched || self.source_labels.0.is_some() || !self.target_label.is_empty() =>
            {
                reject_at("action", format!("{name} action requires only 'regex', and no other fields"))
            }
            _ => Ok(()),
        }
    }
}

/// Prometheus' `varInRegexTemplate`.
fn has_variable(template: &str) -> bool {
    template.contains('$')
}

/// The expression of a rule. Prometheus distinguishes the default from the same expression in the file.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum RawRegex {
    /// The field is missing.
    Default,
    /// The field has no value.
    #[default]
    Null,
    Written(String),
}

impl RawRegex {
    pub(crate) fn as_str(&self) -> &str {
        match self {
            RawRegex::Default => REGEX_DEFAULT,
            RawRegex::Null => "",
            RawRegex::Written(text) => text,
        }
    }
}

impl Decode for RawRegex {
    fn type_name() -> String {
        "relabel.Regexp".to_owned()
    }
    /// The quoted text `"null"` is not null here.
    fn scalar(&mut self, d: &mut Decoder<'_>, id: NodeId, scalar: &Scalar) -> Result<bool, Fail> {
        let mut text = String::new();
        text.scalar(d, id, scalar)?;
        *self = RawRegex::Written(text);
        Ok(true)
    }
    fn unmarshal(&mut self, d: &mut Decoder<'_>, id: NodeId) -> Result<bool, Fail> {
        let Some(text) = d.text(id)? else { return Ok(false) };
        Regexp::wrapped(&text).map_err(|e| d.locate_rejection(id, RecordRejection::from(e.to_string())))?;
        *self = RawRegex::Written(text);
        Ok(true)
    }
}

impl Encode for RawRegex {
    fn is_zero(&self) -> bool {
        *self == RawRegex::Default
    }
    fn encode(&self) -> OutputValue {
        OutputValue::Str(self.as_str().to_owned())
    }
}

impl Paths for RawRegex {}

/// The action in lower case. Empty if it is null.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RawAction(String);

impl Decode for RawAction {
    fn type_name() -> String {
        "relabel.Action".to_owned()
    }
    fn unmarshal(&mut self, d: &mut Decoder<'_>, id: NodeId) -> Result<bool, Fail> {
        let Some(text) = d.text(id)? else { return Ok(false) };
        let Some(action) = RelabelAction::parse(&text) else {
            let text = format!("unknown relabel action {}", go::quote(&text));
            return Err(d.locate_rejection(id, RecordRejection::from(text)));
        };
        action.as_str().clone_into(&mut self.0);
        Ok(true)
    }
}

impl Encode for RawAction {
    fn is_zero(&self) -> bool {
        self.0.is_empty()
    }
    fn encode(&self) -> OutputValue {
        OutputValue::Str(self.0.clone())
    }
}

impl Paths for RawAction {}
