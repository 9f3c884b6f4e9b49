//! Limits for the native histograms of a target. Source: `bucketLimitAppender`, `maxSchemaAppender` and `pickSchema` of
//! Prometheus `scrape/`.

use config::ScrapeConfig;
use exposition::HistogramChoice;
use model::{HistogramError, SCHEMA_MAX, SCHEMA_MIN, SampleValue};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct HistogramRules {
    /// Which histograms are read from a body.
    pub(crate) choice: HistogramChoice,
    /// Histograms with a finer resolution are reduced to this schema.
    schema_max: i32,
    /// Maximum number of buckets, if there is a limit: `native_histogram_bucket_limit`.
    buckets_max: Option<usize>,
}

/// Why a histogram is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FitError {
    /// The histogram has too many buckets even at the coarsest resolution.
    Buckets,
    Invalid(HistogramError),
}

impl From<HistogramError> for FitError {
    fn from(e: HistogramError) -> FitError {
        FitError::Invalid(e)
    }
}

impl HistogramRules {
    pub(crate) fn new(config: &ScrapeConfig, choice: HistogramChoice) -> HistogramRules {
        let limits = &config.limits;
        let buckets_max = usize::try_from(limits.native_histogram_buckets).unwrap_or(usize::MAX);
        HistogramRules {
            choice,
            schema_max: schema_of(limits.native_histogram_min_bucket_factor),
            buckets_max: (buckets_max > 0).then_some(buckets_max),
        }
    }

    /// Validates a histogram, and reduces its resolution until it is within the limits.
    pub(crate) fn fit(&self, value: &mut SampleValue) -> Result<(), FitError> {
        if value.is_stale() {
            return Ok(());
        }
        match value {
            SampleValue::Float(_) => return Ok(()),
            SampleValue::Histogram(h) => h.normalize()?,
            SampleValue::FloatHistogram(h) => h.normalize()?,
        }
        if (SCHEMA_MIN..=SCHEMA_MAX).contains(&schema(value)) && schema(value) > self.schema_max {
            reduce(value, self.schema_max)?;
        }
        let Some(max) = self.buckets_max else { return Ok(()) };
        while buckets(value) > max {
            // Custom buckets cannot be reduced.
            if schema(value) <= SCHEMA_MIN {
                return Err(FitError::Buckets);
            }
            reduce(value, schema(value) - 1)?;
        }
        Ok(())
    }
}

fn schema(value: &SampleValue) -> i32 {
    match value {
        SampleValue::Float(_) => 0,
        SampleValue::Histogram(h) => h.schema,
        SampleValue::FloatHistogram(h) => h.schema,
    }
}

fn buckets(value: &SampleValue) -> usize {
    match value {
        SampleValue::Float(_) => 0,
        SampleValue::Histogram(h) => h.positive_buckets.len() + h.negative_buckets.len(),
        SampleValue::FloatHistogram(h) => h.positive_buckets.len() + h.negative_buckets.len(),
    }
}

fn reduce(value: &mut SampleValue, schema: i32) -> Result<(), HistogramError> {
    match value {
        SampleValue::Float(_) => {}
        SampleValue::Histogram(h) => h.reduce_resolution(schema)?,
        SampleValue::FloatHistogram(h) => h.reduce_resolution(schema),
    }
    Ok(())
}

/// The finest resolution at which each bucket is at least `factor` times as wide as the one before. 0 means no limit.
fn schema_of(factor: f64) -> i32 {
    // NaN also means no limit.
    if factor.is_nan() || factor <= 1.0 {
        return SCHEMA_MAX;
    }
    let schema = (-factor.log2().log2()).floor();
    (SCHEMA_MIN..=SCHEMA_MAX).rev().find(|s| f64::from(*s) <= schema).unwrap_or(SCHEMA_MIN)
}

#[cfg(test)]
mod tests {
    use model::{CUSTOM_BUCKETS_SCHEMA, FloatHistogram, Histogram, Span};

    use super::*;

    fn rules(schema_max: i32, buckets_max: usize) -> HistogramRules {
        let buckets_max = (buckets_max > 0).then_some(buckets_max);
        HistogramRules { choice: HistogramChoice::default(), schema_max, buckets_max }
    }

    /// A histogram with `n` buckets from the first, each with one observation, as integers.
    fn integers(schema: i32, n: u32) -> SampleValue {
        let mut positive_buckets = vec![0; n as usize];
        positive_buckets.iter_mut().take(1).for_each(|first| *first = 1);
        let positive_spans = vec![Span { offset: 1, length: n }];
        let count = u64::from(n);
        SampleValue::Histogram(Box::new(Histogram {
            schema,
            count,
            positive_spans,
            positive_buckets,
            ..Histogram::default()
        }))
    }

    fn floats(value: &SampleValue) -> SampleValue {
        let SampleValue::Histogram(h) = value else { unreachable!("the argument has integers") };
        SampleValue::FloatHistogram(Box::new(h.to_float()))
    }

    #[test]
    fn a_bucket_factor_selects_a_schema() {
        for (factor, schema) in [
            (0.0, 8),
            (1.002, 8),
            (1.00271, 8),
            (1.003, 7),
            (1.1, 2),
            (1.5, 0),
            (2.0, 0),
            (3.0, -1),
            (65536.0, -4),
            (1e9, -4),
        ] {
            assert_eq!(schema_of(factor), schema, "{factor}");
        }
    }

    #[test]
    fn the_resolution_is_reduced_until_a_histogram_fits() {
        for (schema, n, rules, coarser, left) in [
            (3, 8, rules(8, 0), 3, 8),
            (3, 8, rules(1, 0), 1, 2),
            (3, 8, rules(8, 8), 3, 8),
            (3, 8, rules(8, 4), 2, 4),
            (3, 8, rules(2, 1), 0, 1),
            (-1, 2, rules(1, 1), -2, 1),
        ] {
            let made = integers(schema, n);
            for mut value in [floats(&made), made] {
                assert_eq!(rules.fit(&mut value), Ok(()));
                assert_eq!((super::schema(&value), buckets(&value)), (coarser, left), "{schema} {n} {rules:?}");
            }
        }
    }

    #[test]
    fn histograms_that_cannot_be_reduced_are_rejected() {
        let far = |offset| Span { offset, length: 1 };
        let mut value = SampleValue::FloatHistogram(Box::new(FloatHistogram {
            count: 2.0,
            positive_spans: vec![far(0), far(1000)],
            positive_buckets: vec![1.0, 1.0],
            ..FloatHistogram::default()
        }));
        assert_eq!(rules(8, 1).fit(&mut value), Err(FitError::Buckets));
        let mut value = SampleValue::Histogram(Box::new(Histogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            count: 2,
            positive_spans: vec![Span { offset: 0, length: 2 }],
            positive_buckets: vec![1, 0],
            custom_values: vec![1.0],
            ..Histogram::default()
        }));
        assert_eq!(rules(0, 2).fit(&mut value), Ok(()));
        assert_eq!(rules(0, 1).fit(&mut value), Err(FitError::Buckets));
        let mut bad = SampleValue::Histogram(Box::new(Histogram { count: 2, ..Histogram::default() }));
        assert!(matches!(rules(8, 0).fit(&mut bad), Err(FitError::Invalid(_))));
    }
}
