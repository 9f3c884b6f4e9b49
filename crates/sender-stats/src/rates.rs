//! Lets a node admit the part of a tenant's rate that the other nodes of its role do not use.

use std::time::Duration;

use cluster::Role;
use futures::future::BoxFuture;
use model::TenantId;
use tenants::Tenants;

use crate::{ReceiverFetchError, Receivers, WriteReport};

const INTERVAL: Duration = Duration::from_secs(2);

impl Receivers {
    /// Runs forever. Calls other nodes only while a tenant with a rate limit writes to this node.
    pub fn share_rates(self, role: Role, tenants: Tenants) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                let limit = |tenant: TenantId| tenants.limits(&tenant).max_samples_per_second.map(|max| (tenant, max));
                let limited = Vec::from_iter(self.table.report().into_keys().filter_map(limit));
                if limited.is_empty() {
                    continue;
                }
                let mut others = self.nodes(&[role]);
                others.retain(|node| self.remote(node).is_some());
                let reports = self.reports_of(others).await;
                let reports = Vec::from_iter(reports.into_iter().map(|(_, report)| report));
                for (tenant, max) in limited {
                    tenants.rates().set_available(&tenant, available(&tenant, max as f64, &reports));
                    self.table.add_routed_elsewhere(&tenant, reports.iter().flatten());
                }
            }
        })
    }
}

/// The samples per second that the other nodes leave unused. A node that is up and has not responded keeps its equal
/// share.
fn available(tenant: &TenantId, max: f64, others: &[Result<WriteReport, ReceiverFetchError>]) -> f64 {
    let up = others.iter().filter(|report| !matches!(report, Err(ReceiverFetchError::Down)));
    let share = max / (up.clone().count() + 1) as f64;
    let used = up.map(|report| match report {
        Ok(report) => report.get(tenant).map_or(0.0, |writes| writes.samples_per_second),
        Err(_) => share,
    });
    max - used.sum::<f64>()
}

#[cfg(test)]
mod tests {
    use server::RequestClient;
    use tenants::Rates;

    use super::*;
    use crate::WriteTable;

    #[test]
    fn a_node_without_a_report_keeps_its_share_unless_it_is_down() {
        let tenant = TenantId::anonymous();
        assert_eq!(
            available(&tenant, 900.0, &[Err(ReceiverFetchError::Failed(String::new())), Ok(WriteReport::new())]),
            600.0
        );
        assert_eq!(
            available(&tenant, 900.0, &[Err(ReceiverFetchError::Failed(String::new())), Err(ReceiverFetchError::Down)]),
            450.0
        );
    }

    /// The samples per second that nodes with these demands admit of 1,000, after their bursts.
    async fn admitted(demands: &[u64]) -> Vec<u64> {
        let tenant = TenantId::anonymous();
        let share = 1000.0 / demands.len() as f64;
        let nodes = Vec::from_iter(demands.iter().map(|_| (WriteTable::default(), Rates::default())));
        let mut sums = vec![0; nodes.len()];
        for second in 0..600 {
            let reports = Vec::from_iter(nodes.iter().map(|(table, _)| Ok(table.report())));
            for (n, (table, rates)) in nodes.iter().enumerate() {
                if second % INTERVAL.as_secs() == 0 {
                    let others = [&reports[..n], &reports[n + 1..]].concat();
                    rates.set_available(&tenant, available(&tenant, 1000.0, &others));
                }
                for _ in (0..demands[n] / 50).take_while(|_| rates.check(&tenant, share).is_ok()) {
                    rates.take(&tenant, 50, share);
                    table.record_stored(&tenant, &RequestClient::default(), 50);
                    sums[n] += if second < 300 { 0 } else { 50 };
                }
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        sums.into_iter().map(|sum| sum / 300).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_gets_its_rate_however_its_requests_are_spread() {
        assert_eq!(admitted(&[800, 100, 0]).await, [800, 100, 0]);
        for flooded in [1, 2, 5, 10] {
            let mut demands = [50; 10];
            demands[..flooded].fill(5000);
            let rates = admitted(&demands).await;
            assert!((950..=1100).contains(&rates.iter().sum::<u64>()), "{rates:?}");
            assert_eq!(rates[flooded..], demands[flooded..]);
        }
    }
}
