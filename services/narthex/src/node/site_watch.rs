//! Connects the watch of sites with the storage, the scrapers and the receivers of writes.

use std::sync::Arc;

use futures::FutureExt;
use process::task;
use role_api::{ScrapingNode, ScrapingNodes};
use sites::Sites;
use storage::Queryable;

use super::{NodeMode, RunningNode};
use crate::flags::QueryFlags;

impl RunningNode {
    pub(super) fn open_sites(&self, flags: &QueryFlags, store: Arc<dyn Queryable>) -> Arc<Sites> {
        let options = sites::Options {
            site_labels: flags.site_labels.split(',').map(|name| name.trim().to_owned()).collect(),
            replica_labels: flags.endpoints.replica_labels.clone(),
            lookback: flags.lookback_delta,
            data_directory: Some(self.flags.storage.path.clone()),
        };
        let mut process = self.process.clone();
        if let NodeMode::Cluster(member) = &self.mode {
            let clock = member.clock.clone();
            process.clock = Arc::new(move || clock.now());
        }
        Arc::new(Sites::new(options, store, self.access.tenants().clone(), &process))
    }

    /// Call it after all roles are added.
    pub(super) fn watch_sites(&mut self) {
        let Some(sites) = self.shared.reads.as_ref().and_then(|(_, reads)| reads.evaluator.sites().cloned()) else {
            return;
        };
        let connections = self.mode.member().map(|member| member.connections.clone());
        let own = self.parts.scraper.as_ref().map(Arc::downgrade).unwrap_or_default();
        sites.set_scrapers(Box::new(move || match &connections {
            Some(connections) => connections.scrapers().into_iter().map(|(_, scraper)| scraper).collect(),
            None => Vec::from_iter(own.upgrade().map(|scraper| scraper as Arc<dyn ScrapingNode>)),
        }));
        let receivers = self.receivers();
        let stopped = self.stopped.clone();
        let mut stopping = stopped.clone();
        let watch = async move {
            let pushing = || {
                receivers.reports().map(|reports| {
                    let reports = reports.into_iter().filter_map(|(_, report)| report.ok());
                    reports.flatten().map(|(tenant, writes)| (tenant, writes.lag)).collect()
                })
            };
            tokio::select! {
                // Cancel-safe because it only reads. It never ends.
                () = sites.run(pushing) => {}
                () = process::stopped(&mut stopping) => {}
            }
        };
        self.parts.start_when_configured(move || vec![task::spawn_loop("sites", &stopped, watch)]);
    }
}
