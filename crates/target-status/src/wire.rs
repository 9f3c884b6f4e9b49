//! The JSON between nodes, for values whose types do not define it.

use serde::{Deserialize, Deserializer, Serialize};

use crate::TargetMetadata;

/// An entry of a response to `targets/metadata`.
#[derive(Serialize, Deserialize)]
pub(crate) struct MetadataEntry {
    #[serde(with = "labels")]
    target: model::Labels,
    metric: String,
    #[serde(rename = "type", with = "metric_type")]
    metric_type: model::MetricType,
    help: String,
    unit: String,
}

impl From<TargetMetadata> for MetadataEntry {
    fn from(TargetMetadata { target, family, metadata }: TargetMetadata) -> MetadataEntry {
        let model::Metadata { metric_type, help, unit } = metadata;
        MetadataEntry { target, metric: family, metric_type, help, unit }
    }
}

impl From<MetadataEntry> for TargetMetadata {
    fn from(MetadataEntry { target, metric, metric_type, help, unit }: MetadataEntry) -> TargetMetadata {
        TargetMetadata { target, family: metric, metadata: model::Metadata { metric_type, help, unit } }
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads `null` as the default.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

pub(crate) mod labels {
    use std::borrow::Cow;
    use std::collections::BTreeMap;

    use model::Labels;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    /// Only a text with escapes is copied.
    #[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
    struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

    pub(crate) fn serialize<S: Serializer>(labels: &Labels, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(labels.iter().map(|label| (label.name, label.value)))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Labels, D::Error> {
        let pairs = BTreeMap::<Text<'de>, Text<'de>>::deserialize(from)?;
        let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (&*name.0, &*value.0)));
        labels.ok_or_else(|| D::Error::custom("a label has no name"))
    }
}

pub(crate) mod last_scrape {
    use model::{TimestampMs, date};
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(at: &Option<TimestampMs>, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(at.map(date::format).as_deref().unwrap_or(date::NEVER))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<TimestampMs>, D::Error> {
        let at = date::parse(&String::deserialize(from)?).ok_or_else(|| D::Error::custom("lastScrape is no date"))?;
        Ok(Some(at).filter(|at| date::format(*at) != date::NEVER))
    }
}

mod metric_type {
    use model::MetricType;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(metric_type: &MetricType, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(metric_type.as_str())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<MetricType, D::Error> {
        use MetricType::{Counter, Gauge, GaugeHistogram, Histogram, Info, StateSet, Summary, Unknown};
        let word = String::deserialize(from)?;
        let all = [Unknown, Counter, Gauge, Histogram, GaugeHistogram, Summary, Info, StateSet];
        all.into_iter().find(|known| known.as_str() == word).ok_or_else(|| D::Error::custom("unknown metric type"))
    }
}
