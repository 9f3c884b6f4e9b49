//! The step of a panel, and Grafana's global variables such as `$__rate_interval`.
//!
//! Source: Grafana's `pkg/promlib/models/query.go`.

use model::{DurationMs, TimestampMs};

use crate::interpolate::VariableSelection;

/// Grafana's default.
pub(crate) const DEFAULT_SCRAPE_INTERVAL: DurationMs = DurationMs::secs(15);
/// A panel of half the screen's width has about this many steps.
const STEPS_MAX: i64 = 600;

#[derive(Clone, Copy)]
pub(crate) struct Intervals {
    pub(crate) scrape: DurationMs,
    /// The *Min interval* of the panel. It only raises the step.
    pub(crate) panel_min: Option<DurationMs>,
    /// The *Min step* of the query. It also replaces the scrape interval.
    pub(crate) step_min: Option<DurationMs>,
}

#[derive(Clone, Copy)]
pub(crate) struct Globals {
    pub(crate) end: TimestampMs,
    pub(crate) range: DurationMs,
    pub(crate) step: DurationMs,
    pub(crate) rate_interval: DurationMs,
}

impl Intervals {
    pub(crate) fn from_scrape(scrape: DurationMs) -> Intervals {
        Intervals { scrape, panel_min: None, step_min: None }
    }
}

impl Globals {
    pub(crate) fn new(end: TimestampMs, range: DurationMs, intervals: Intervals) -> Globals {
        let of_range = DurationMs::secs((range.0 / STEPS_MAX / 1000).max(1));
        let of_panel = of_range.max(intervals.panel_min.unwrap_or(intervals.scrape));
        let scrape = intervals.step_min.unwrap_or(intervals.scrape);
        Globals {
            end,
            range,
            step: intervals.step_min.map_or(of_panel, |step_min| of_range.max(step_min)),
            rate_interval: DurationMs((of_panel.0 + scrape.0).max(4 * scrape.0)),
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<VariableSelection> {
        Some(VariableSelection::single(&match name {
            "__interval" => self.step.to_string(),
            "__interval_ms" => self.step.0.to_string(),
            "__rate_interval" => self.rate_interval.to_string(),
            "__rate_interval_ms" => self.rate_interval.0.to_string(),
            "__range" => self.range.to_string(),
            "__range_s" => (self.range.0 / 1000).to_string(),
            "__range_ms" => self.range.0.to_string(),
            "__from" => (self.end - self.range).0.to_string(),
            "__to" => self.end.0.to_string(),
            _ => return None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_minimum_step_of_a_query_replaces_the_scrape_interval() {
        let minute = Some(DurationMs::mins(1));
        for (hours, panel_min, step_min, expected) in [
            (1, None, None, "15s 1m"),
            (24, None, None, "2m24s 2m39s"),
            (1, None, minute, "1m 4m"),
            (1, minute, None, "1m 1m15s"),
        ] {
            let intervals = Intervals { scrape: DEFAULT_SCRAPE_INTERVAL, panel_min, step_min };
            let globals = Globals::new(TimestampMs(0), DurationMs::hours(hours), intervals);
            assert_eq!(format!("{} {}", globals.step, globals.rate_interval), expected);
        }
    }
}
