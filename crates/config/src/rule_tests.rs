//! Files of `promtool test rules`: series, and the expected results of rules. Source: `cmd/promtool/unittest.go`.

use std::collections::BTreeMap;

use model::DurationMs;

use crate::error::TextError;
use crate::read::read_into;
use crate::yaml::record;

/// A test file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleTests {
    /// Patterns for rule files, relative to the test file.
    pub rule_files: Vec<String>,
    /// Time between two evaluations. 0 if not specified.
    pub evaluation_interval: DurationMs,
    /// The names of groups in the order of their evaluation.
    pub group_eval_order: Vec<String>,
    pub tests: Vec<RuleTest>,
    /// Whether floats can differ in their last bit.
    pub fuzzy_compare: bool,
}

/// A test: series, and the expected alerts and query results.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleTest {
    /// Can be empty.
    pub name: String,
    /// Time between two samples. 0 if not specified.
    pub interval: DurationMs,
    /// Each series with its values, in the notation of test scripts.
    pub input_series: Vec<(String, String)>,
    pub alerts: Vec<AlertTest>,
    pub expressions: Vec<ExpressionTest>,
    /// The labels in `$externalLabels` of templates.
    pub external_labels: BTreeMap<String, String>,
    /// The URL in `$externalURL` of templates.
    pub external_url: String,
    /// The time of the first samples, in RFC 3339 or in seconds. Empty for the Unix epoch.
    pub start_timestamp: String,
}

/// The expected alerts of a rule at a time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlertTest {
    /// Relative to the first samples.
    pub eval_time: DurationMs,
    pub alertname: String,
    /// Labels without the name of the alert, and annotations.
    pub expected: Vec<(BTreeMap<String, String>, BTreeMap<String, String>)>,
}

/// The expected result of a query at a time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExpressionTest {
    pub expr: String,
    /// Relative to the first samples.
    pub eval_time: DurationMs,
    pub expected: Vec<ExpectedSample>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExpectedSample {
    /// The metric in the notation of selectors.
    pub labels: String,
    /// The value, unless `histogram` is set.
    pub value: f64,
    /// A histogram in the notation of test scripts. Empty for a float.
    pub histogram: String,
}

record! {
    struct RawTests as "main.unitTestFile" in "main.unitTestFile" [] {
        rule_files: Vec<String> = "rule_files" [];
        evaluation_interval: DurationMs = "evaluation_interval" [];
        group_eval_order: Vec<String> = "group_eval_order" [];
        tests: Vec<RawTest> = "tests" [];
        fuzzy_compare: bool = "fuzzy_compare" [];
    }
}

record! {
    struct RawTest as "main.testGroup" in "main.testGroup" [] {
        interval: DurationMs = "interval" [];
        input_series: Vec<RawSeries> = "input_series" [];
        alert_rule_test: Vec<RawAlertTest> = "alert_rule_test" [];
        promql_expr_test: Vec<RawExpressionTest> = "promql_expr_test" [];
        external_labels: BTreeMap<String, String> = "external_labels" [];
        external_url: String = "external_url" [];
        name: String = "name" [];
        start_timestamp: String = "start_timestamp" [];
    }
}

record! {
    struct RawSeries as "main.series" in "main.series" [] {
        series: String = "series" [];
        values: String = "values" [];
    }
}

record! {
    struct RawAlertTest as "main.alertTestCase" in "main.alertTestCase" [] {
        eval_time: DurationMs = "eval_time" [];
        alertname: String = "alertname" [];
        exp_alerts: Vec<RawAlert> = "exp_alerts" [];
    }
}

record! {
    struct RawAlert as "main.alert" in "main.alert" [] {
        exp_labels: BTreeMap<String, String> = "exp_labels" [];
        exp_annotations: BTreeMap<String, String> = "exp_annotations" [];
    }
}

record! {
    struct RawExpressionTest as "main.promqlTestCase" in "main.promqlTestCase" [] {
        expr: String = "expr" [];
        eval_time: DurationMs = "eval_time" [];
        exp_samples: Vec<RawSample> = "exp_samples" [];
    }
}

record! {
    struct RawSample as "main.sample" in "main.sample" [] {
        labels: String = "labels" [];
        value: f64 = "value" [];
        histogram: String = "histogram" [];
    }
}

/// Parses a test file.
pub fn parse_rule_tests(text: &str) -> Result<RuleTests, TextError> {
    let mut raw = RawTests::default();
    read_into(text, &mut raw)?;
    Ok(RuleTests {
        rule_files: raw.rule_files,
        evaluation_interval: raw.evaluation_interval,
        group_eval_order: raw.group_eval_order,
        tests: raw.tests.into_iter().map(RawTest::into_test).collect(),
        fuzzy_compare: raw.fuzzy_compare,
    })
}

impl RawTest {
    fn into_test(self) -> RuleTest {
        let alert_test = |test: RawAlertTest| AlertTest {
            eval_time: test.eval_time,
            alertname: test.alertname,
            expected: test.exp_alerts.into_iter().map(|alert| (alert.exp_labels, alert.exp_annotations)).collect(),
        };
        let sample = |s: RawSample| ExpectedSample { labels: s.labels, value: s.value, histogram: s.histogram };
        let expression_test = |test: RawExpressionTest| ExpressionTest {
            expr: test.expr,
            eval_time: test.eval_time,
            expected: test.exp_samples.into_iter().map(sample).collect(),
        };
        RuleTest {
            name: self.name,
            interval: self.interval,
            input_series: self.input_series.into_iter().map(|series| (series.series, series.values)).collect(),
            alerts: self.alert_rule_test.into_iter().map(alert_test).collect(),
            expressions: self.promql_expr_test.into_iter().map(expression_test).collect(),
            external_labels: self.external_labels,
            external_url: self.external_url,
            start_timestamp: self.start_timestamp,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_read_with_the_errors_of_promtool() {
        let text = "rule_files: [a.yml]\ntests:\n- interval: 1m\n  name: t\n  input_series: [{series: up, values: 0 1}]\n  \
                    promql_expr_test: [{expr: up, eval_time: 1m, exp_samples: [{labels: up, value: 1e3}]}]\n";
        let tests = parse_rule_tests(text).unwrap();
        assert_eq!(tests.tests[0].input_series, [("up".to_owned(), "0 1".to_owned())]);
        assert_eq!(tests.tests[0].expressions[0].expected[0].value, 1000.0);
        for (text, error) in [
            (
                "tests:\n- intervall: 1m",
                "yaml: unmarshal errors:\n  line 2: field intervall not found in type main.testGroup; did you mean interval?",
            ),
            ("evaluation_interval: soon", "not a valid duration string: \"soon\""),
        ] {
            assert_eq!(parse_rule_tests(text).unwrap_err().to_string(), error);
        }
    }
}
