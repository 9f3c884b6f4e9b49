//! Series descriptions: a metric and its values, as in rule tests and test scripts.
//!
//! `metric{a="b"} 1 2+3x4 _ _x2 stale {{schema:1 sum:3 buckets:[1 2]}}x5`

mod histogram;

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{FloatHistogram, Labels, stale_nan};

use super::labels::MetricDesc;
use super::{ParseResult, Parser, caught};
use crate::numbers;
use crate::token::Kind;

/// Adds the second histogram to the first, or subtracts it. The error is a text.
pub type CombineHistograms<'a> = dyn Fn(&FloatHistogram, &FloatHistogram, Sign) -> Result<FloatHistogram, String> + 'a;

/// Whether to add or to subtract.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    /// `+`
    Plus,
    /// `-`
    Minus,
}

/// A series description.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesDesc {
    /// The labels. If a name occurs twice, the last value is used.
    pub labels: Labels,
    /// The metric as written.
    pub metric: MetricDesc,
    /// One value per step, with repetitions expanded.
    pub values: Vec<SequenceValue>,
}

/// The value at one step.
#[derive(Clone, Debug, PartialEq)]
pub enum SequenceValue {
    /// `_`: no sample.
    Omitted,
    /// A float. `stale` gives the staleness marker.
    Float(f64),
    /// A native histogram.
    Histogram {
        histogram: Arc<FloatHistogram>,
        /// Whether `counter_reset_hint` was given. An explicit `unknown` is an expectation, no hint is not.
        hint_set: bool,
    },
}

/// Maximum number of values in a description, with repetitions expanded. Prometheus has no limit. Rule tests write
/// `0x10000000` for "for ever". A value takes 16 bytes.
const VALUES_MAX: u64 = 20_000_000;
/// Each histogram of `{{…}}+{{…}}x5` takes about as much memory as this many values.
const HISTOGRAM_WEIGHT: u64 = 20;

