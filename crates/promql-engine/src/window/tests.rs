//! Compares functions over all windows of a series with the same functions over single windows, computed as in
//! Prometheus.

use proptest::prelude::*;

use super::sums::mean;
use super::*;
use crate::column::is_absent;
use crate::{Interrupt, math};

/// Prometheus' function over one window `(end - range, end]`; `None` if it has no result.
fn naive(function: WindowFn, ts: &[i64], values: &[f64], end: i64, range: i64) -> Option<f64> {
    let n = values.len();
    if n == 0 {
        return None;
    }
    let ticker = &mut Ticker::new(&Interrupt::default());
    let fold = |beats: fn(f64, f64) -> bool| {
        let mut best = (values[0], ts[0]);
        for (v, t) in values.iter().zip(ts) {
            if beats(*v, best.0) || best.0.is_nan() {
                best = (*v, *t);
            }
        }
        best
    };
    let sum = || {
        let mut sum = 0.0;
        let mut c = 0.0;
        for v in values {
            (sum, c) = kahan(*v, sum, c);
        }
        if f64::is_infinite(sum) { sum } else { sum + c }
    };
    let pairs = |test: fn(f64, f64) -> bool| float(values.windows(2).filter(|p| test(p[0], p[1])).count());
    Some(match function {
        WindowFn::Sum => sum(),
        WindowFn::Avg => mean(values, ticker).unwrap(),
        WindowFn::Count => float(n),
        WindowFn::Min => fold(|a, b| a < b).0,
        WindowFn::Max => fold(|a, b| a > b).0,
        WindowFn::TsOfMin => secs(fold(|a, b| a <= b).1),
        WindowFn::TsOfMax => secs(fold(|a, b| a >= b).1),
        WindowFn::Stdvar => variance(values, ticker).unwrap(),
        WindowFn::Stddev => variance(values, ticker).unwrap().sqrt(),
        WindowFn::Quantile => math::quantile(QUANTILE, &mut values.to_vec()),
        WindowFn::Mad if values.iter().any(|v| v.is_nan()) => f64::NAN,
        WindowFn::Mad => {
            let median = math::quantile(0.5, &mut values.to_vec());
            math::quantile(0.5, &mut values.iter().map(|v| (v - median).abs()).collect::<Vec<f64>>())
        }
        WindowFn::Changes => pairs(|a, b| a != b && !(a.is_nan() && b.is_nan())),
        WindowFn::Resets => pairs(|a, b| b < a),
        WindowFn::Deriv if n < 2 => return None,
        WindowFn::Deriv => regression::line(ts, values, ts[0], ticker).unwrap().0,
        WindowFn::Rate | WindowFn::Increase | WindowFn::Delta if n < 2 => return None,
        WindowFn::Rate | WindowFn::Increase | WindowFn::Delta => {
            let is_counter = function != WindowFn::Delta;
            let mut change = values[n - 1] - values[0];
            for p in values.windows(2).filter(|p| is_counter && p[1] < p[0]) {
                change += p[0];
            }
            let mut to_start = secs(ts[0] - (end - range));
            let mut to_end = secs(end - ts[n - 1]);
            let interval = secs(ts[n - 1] - ts[0]);
            let average = interval / float(n - 1);
            let threshold = average * 1.1;
            if to_start >= threshold {
                to_start = average / 2.0;
            }
            if is_counter && change > 0.0 && values[0] >= 0.0 {
                to_start = to_start.min(interval * (values[0] / change));
            }
            if to_end >= threshold {
                to_end = average / 2.0;
            }
            let mut factor = (interval + to_start + to_end) / interval;
            if function == WindowFn::Rate {
                factor /= WindowSpec::new(range, WindowEnd::Before(0)).secs();
            }
            change * factor
        }
        _ => unreachable!("not in the list below"),
    })
}

const QUANTILE: f64 = 0.3;

const ALL: [WindowFn; 17] = [
    WindowFn::Sum,
    WindowFn::Avg,
    WindowFn::Count,
    WindowFn::Min,
    WindowFn::Max,
    WindowFn::TsOfMin,
    WindowFn::TsOfMax,
    WindowFn::Stdvar,
    WindowFn::Stddev,
    WindowFn::Mad,
    WindowFn::Quantile,
    WindowFn::Changes,
    WindowFn::Resets,
    WindowFn::Deriv,
    WindowFn::Rate,
    WindowFn::Increase,
    WindowFn::Delta,
];

fn same(a: f64, b: f64, tolerance: f64) -> bool {
    (a.is_nan() && b.is_nan()) || a == b || (a - b).abs() <= tolerance * a.abs().max(b.abs())
}

