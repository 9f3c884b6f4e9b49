//! The size of a run.

use std::time::Duration;

use anyhow::Result;

use crate::phases::groups::GroupsSize;
use crate::phases::recovery::RecoverySize;

/// Samples are 15 s apart in all phases except scraping and the live writes of `recovery`.
#[derive(Clone, Debug)]
pub struct Scale {
    /// The name in the output.
    pub name: &'static str,
    /// Targets of 1,000 series, for remote write, queries, restart and scraping.
    pub targets: usize,
    /// Minutes of history for remote write.
    pub minutes: u64,
    /// The minimum time after a write for which background work is counted, in seconds.
    pub settle_s: u64,
    /// Scrapes before the measurement, because the first one creates the series.
    pub warm_up_scrapes: u64,
    /// Seconds of scraping that are measured.
    pub scrape_s: u64,
    /// Nodes of the phase `dashboards`, each with 12,700 series.
    pub dashboard_nodes: usize,
    /// Targets of the phase `blocks`.
    pub blocks_targets: usize,
    /// Minutes of history for the phase `blocks`. Prometheus writes its first block after three hours.
    pub blocks_minutes: u64,
    /// Targets of the phases `window` and `churn`.
    pub window_targets: usize,
    /// Minutes of history for the phase `window`, and the minutes after which memory is measured first.
    pub window_minutes: (u64, u64),
    /// Numbers of targets of the phase `sizes`, ascending.
    pub sizes: Vec<usize>,
    /// Numbers of pods of the phase `kubernetes`.
    pub pods: [usize; 2],
    /// Tenants of the phase `tenants`, each with one target.
    pub tenants: usize,
    /// The samples of each series that it measures.
    pub tenants_steps: u64,
    /// Targets of which the phase `moving` exports and imports an hour.
    pub moving_targets: usize,
    /// Targets of the phase `away`.
    pub away_targets: usize,
    /// Repeats of each query, of which the median counts.
    pub query_repeats: usize,
    /// Minutes of history that a cluster gets as fast as possible (a multiple of five, of which the first five are a warm-up), and
    /// minutes at half load, which it gets twice: with all ingesters and with one stopped.
    pub cluster_minutes: (u64, u64),
    /// Targets of which each sample is checked.
    pub raw_targets: usize,
    /// Numbers of groups of the phase `groups`.
    pub groups: Vec<usize>,
    /// The histories that each of them gets.
    pub groups_sizes: Vec<GroupsSize>,
    /// Repeats of each of its queries, of which the mean counts.
    pub groups_repeats: usize,
    /// How long the phases `dashboards`, `history` and `replicas` repeat each query.
    pub repeat_time: Duration,
    /// Targets of the month in the phase `history`, each with 100 counters.
    pub month_targets: usize,
    /// The same in the phase `object-store`.
    pub object_store_targets: usize,
    /// Counters of its year.
    pub year_series: usize,
    /// The length of its days. Shorter ones shorten all histories and ranges.
    pub day_hours: i64,
    /// Targets and minutes of history of the phase `replicas`.
    pub replicas_size: (usize, u64),
    /// When clients of the phase `overload` give up. Its steps last multiples of this.
    pub client_timeout: Duration,
    pub recovery_size: RecoverySize,
}

impl std::str::FromStr for Scale {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> Result<Scale> {
        match name {
            "small" => Ok(Scale {
                name: "small",
                targets: 20,
                minutes: 10,
                settle_s: 1,
                warm_up_scrapes: 2,
                scrape_s: 15,
                dashboard_nodes: 2,
                blocks_targets: 1,
                blocks_minutes: 7 * 60,
                window_targets: 2,
                window_minutes: (60, 20),
                sizes: vec![20, 200],
                pods: [20, 200],
                tenants: 20,
                tenants_steps: 10,
                moving_targets: 20,
                away_targets: 1_200,
                query_repeats: 3,
                cluster_minutes: (10, 5),
                raw_targets: 4,
                groups: vec![1, 4],
                groups_sizes: vec![GroupsSize { targets: 5, minutes: 240 }],
                groups_repeats: 2,
                repeat_time: Duration::from_millis(100),
                month_targets: 1,
                object_store_targets: 1,
                year_series: 10,
                day_hours: 3,
                replicas_size: (5, 10),
                client_timeout: Duration::from_secs(2),
                recovery_size: RecoverySize { targets: 60, minutes: 5, scrape_interval: Duration::from_secs(10) },
            }),
            "medium" => Ok(Scale {
                name: "medium",
                targets: 200,
                minutes: 40,
                settle_s: 11,
                warm_up_scrapes: 4,
                scrape_s: 60,
                dashboard_nodes: 10,
                blocks_targets: 4,
                blocks_minutes: 8 * 60,
                window_targets: 10,
                window_minutes: (360, 120),
                sizes: vec![300, 1_000, 3_000],
                pods: [2_000, 20_000],
                tenants: 1_000,
                tenants_steps: 20,
                moving_targets: 1_000,
                away_targets: 1_200,
                query_repeats: 5,
                cluster_minutes: (20, 10),
                raw_targets: 8,
                groups: vec![1, 4],
                groups_sizes: vec![GroupsSize { targets: 50, minutes: 480 }],
                groups_repeats: 3,
                repeat_time: Duration::from_millis(700),
                month_targets: 12,
                object_store_targets: 50,
                year_series: 40,
                day_hours: 24,
                replicas_size: (50, 30),
                client_timeout: Duration::from_secs(10),
                recovery_size: RecoverySize { targets: 600, minutes: 10, scrape_interval: Duration::from_secs(15) },
            }),
            "full" => Ok(Scale {
                name: "full",
                targets: 200,
                minutes: 120,
                settle_s: 11,
                warm_up_scrapes: 6,
                scrape_s: 120,
                dashboard_nodes: 10,
                blocks_targets: 10,
                blocks_minutes: 10 * 60,
                window_targets: 50,
                window_minutes: (360, 120),
                sizes: vec![300, 1_000, 3_000, 10_000],
                pods: [2_000, 20_000],
                tenants: 1_000,
                tenants_steps: 50,
                moving_targets: 1_000,
                away_targets: 3_000,
                query_repeats: 7,
                cluster_minutes: (40, 10),
                raw_targets: 10,
                groups: vec![1, 2, 4],
                groups_sizes: vec![GroupsSize { targets: 50, minutes: 480 }, GroupsSize { targets: 500, minutes: 30 }],
                groups_repeats: 5,
                repeat_time: Duration::from_millis(700),
                month_targets: 12,
                object_store_targets: 50,
                year_series: 40,
                day_hours: 24,
                replicas_size: (50, 30),
                client_timeout: Duration::from_secs(30),
                recovery_size: RecoverySize { targets: 3_000, minutes: 10, scrape_interval: Duration::from_secs(30) },
            }),
            _ => anyhow::bail!("not one of small, medium, full"),
        }
    }
}