impl Parser<'_> {
    pub(super) fn series_description(&mut self, combine: &CombineHistograms<'_>) -> ParseResult<SeriesDesc> {
        let metric = self.metric()?;
        let mut values = Vec::new();
        while !matches!(self.peek(), Kind::Space | Kind::Eof | Kind::End) {
            if self.stuck_at_error_rule()? {
                self.unexpected("series values", "");
                break;
            }
        }
        while self.peek() == Kind::Space {
            self.take();
            if caught(self.series_item(&mut values, combine))?.is_none() {
                self.unexpected("series values", "");
                values.clear();
            }
        }
        // The last value of a name counts.
        let unique = BTreeMap::from_iter(metric.iter().filter(|(name, _)| !name.is_empty()));
        let labels = Labels::from_pairs(unique).expect("the names are unique and not empty");
        Ok(SeriesDesc { labels, metric, values })
    }

    /// Parses a value or repetition. Adds nothing if another space follows.
    fn series_item(&mut self, values: &mut Vec<SequenceValue>, combine: &CombineHistograms<'_>) -> ParseResult<()> {
        match self.peek() {
            Kind::Blank => {
                self.take();
                let count = self.repetitions()?.unwrap_or(1);
                self.repeat(values, &SequenceValue::Omitted, count)
            }
            Kind::OpenHist => self.histogram_item(values, combine),
            Kind::Identifier | Kind::Number | Kind::Duration | Kind::Add | Kind::Sub => self.float_item(values),
            _ => Ok(()),
        }
    }

    /// Parses `x5`, if present.
    fn repetitions(&mut self) -> ParseResult<Option<u64>> {
        if self.peek() != Kind::Times {
            return Ok(None);
        }
        self.take();
        self.uint().map(Some)
    }

    fn uint(&mut self) -> ParseResult<u64> {
        let token = self.expect(Kind::Number)?;
        Ok(numbers::parse_uint(self.word(token)).unwrap_or_else(|e| {
            self.error(super::pos(token), format!("invalid repetition in series values: {e}"));
            0
        }))
    }

    fn repeat(&mut self, values: &mut Vec<SequenceValue>, value: &SequenceValue, count: u64) -> ParseResult<()> {
        for _ in 0..self.check_count(values, count)? {
            values.push(value.clone());
        }
        Ok(())
    }

    /// Returns `count` if that many values can be added.
    fn check_count(&mut self, values: &[SequenceValue], count: u64) -> ParseResult<u64> {
        let present = u64::try_from(values.len()).unwrap_or(u64::MAX);
        if count.saturating_add(present) > VALUES_MAX {
            self.error(self.item_pos(), format!("too many series values, the limit is {VALUES_MAX}"));
            return Err(super::Unwind::Abort);
        }
        Ok(count)
    }

    /// Parses `1`, `1x2` or `1+2x3`. A repetition has one value more than its count, for time zero.
    fn float_item(&mut self, values: &mut Vec<SequenceValue>) -> ParseResult<()> {
        let mut value = self.series_value()?;
        match self.peek() {
            Kind::Times => {
                let count = self.repetitions()?.unwrap_or(0);
                self.repeat(values, &SequenceValue::Float(value), count.saturating_add(1))
            }
            Kind::Add | Kind::Sub => {
                let step = self.signed_number()?;
                self.expect(Kind::Times)?;
                let count = self.uint()?.saturating_add(1);
                for _ in 0..self.check_count(values, count)? {
                    values.push(SequenceValue::Float(value));
                    value += step;
                }
                Ok(())
            }
            _ => self.repeat(values, &SequenceValue::Float(value), 1),
        }
    }

    fn series_value(&mut self) -> ParseResult<f64> {
        if self.peek() != Kind::Identifier {
            return self.signed_number();
        }
        let token = self.take();
        if self.text(token) != b"stale" {
            self.unexpected("series values", "number or \"stale\"");
        }
        Ok(stale_nan())
    }

    /// Parses a number with an optional sign.
    fn signed_number(&mut self) -> ParseResult<f64> {
        let sign = loop {
            match self.peek() {
                Kind::Add | Kind::Number | Kind::Duration => break Sign::Plus,
                Kind::Sub => break Sign::Minus,
                _ => self.stuck()?,
            }
        };
        if matches!(self.peek(), Kind::Add | Kind::Sub) {
            self.take();
        }
        let number = self.unsigned_number()?;
        Ok(if sign == Sign::Minus { -number } else { number })
    }

    fn unsigned_number(&mut self) -> ParseResult<f64> {
        let token = self.expect_number()?;
        Ok(self.number_or_duration(token).value)
    }

    /// `{{…}}`, `{{…}}x2`, `{{…}}+{{…}}x3`
    fn histogram_item(&mut self, values: &mut Vec<SequenceValue>, combine: &CombineHistograms<'_>) -> ParseResult<()> {
        let (base, hint_set) = self.histogram()?;
        let base = Arc::new(base);
        let sign = match self.peek() {
            Kind::Times => {
                let count = self.repetitions()?.unwrap_or(0).saturating_add(1);
                return self.repeat(values, &SequenceValue::Histogram { histogram: base, hint_set }, count);
            }
            Kind::Add => Sign::Plus,
            Kind::Sub => Sign::Minus,
            _ => return self.repeat(values, &SequenceValue::Histogram { histogram: base, hint_set }, 1),
        };
        self.take();
        while self.peek() != Kind::OpenHist {
            self.stuck()?;
        }
        let (step, hint_set) = self.histogram()?;
        self.expect(Kind::Times)?;
        let count = self.uint()?;
        let count =
            self.check_count(values, count.saturating_add(1).saturating_mul(HISTOGRAM_WEIGHT))? / HISTOGRAM_WEIGHT;
        let mut current = base;
        for i in 0..count {
            if i > 0 {
                current = match combined(&current, &step, sign, combine) {
                    Ok(next) => Arc::new(next),
                    Err(message) => {
                        self.error(self.item_pos(), message);
                        break;
                    }
                };
            }
            values.push(SequenceValue::Histogram { histogram: Arc::clone(&current), hint_set });
        }
        Ok(())
    }
}

fn combined(
    base: &FloatHistogram,
    step: &FloatHistogram,
    sign: Sign,
    combine: &CombineHistograms<'_>,
) -> Result<FloatHistogram, String> {
    if base.schema > step.schema {
        let from = step.schema;
        let to = base.schema;
        return Err(format!("error combining histograms: cannot merge from schema {from} to {to}"));
    }
    combine(base, step, sign)
}
