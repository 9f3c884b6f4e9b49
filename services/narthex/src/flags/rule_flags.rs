//! Flags for rules and alerts.

use clap::{ArgAction, Args};
use model::DurationMs;
use querier::ApiOptions;
use rule_runner::{QueryOptions, RunnerSettings};

use super::query_flags::CONCURRENT_RULES;
use super::{QueryFlags, WebFlags, model_duration};

/// The name of the flag that allows changing rules over the API.
pub(crate) const RULES_API_FLAG: &str = "web.enable-rules-api";

#[derive(Args, Debug, Clone)]
pub(crate) struct RuleFlags {
    /// Let users create and delete rules with Mimir's ruler API.
    #[arg(long = RULES_API_FLAG)]
    pub(crate) enable_rules_api: bool,
    /// Maximum downtime after which the state of alerts is still restored.
    #[arg(long = "rules.alert.for-outage-tolerance", value_name = "DURATION", default_value = "1h", value_parser = model_duration)]
    pub(crate) for_outage_tolerance: DurationMs,
    /// Maximum downtime that counts towards an alert's `for` duration.
    #[arg(long = "rules.alert.for-grace-period", value_name = "DURATION", default_value = "10m", value_parser = model_duration)]
    pub(crate) for_grace_period: DurationMs,
    /// Minimum interval between resends of a firing alert.
    #[arg(long = "rules.alert.resend-delay", value_name = "DURATION", default_value = "1m", value_parser = model_duration)]
    pub(crate) resend_delay: DurationMs,
    /// How long after its timestamp a rule evaluation starts, so that it sees the newest scrapes. At most a fifth of the
    /// group's interval; the query offset counts towards it. Default: 3s in a cluster, 500ms in a single process.
    #[arg(long = "rules.evaluation-lag", value_name = "DURATION", value_parser = model_duration)]
    evaluation_lag: Option<DurationMs>,
    /// Whether alerts keep their state while the samples of a remote write sender are missing.
    #[arg(
        long = "rules.hold-alerts",
        value_name = "BOOL",
        default_value_t = true,
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) holds_alerts: bool,
    /// With --enable-feature=concurrent-rule-eval: maximum concurrent rule evaluations, in addition to one per group.
    #[arg(long = "rules.max-concurrent-evals", value_name = "N", default_value_t = 4)]
    pub(crate) max_concurrent_evals: usize,
    /// Maximum number of queued alerts per Alertmanager.
    #[arg(long = "alertmanager.notification-queue-capacity", value_name = "N", default_value_t = 10_000)]
    pub(crate) queue_capacity: usize,
    /// Maximum number of alerts per request to an Alertmanager.
    #[arg(long = "alertmanager.notification-batch-size", value_name = "N", default_value_t = 256)]
    pub(crate) batch_size: usize,
    /// Whether to send queued alerts at shutdown.
    #[arg(
        long = "alertmanager.drain-notification-queue-on-shutdown",
        value_name = "BOOL",
        default_value_t = true,
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) drains_on_stop: bool,
    /// Whether the problems of Narthex itself are sent to the Alertmanagers, as alerts named Narthex….
    #[arg(
        long = "alertmanager.send-problems",
        value_name = "BOOL",
        default_value_t = true,
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) sends_problems: bool,
}

impl RuleFlags {
    /// Rules use the same timeout, lookback and limits as queries of the API.
    pub(crate) fn options(
        &self,
        web: &WebFlags,
        query: &QueryFlags,
        api: &ApiOptions,
        state: &rule_runner::AlertStateStore<'_>,
    ) -> rule_runner::Options {
        let settings = RunnerSettings {
            external_url: web.external_url(),
            resend_delay: self.resend_delay,
            for_outage_tolerance: self.for_outage_tolerance,
            for_grace_period: self.for_grace_period,
            parse: api.parse,
            concurrent_rules_max: if query.enables(CONCURRENT_RULES) { self.max_concurrent_evals } else { 0 },
            evaluation_lag: self.evaluation_lag.unwrap_or(state.default_evaluation_lag()),
            scrape_delay: state.scrape_delay(),
            expands_inline: false,
            lookback: api.lookback,
            holds_alerts: self.holds_alerts,
            sends_problems: self.sends_problems,
        };
        let notifier = notifier::Options {
            queue_capacity: self.queue_capacity.max(1),
            batch_size: self.batch_size.max(1),
            drains_on_stop: self.drains_on_stop,
            ..notifier::Options::default()
        };
        let queries = QueryOptions {
            timeout: api.query_timeout,
            lookback: api.lookback,
            subquery_step: api.subquery_step.clone(),
            limits: api.query_limits,
            engine: api.engine,
        };
        rule_runner::Options { settings, notifier, queries }
    }
}
