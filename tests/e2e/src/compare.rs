//! Compares two results. Labels must be equal, and values equal except for rounding. NaN equals NaN.

use std::collections::BTreeMap;

use crate::api::{Labels, Points, QueryData};

/// The allowed relative difference. Correct implementations can add values in different orders.
pub const RELATIVE_MAX: f64 = 1e-12;

/// Whether the order of series matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// For queries that sort.
    Counts,
    Free,
}

/// The first difference between two results.
pub fn difference(ours: &QueryData, theirs: &QueryData, order: Order) -> Option<String> {
    match (ours, theirs) {
        (QueryData::Vector(ours), QueryData::Vector(theirs)) | (QueryData::Matrix(ours), QueryData::Matrix(theirs)) => {
            match order {
                Order::Counts => ordered(ours, theirs),
                Order::Free => unordered(ours, theirs),
            }
        }
        (QueryData::Scalar(our_time, ours), QueryData::Scalar(their_time, theirs)) => {
            (our_time != their_time || !equal(*ours, *theirs)).then(|| format!("{ours:?} and {theirs:?}"))
        }
        (QueryData::String(..), QueryData::String(..)) => (ours != theirs).then(|| format!("{ours:?} and {theirs:?}")),
        _ => Some("the answers are of different types".to_string()),
    }
}

/// Whether two values are equal except for rounding. The sign of zero matters.
pub fn equal(a: f64, b: f64) -> bool {
    if a.is_nan() || b.is_nan() {
        return a.is_nan() && b.is_nan();
    }
    if a == 0.0 && b == 0.0 {
        return a.is_sign_negative() == b.is_sign_negative();
    }
    a == b || (a - b).abs() <= RELATIVE_MAX * a.abs().max(b.abs())
}

fn ordered(ours: &[Points], theirs: &[Points]) -> Option<String> {
    let names = |series: &[Points]| series.iter().map(|one| one.labels.clone()).collect::<Vec<_>>();
    let our_names = names(ours);
    let their_names = names(theirs);
    if our_names != their_names {
        return Some(format!("different order: {our_names:?} and {their_names:?}"));
    }
    ours.iter().zip(theirs).find_map(|(a, b)| points(a, b))
}

fn unordered(ours: &[Points], theirs: &[Points]) -> Option<String> {
    let by_labels = |series: &[Points]| -> Result<BTreeMap<Labels, Points>, String> {
        let mut map = BTreeMap::new();
        for one in series {
            if map.insert(one.labels.clone(), one.clone()).is_some() {
                return Err(format!("duplicate series: {:?}", one.labels));
            }
        }
        Ok(map)
    };
    let (ours, theirs) = match (by_labels(ours), by_labels(theirs)) {
        (Ok(ours), Ok(theirs)) => (ours, theirs),
        (Err(why), _) | (_, Err(why)) => return Some(why),
    };
    if let Some(labels) = ours.keys().find(|labels| !theirs.contains_key(*labels)) {
        return Some(format!("only we have {labels:?} ({} series and {})", ours.len(), theirs.len()));
    }
    for (labels, b) in &theirs {
        let Some(a) = ours.get(labels) else {
            return Some(format!("only they have {labels:?} ({} series and {})", ours.len(), theirs.len()));
        };
        if let Some(why) = points(a, b) {
            return Some(why);
        }
    }
    None
}

fn points(a: &Points, b: &Points) -> Option<String> {
    let times = |one: &Points| one.samples.iter().map(|sample| sample.0).collect::<Vec<_>>();
    if times(a) != times(b) {
        let differing = times(a).into_iter().zip(times(b)).find(|(x, y)| x != y);
        let counts = (a.samples.len(), b.samples.len());
        return Some(format!("{:?}: other times: {counts:?} samples, first differing {differing:?}", a.labels));
    }
    let differs = a.samples.iter().zip(&b.samples).find(|(x, y)| !equal(x.1, y.1))?;
    Some(format!("{:?}: at {} {:?} and {:?}", a.labels, differs.0.0, differs.0.1, differs.1.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vector(values: &[(&str, f64)]) -> QueryData {
        let one = |&(name, value): &(&str, f64)| Points {
            labels: Labels::from([("a".to_string(), name.to_string())]),
            samples: vec![(5, value)],
        };
        QueryData::Vector(values.iter().map(one).collect())
    }

    #[test]
    fn rounding_and_nan_are_no_differences() {
        let base = vector(&[("x", 1.0), ("y", f64::NAN)]);
        let check = |other: &[(&str, f64)], order| difference(&base, &vector(other), order).is_none();
        assert!(check(&[("y", f64::NAN), ("x", 1.0 + 1e-13)], Order::Free));
        assert!(!check(&[("y", f64::NAN), ("x", 1.0)], Order::Counts));
        assert!(!check(&[("x", 1.0 + 1e-11), ("y", f64::NAN)], Order::Free));
        assert!(!check(&[("x", 1.0), ("y", 0.0)], Order::Free));
        assert!(equal(0.0, 0.0) && equal(-0.0, -0.0) && !equal(0.0, -0.0));
        assert!(!check(&[("x", 1.0)], Order::Free));
        assert!(!check(&[("x", 1.0), ("y", f64::NAN), ("z", 1.0)], Order::Free));
    }
}
