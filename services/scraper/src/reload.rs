//! Reloads of the scraper: the jobs of the configuration, and those of monitoring objects.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;

use active_config::{ReloadCause, ReloadCommit, ReloadReport, Reloader};
use config::{Config, ScrapeConfig};
use discovery::{Contribution, MonitorRejection, MonitoringObject};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::{JobError, Scraper};

impl Reloader for Scraper {
    fn prepare<'a>(
        &'a self,
        config: &'a Arc<Config>,
        objects: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Result<ReloadCommit<'a>, ReloadCause>> {
        async move {
            let monitored = MonitoredJobs::read(objects.iter(), config);
            let prepared = self.prepare_jobs(config, &monitored.jobs).await?;
            let commit = async move {
                let errors = self.commit_jobs(prepared).await;
                ReloadReport { objects: monitored.rejections(&errors), ..ReloadReport::default() }
            };
            Ok(commit.boxed())
        }
        .boxed()
    }

    fn apply_objects<'a>(
        &'a self,
        config: &'a Config,
        objects: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Vec<MonitorRejection>> {
        async move {
            let monitored = MonitoredJobs::read(objects.iter(), config);
            let applied = self.apply_config_and(config, &monitored.jobs).await;
            monitored.rejections(&applied.unwrap_or_else(|error| vec![error]))
        }
        .boxed()
    }
}

/// Jobs of monitoring objects.
#[derive(Debug, Default)]
struct MonitoredJobs {
    jobs: Vec<ScrapeConfig>,
    /// Why some objects have no effect.
    rejected: Vec<MonitorRejection>,
    /// The object of each job, by the job's name.
    objects: HashMap<String, String>,
}

impl MonitoredJobs {
    /// Reads objects as if they were files that `config` names.
    fn read<'a>(objects: impl Iterator<Item = &'a MonitoringObject>, config: &Config) -> MonitoredJobs {
        let mut monitored = MonitoredJobs::default();
        for MonitoringObject { name, wants } in objects {
            match wants {
                Contribution::Jobs(text) => match config.more_jobs(text.reveal()) {
                    Ok(jobs) => {
                        monitored.objects.extend(jobs.iter().map(|job| (job.job_name.clone(), name.clone())));
                        monitored.jobs.extend(jobs);
                    }
                    Err(error) => monitored.rejected.push(no_job(name, error)),
                },
                Contribution::Rules(_) => {}
                Contribution::Nothing(reason) => monitored.rejected.push(no_job(name, reason)),
            }
        }
        let is_own = |job: &ScrapeConfig| config.scrape_configs.iter().any(|own| own.job_name == job.job_name);
        let taken: Vec<ScrapeConfig> = monitored.jobs.extract_if(.., |job| is_own(job)).collect();
        for ScrapeConfig { job_name, .. } in taken {
            monitored.reject_job(&job_name, format_args!("the configuration has a job {job_name:?}, too"));
        }
        monitored
    }

    /// All rejections, including those of jobs that could not start.
    fn rejections(mut self, errors: &[JobError]) -> Vec<MonitorRejection> {
        errors.iter().for_each(|error| self.reject_job(error.job(), error));
        self.rejected
    }

    /// Adds why a job of an object does not run.
    fn reject_job(&mut self, job_name: &str, error: impl Display) {
        let object = self.objects.get(job_name).map_or(job_name, String::as_str);
        self.rejected.push(no_job(object, error));
    }
}

fn no_job(object: &str, error: impl Display) -> MonitorRejection {
    MonitorRejection { object: object.to_owned(), reason: format!("makes no job: {error}") }
}

#[cfg(test)]
mod tests {
    use config::{Defaults, Secret};

    use super::*;

    #[test]
    fn an_object_that_makes_no_valid_job_is_named_and_the_others_go_on() {
        let config = "global: {scrape_interval: 7s}\nscrape_configs: [{job_name: own}]";
        let config = config::parse(config, "", &Defaults::default(), &|_| None).unwrap();
        let object = |name: &str, wants| MonitoringObject { name: name.to_owned(), wants };
        let jobs = |text: &str| Contribution::Jobs(Secret::new(text));
        let objects = [
            object("ServiceMonitor a/good", jobs("{\"scrape_configs\": [{\"job_name\": \"a\"}]}")),
            object(
                "ServiceMonitor a/bad",
                jobs("{\"scrape_configs\": [{\"job_name\": \"b\", \"scheme\": 1, \"x\": 2}]}"),
            ),
            object("ScrapeConfig a/own", jobs("scrape_configs: [{job_name: own}]")),
            object("Probe a/secret", Contribution::Nothing("no secret".to_owned())),
            object("PrometheusRule a/r", Contribution::Rules("{}".to_owned())),
        ];
        let monitored = MonitoredJobs::read(objects.iter(), &config);
        let names: Vec<&str> = monitored.jobs.iter().map(|job| job.job_name.as_str()).collect();
        assert_eq!(names, ["a"]);
        assert_eq!(monitored.jobs[0].scrape_interval, model::DurationMs::secs(7));
        let expected = ["ServiceMonitor a/bad", "Probe a/secret", "ScrapeConfig a/own"];
        assert_eq!(monitored.rejected.len(), expected.len(), "{:?}", monitored.rejected);
        for (rejected, expected) in monitored.rejected.iter().zip(expected) {
            assert!(format!("{rejected:?}").contains(expected), "{rejected:?}");
        }
    }
}