fn check(ts: &[i64], values: &[f64], grid: Grid, spec: WindowSpec) {
    let mut windows = Windows::default();
    windows.find(ts, grid, spec);
    let call =
        Call { samples: Samples { ts, values }, windows: &windows, grid, spec, numbers: [Number::Const(QUANTILE); 2] };
    let mut scratch = Scratch::default();
    let mut ticker = Ticker::new(&Interrupt::default());
    for function in ALL {
        let mut out = vec![ABSENT; grid.count];
        run(function, &call, &mut out, &mut scratch, &mut ticker).unwrap();
        for (i, v) in out.iter().enumerate() {
            let end = spec.end.for_step(grid.at(i));
            let lo = ts.partition_point(|t| *t <= end - spec.range);
            let hi = ts.partition_point(|t| *t <= end);
            let expected = naive(function, &ts[lo..hi], &values[lo..hi], end, spec.range);
            // Sums of different values may differ in the last bits. All other results are identical.
            let is_summed = matches!(
                function,
                WindowFn::Sum | WindowFn::Avg | WindowFn::Deriv | WindowFn::Rate | WindowFn::Increase
            );
            let is_constant = values[lo..hi].iter().all(|v| *v == values[lo]);
            let tolerance = if is_summed && !is_constant { 1e-12 } else { 0.0 };
            match expected {
                None => assert!(is_absent(*v), "{function:?} at step {i}: {v}"),
                Some(e) => assert!(
                    !is_absent(*v) && same(*v, e, tolerance),
                    "{function:?} at step {i}: {v}, expected {e} of {:?}",
                    &values[lo..hi]
                ),
            }
        }
    }
}

fn any_value() -> impl Strategy<Value = f64> {
    prop_oneof![
        8 => (0u32..1000).prop_map(f64::from),
        4 => -1e6..1e6f64,
        1 => Just(f64::NAN),
        1 => Just(f64::INFINITY),
        1 => Just(f64::NEG_INFINITY),
        1 => Just(0.0),
        1 => Just(1e300),
    ]
}

proptest! {
    #[test]
    fn moving_windows_give_the_same_result_as_single_windows(
        gaps in prop_oneof![
            proptest::collection::vec(prop_oneof![4 => Just(15_000i64), 1 => 1i64..200_000], 0..80),
            (prop_oneof![Just(15_000i64), Just(5_000i64), 1i64..50_000], 0..80usize).prop_map(|(gap, n)| vec![gap; n]),
        ],
        finite in any::<bool>(),
        values in proptest::collection::vec(any_value(), 80),
        step in prop_oneof![Just(15_000i64), 1_000i64..100_000],
        range in prop_oneof![Just(60_000i64), Just(300_000i64), 1_000i64..400_000],
        pinned in proptest::option::of(0i64..1_000_000),
    ) {
        let ts: Vec<i64> = gaps.iter().scan(0, |t, gap| { *t += gap; Some(*t) }).collect();
        let calm = |v: &f64| if finite && (!v.is_finite() || *v > 1e200) { 7.25 } else { *v };
        let values: Vec<f64> = values[..ts.len()].iter().map(calm).collect();
        let end = pinned.map_or(WindowEnd::Before(-20_000), WindowEnd::At);
        check(&ts, &values, Grid { start: -30_000, step, count: 60, is_instant: false }, WindowSpec::new(range, end));
    }
}

#[test]
fn prefix_sums_are_exact_for_values_of_different_magnitude() {
    let ts: Vec<i64> = (0..200).map(|i| i * 1000).collect();
    let grid = Grid { start: 0, step: 1000, count: 200, is_instant: false };
    let spec = WindowSpec::new(10_000, WindowEnd::Before(0));
    for values in [
        (0..200).map(|i| if i % 50 == 0 { 1e18 } else { 0.1 }).collect::<Vec<f64>>(),
        (0..200).map(|i| if i % 2 == 0 { 0.1 } else { -0.1 }).collect(),
        (0..200).map(|i| f64::from(i) * 1e-3 + 1e9).collect(),
        vec![f64::MAX / 4.0; 200],
    ] {
        check(&ts, &values, grid, spec);
    }
}

#[test]
fn windows_of_equal_values_give_exactly_the_result_of_prometheus() {
    let held = |i: i32| [0.0, 1.0, 1e6 + 0.1, 7.0, 1.0 / 3.0][(i / 40 % 5) as usize] * f64::from(1 + i / 200).sqrt();
    let values: Vec<f64> = (0..2000).map(held).collect();
    let ts: Vec<i64> = (0..2000).map(|i| i * 5000 + i % 3).collect();
    let grid = Grid { start: 0, step: 15_000, count: 660, is_instant: false };
    for range in [60_000, 65_000, 150_000] {
        check(&ts, &values, grid, WindowSpec::new(range, WindowEnd::Before(0)));
    }
}

#[test]
fn samples_seen_and_read_are_counted_as_in_prometheus() {
    let ts: Vec<i64> = (1..=10).map(|i| i * 10).collect();
    for (step, range, seen, read) in [(10, 30, 3 + 3 + 3, 3 + 2), (50, 30, 3 + 3, 3 + 3), (20, 20, 2 + 2 + 2, 2 + 4)] {
        let grid = Grid::new(50, 70 + step, step);
        let grid = Grid { count: if step == 50 { 2 } else { 3 }, ..grid };
        let spec = WindowSpec::new(range, WindowEnd::Before(0));
        let mut windows = Windows::default();
        windows.find(&ts, grid, spec);
        let totals = windows.totals(grid, spec);
        assert_eq!((totals.seen, totals.read), (seen, read), "step {step}, range {range}");
    }
}
