//! What a list of rules decides by the name of a metric alone.

use config::RelabelConfig;
use config::relabel_config::RelabelAction;
use model::{Labels, METRIC_NAME};

use crate::Rule;

pub struct NameFilter(Vec<Rule>);

impl NameFilter {
    pub fn new(configs: &[RelabelConfig]) -> NameFilter {
        // After a rule that changes labels, the name may be another.
        let filters =
            configs.iter().take_while(|rule| matches!(rule.action, RelabelAction::Keep | RelabelAction::Drop));
        let by_name: Vec<RelabelConfig> = filters.filter(|rule| rule.source_labels == [METRIC_NAME]).cloned().collect();
        NameFilter(crate::compile(&by_name).unwrap_or_default())
    }

    /// False only if the rules drop every series of the metric.
    pub fn may_keep(&self, metric: &str) -> bool {
        Labels::from_pairs([(METRIC_NAME, metric)]).is_none_or(|labels| crate::relabel(&self.0, &labels).is_some())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_leading_filters_on_the_name_rule_a_metric_out() {
        let check = |rules: &str, expected: [bool; 2]| {
            let text = format!("remote_write: [{{url: 'http://a', write_relabel_configs: [{rules}]}}]");
            let config = config::parse(&text, "/", &config::Defaults::default(), &|_| None).unwrap();
            let filter = super::NameFilter::new(&config.remote_write[0].write_relabel_configs);
            assert_eq!(["a", "b"].map(|metric| filter.may_keep(metric)), expected, "{rules}");
        };
        let keep_a = "{source_labels: [__name__], regex: a, action: keep}";
        check("", [true, true]);
        check(&format!("{{source_labels: [job], regex: j, action: keep}}, {keep_a}"), [true, false]);
        check(&format!("{{target_label: __name__, replacement: a}}, {keep_a}"), [true, true]);
    }
}
