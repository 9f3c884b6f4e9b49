//! Flags and features for how samples come in.

use anyhow::bail;
use clap::Args;
use config::ScrapeFeatures;
use distributor::{Deltas, Options, OtlpOptions};
use model::DurationMs;

use super::listen_address::listen_address;

const EXTRA_METRICS: &str = "extra-scrape-metrics";
const NEW_COUNTER_ZEROS: &str = "zero-before-new-counters";
const START_ZEROS: &str = "created-timestamp-zero-ingestion";
const SUMMED_DELTAS: &str = "otlp-deltatocumulative";
const STORED_DELTAS: &str = "otlp-native-delta-ingestion";
const TYPE_AND_UNIT: &str = "type-and-unit-labels";

/// The features that only this file acts on.
pub(crate) const WRITE_FEATURES: [&str; 5] =
    [EXTRA_METRICS, NEW_COUNTER_ZEROS, START_ZEROS, SUMMED_DELTAS, STORED_DELTAS];

/// `--enable-feature` of roles that evaluate no queries.
#[derive(Args, Debug, Clone)]
pub(crate) struct FeatureFlags {
    /// Comma-separated experimental features to enable, named as in Prometheus.
    #[arg(long = "enable-feature", value_name = "NAMES", value_delimiter = ',')]
    pub(crate) enable_feature: Vec<String>,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct ReceiverFlags {
    /// Accept OpenTelemetry (OTLP) metrics at /api/v1/otlp/v1/metrics.
    #[arg(long = "web.enable-otlp-receiver")]
    pub(crate) enable_otlp_receiver: bool,
    /// Also accept OTLP over gRPC on this address, with the same TLS, authentication and limits as HTTP. The usual port
    /// is 4317.
    #[arg(long = "otlp.listen-address", value_name = "ADDRESS", value_parser = listen_address)]
    #[arg(requires = "enable_otlp_receiver")]
    pub(crate) otlp_listen_address: Option<String>,
}

impl ReceiverFlags {
    /// `features` are those of `--enable-feature`, and `lookback` is that of queries.
    pub(crate) fn options(&self, features: &[String], lookback: DurationMs) -> anyhow::Result<Options> {
        let deltas = match (has(features, SUMMED_DELTAS), has(features, STORED_DELTAS)) {
            (true, true) => bail!("cannot enable {SUMMED_DELTAS} and {STORED_DELTAS} features at the same time"),
            (true, false) => Deltas::Summed,
            (false, true) => Deltas::Stored,
            (false, false) => Deltas::Rejected,
        };
        let ScrapeFeatures { start_zeros, type_and_unit_labels, .. } = scrape_features(features);
        let otlp = self.enable_otlp_receiver.then_some(OtlpOptions { deltas, lookback });
        Ok(Options { otlp, start_zeros, type_and_unit_labels })
    }

    /// Like `options`, for a node of a cluster.
    pub(crate) fn node_options(&self, features: &[String], lookback: DurationMs) -> anyhow::Result<Options> {
        let options = self.options(features, lookback)?;
        if options.otlp.is_some_and(|otlp| otlp.deltas == Deltas::Summed) {
            bail!(
                "{SUMMED_DELTAS} works only in a single process, because each node of a cluster would add up a part of \
                 the deltas. Convert them in an OpenTelemetry Collector, or in `narthex --agent` with this feature"
            );
        }
        Ok(options)
    }
}

pub(crate) fn scrape_features(features: &[String]) -> ScrapeFeatures {
    ScrapeFeatures {
        start_zeros: has(features, START_ZEROS),
        new_counter_zeros: has(features, NEW_COUNTER_ZEROS),
        type_and_unit_labels: has(features, TYPE_AND_UNIT),
        extra_metrics: has(features, EXTRA_METRICS),
    }
}

/// What `/api/v1/features` shows of these flags, by area and name.
pub(crate) fn shown_features(values: &super::FlagValues) -> [(&'static str, &'static str, bool); 7] {
    let is_on = |flag: &str| values.get(flag).is_some_and(|value| value == "true");
    let enables = |feature: &str| values.get("enable-feature").is_some_and(|all| all.split(',').any(|f| f == feature));
    let is_agent = is_on("agent") || enables("agent");
    [
        ("api", "otlp_write_receiver", is_on("web.enable-otlp-receiver")),
        ("otlp_receiver", "delta_conversion", enables(SUMMED_DELTAS)),
        ("otlp_receiver", "native_delta_ingestion", enables(STORED_DELTAS)),
        ("prometheus", "agent_mode", is_agent),
        ("prometheus", "server_mode", !is_agent),
        ("scrape", "start_timestamp_zero_ingestion", enables(START_ZEROS)),
        ("scrape", "type_and_unit_labels", enables(TYPE_AND_UNIT)),
    ]
}

fn has(features: &[String], feature: &str) -> bool {
    features.iter().any(|enabled| enabled == feature)
}
