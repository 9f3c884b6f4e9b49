//! Converts the rules of the `config` crate.

use config::RelabelConfig;
use config::relabel_config::{REGEX_DEFAULT, REPLACEMENT_DEFAULT, SEPARATOR_DEFAULT};

use crate::rule::{Draft, Fields, Rule};

/// Compiles the rules of one list of the configuration. The error is a message for the user.
pub fn compile(configs: &[RelabelConfig]) -> Result<Vec<Rule>, String> {
    configs.iter().map(rule).collect()
}

fn rule(config: &RelabelConfig) -> Result<Rule, String> {
    // Some actions reject fields that are set, so fields with their default value count as not set.
    let unless = |value: &str, default: &str| (value != default).then(|| value.to_owned());
    let fields = Fields {
        source_labels: (!config.source_labels.is_empty()).then(|| config.source_labels.clone()),
        separator: unless(&config.separator, SEPARATOR_DEFAULT),
        regex: unless(&config.regex, REGEX_DEFAULT),
        modulus: (config.modulus != 0).then_some(config.modulus),
        target_label: unless(&config.target_label, ""),
        replacement: unless(&config.replacement, REPLACEMENT_DEFAULT),
        action: Some(Some(config.action.as_str().to_owned())),
    };
    Draft::new(fields).map_err(|e| e.to_string())?.validate(config.name_validation).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use model::Labels;

    #[test]
    fn a_null_among_the_source_labels_is_an_absent_label() {
        let text = "scrape_configs: [{job_name: a, relabel_configs: [{source_labels: [zone, ~], target_label: b}]}]";
        let parse = |text: &str| config::parse(text, "/", &config::Defaults::default(), &|_| None);
        let rules = super::compile(&parse(text).unwrap().scrape_configs[0].relabel_configs).unwrap();
        let labels = crate::relabel(&rules, &Labels::from_pairs([("zone", "z")]).unwrap()).unwrap();
        assert_eq!(labels.to_string(), r#"{b="z;", zone="z"}"#);
        assert!(parse(&text.replace('~', "''")).is_err());
    }
}
