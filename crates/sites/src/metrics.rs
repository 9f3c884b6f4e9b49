//! The metric of overdue sites.

use std::collections::HashMap;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::{SiteSurvey, status};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct SenderLabels {
    tenant: String,
    /// The label is not named `site`, which would be a site label of the alerts on this metric.
    sender: String,
}

pub(crate) struct Metrics {
    overdue: Family<SenderLabels, Gauge>,
    shown: HashMap<SenderLabels, i64>,
}

impl Metrics {
    pub(crate) fn new(metrics: &process::Metrics) -> Metrics {
        let overdue = Family::default();
        metrics.register(|r| {
            r.register("narthex_site_overdue_seconds", "For how long a site has been overdue", overdue.clone());
        });
        Metrics { overdue, shown: HashMap::new() }
    }

    /// Replaces all series. One that stays is never missing from a scrape.
    pub(crate) fn show(&mut self, values: HashMap<SenderLabels, i64>) {
        for gone in self.shown.keys().filter(|sender| !values.contains_key(sender)) {
            self.overdue.remove(gone);
        }
        for (sender, seconds) in &values {
            self.overdue.get_or_create(sender).set(*seconds);
        }
        self.shown = values;
    }
}

pub(crate) fn values(tenant: &str, survey: &SiteSurvey) -> Vec<(SenderLabels, i64)> {
    let values = status::overdue(survey).map(|site| {
        let pairs = Vec::from_iter(site.labels.iter().map(|label| format!("{}={}", label.name, label.value)));
        let sender = pairs.join(",");
        (SenderLabels { tenant: tenant.to_owned(), sender }, (survey.at - site.due_at()).0 / 1000)
    });
    values.collect()
}
