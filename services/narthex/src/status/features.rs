//! What `/api/v1/features` shows beyond the features of the query API itself. The names are Prometheus'.

use std::collections::BTreeMap;

use active_config::ActiveConfig;

use crate::flags::{CONCURRENT_RULES, FlagValues, RECEIVER, shown_features};

/// The features that no flag changes.
const FIXED: [(&str, &str, bool); 10] = [
    ("rules", "keep_firing_for", true),
    ("rules", "query_offset", true),
    // The setting exists, whatever its default is.
    ("scrape", "extra_scrape_metrics", true),
    ("tsdb", "delayed_compaction", false),
    ("tsdb", "exemplar_storage", true),
    ("tsdb", "histograms_st_encoding", false),
    ("tsdb", "native_histograms", true),
    ("tsdb", "st_storage", false),
    ("tsdb", "use_uncached_io", false),
    ("tsdb", "xor2_encoding", false),
];

/// Whether each feature is on, by area and name.
pub(super) fn features(flags: &FlagValues, active_config: &ActiveConfig) -> BTreeMap<String, BTreeMap<String, bool>> {
    let enables = |name| flags.get("enable-feature").is_some_and(|all| all.split(',').any(|feature| feature == name));
    let has_receiver_flag = flags.get("web.enable-remote-write-receiver").is_some_and(|value| value == "true");
    let of_flags = [
        ("api", "remote_write_receiver", has_receiver_flag || enables(RECEIVER)),
        ("prometheus", "auto_reload_config", active_config.reloads_on_change()),
        ("rules", "concurrent_rule_eval", enables(CONCURRENT_RULES)),
    ];
    let mechanisms = config::discovery::mechanisms().map(|name| ("service_discovery_providers", name, true));
    let functions = template::function_names().map(|name| ("templating_functions", name, true));
    let mut all: BTreeMap<String, BTreeMap<String, bool>> = BTreeMap::new();
    for (area, name, on) in
        FIXED.into_iter().chain(shown_features(flags)).chain(of_flags).chain(mechanisms).chain(functions)
    {
        all.entry(area.to_owned()).or_default().insert(name.to_owned(), on);
    }
    all
}
