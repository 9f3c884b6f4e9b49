//! The `otlp` block.

use crate::raw::otlp::RawOtlp;

/// How OpenTelemetry's metrics become series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtlpConfig {
    pub promoted: PromotedAttributes,
    /// Whether characters that legacy names cannot have become underscores. Part of `translation_strategy`.
    pub escapes_names: bool,
    /// Whether metric names end with their unit and `_total`. Part of `translation_strategy`.
    pub adds_suffixes: bool,
    /// `keep_identifying_resource_attributes`
    pub keeps_identifying: bool,
    /// `convert_histograms_to_nhcb`
    pub custom_buckets: bool,
    /// `promote_scope_metadata`
    pub promotes_scope: bool,
    /// `label_name_underscore_sanitization`
    pub prefixes_underscore: bool,
    /// `label_name_preserve_multiple_underscores`
    pub keeps_multiple_underscores: bool,
}

/// The attributes of a resource that become labels of all its series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PromotedAttributes {
    Only(Vec<String>),
    AllBut(Vec<String>),
}

impl Default for OtlpConfig {
    fn default() -> OtlpConfig {
        OtlpConfig::from_raw(&RawOtlp::defaults())
    }
}

impl OtlpConfig {
    pub(crate) fn from_raw(raw: &RawOtlp) -> OtlpConfig {
        // As Prometheus: an empty strategy translates nothing.
        let strategy = raw.translation_strategy.0.as_str();
        OtlpConfig {
            promoted: if raw.promote_all_resource_attributes {
                PromotedAttributes::AllBut(raw.ignore_resource_attributes.clone())
            } else {
                PromotedAttributes::Only(raw.promote_resource_attributes.clone())
            },
            escapes_names: strategy.starts_with("UnderscoreEscaping"),
            adds_suffixes: strategy.ends_with("WithSuffixes"),
            keeps_identifying: raw.keep_identifying_resource_attributes,
            custom_buckets: raw.convert_histograms_to_nhcb,
            promotes_scope: raw.promote_scope_metadata,
            prefixes_underscore: raw.label_name_underscore_sanitization,
            keeps_multiple_underscores: raw.label_name_preserve_multiple_underscores,
        }
    }
}
