//! What a canary has seen so far.

use std::fmt;
use std::time::Duration;

/// Numbers of samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CanaryCounts {
    pub acknowledged: u64,
    pub found: u64,
    pub lost: u64,
    /// Samples that were changed, duplicated or never sent. A wrong sum counts as one.
    pub wrong: u64,
    /// Samples that were not read yet, or are missing from the last response under a warning.
    pub unchecked: u64,
}

/// The times between successes, of writes or of reads.
#[derive(Clone, Debug, Default)]
pub struct DowntimeTracker {
    /// Time of the last success, measured from the start of the run.
    last_success: Duration,
    pub current: Duration,
    pub longest: Duration,
    /// Why the last attempt failed.
    pub error: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct CanaryVerdict {
    pub counts: CanaryCounts,
    /// The first lost or wrong sample.
    pub example: Option<String>,
    pub writes: DowntimeTracker,
    pub reads: DowntimeTracker,
    /// The run fails after a longer time without writes or without complete responses.
    pub downtime_max: Option<Duration>,
    /// The last error of each server that reads skip. It does not affect the exit code.
    pub unreachable: Vec<String>,
}

impl CanaryCounts {
    pub(crate) fn plus(self, other: CanaryCounts) -> CanaryCounts {
        CanaryCounts {
            acknowledged: self.acknowledged + other.acknowledged,
            found: self.found + other.found,
            lost: self.lost + other.lost,
            wrong: self.wrong + other.wrong,
            unchecked: self.unchecked + other.unchecked,
        }
    }
}

impl DowntimeTracker {
    pub(crate) fn record(&mut self, since_start: Duration, error: Option<String>) {
        self.longest = self.longest.max(since_start - self.last_success);
        if error.is_none() {
            self.last_success = since_start;
        }
        self.current = since_start - self.last_success;
        self.error = error;
    }

    /// Counts an attempt that still hangs. It has failed if the last success is older than `patience`.
    pub(crate) fn end(&mut self, since_start: Duration, patience: Duration) {
        let hangs = since_start - self.last_success > patience;
        let error = self.error.take().or_else(|| hangs.then(|| "no response came in time".to_owned()));
        self.record(since_start, error);
    }
}

impl CanaryVerdict {
    pub fn exit_code(&self) -> u8 {
        self.conclusion().0
    }

    fn conclusion(&self) -> (u8, String) {
        let cause =
            |outages: &DowntimeTracker| outages.error.clone().unwrap_or("no complete response came in time".to_owned());
        if let Some(example) = &self.example {
            (3, format!("FAILED: {example}"))
        } else if self.counts.acknowledged == 0 {
            (1, format!("UNKNOWN: no write was acknowledged: {}", cause(&self.writes)))
        } else if let Some(excess) = self.excess_downtime() {
            (4, format!("FAILED: {excess}"))
        } else if self.counts.unchecked > 0 {
            (1, format!("UNKNOWN: {} samples could not be checked: {}", self.counts.unchecked, cause(&self.reads)))
        } else if let Some(error) = &self.writes.error {
            (1, format!("UNKNOWN: writes failed for the last {:.1}s: {error}", self.writes.current.as_secs_f64()))
        } else {
            (0, "PASSED".to_owned())
        }
    }

    fn excess_downtime(&self) -> Option<String> {
        let limit = self.downtime_max?;
        let downtimes = [("writes", self.writes.longest), ("complete responses", self.reads.longest)];
        let (missing, downtime) = downtimes.into_iter().find(|(_, downtime)| *downtime > limit)?;
        Some(format!("{:.1}s without {missing} exceeds the maximum downtime of {limit:?}", downtime.as_secs_f64()))
    }
}

impl fmt::Display for CanaryCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CanaryCounts { acknowledged, found, lost, wrong, unchecked } = self;
        write!(f, "canary: {acknowledged} acknowledged, {found} found, {lost} lost, {wrong} wrong")?;
        if *unchecked > 0 {
            write!(f, ", {unchecked} unverified")?;
        }
        Ok(())
    }
}

impl fmt::Display for CanaryVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let writes = self.writes.longest.as_secs_f64();
        let responses = self.reads.longest.as_secs_f64();
        writeln!(f, "{}", self.counts)?;
        writeln!(f, "longest time without writes {writes:.1}s, without complete responses {responses:.1}s")?;
        for error in &self.unreachable {
            writeln!(f, "{error}")?;
        }
        f.write_str(&self.conclusion().1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_passes_only_if_writes_have_recovered() {
        let counts = CanaryCounts { acknowledged: 100, found: 100, ..CanaryCounts::default() };
        let mut verdict = CanaryVerdict { counts, ..CanaryVerdict::default() };
        verdict.writes.record(Duration::from_secs(1), None);
        verdict.writes.record(Duration::from_secs(9), Some("401".to_owned()));
        assert_eq!(verdict.conclusion(), (1, "UNKNOWN: writes failed for the last 8.0s: 401".to_owned()));
        verdict.writes.record(Duration::from_secs(10), None);
        for (seconds, code) in [(11, 0), (20, 1)] {
            let mut ended = verdict.clone();
            ended.writes.end(Duration::from_secs(seconds), Duration::from_secs(4));
            assert_eq!(ended.exit_code(), code);
        }
    }

    #[test]
    fn a_run_fails_after_more_downtime_than_allowed() {
        let check = |limit: Option<u64>, [writes, responses]: [u64; 2], example: Option<&str>, expected: (u8, &str)| {
            let outages =
                |seconds| DowntimeTracker { longest: Duration::from_secs(seconds), ..DowntimeTracker::default() };
            let verdict = CanaryVerdict {
                counts: CanaryCounts { acknowledged: 100, found: 100, ..CanaryCounts::default() },
                example: example.map(str::to_owned),
                writes: outages(writes),
                reads: outages(responses),
                downtime_max: limit.map(Duration::from_secs),
                ..CanaryVerdict::default()
            };
            assert_eq!(verdict.conclusion(), (expected.0, expected.1.to_owned()));
        };
        check(None, [99, 99], None, (0, "PASSED"));
        check(Some(30), [30, 30], None, (0, "PASSED"));
        check(Some(30), [31, 1], None, (4, "FAILED: 31.0s without writes exceeds the maximum downtime of 30s"));
        check(Some(5), [1, 6], None, (4, "FAILED: 6.0s without complete responses exceeds the maximum downtime of 5s"));
        check(Some(30), [31, 1], Some("a sample is lost"), (3, "FAILED: a sample is lost"));
    }
}
