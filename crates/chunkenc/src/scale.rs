//! Floats as integers. Most values are decimals with few digits, and their differences pack much better than their bits.

/// Each power is exact as a float, so every reader computes the same quotient as [`Scale::to_float`].
const POWERS: [f64; 10] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];

/// A number of decimal digits, from 0 to 9. The integer `i` stands for the float `i / 10^digits`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scale(u8);

impl Scale {
    pub fn new(digits: u8) -> Option<Scale> {
        (usize::from(digits) < POWERS.len()).then_some(Scale(digits))
    }

    pub fn digits(self) -> u8 {
        self.0
    }

    /// Finds the smallest scale at which all values return bit by bit, and replaces the content of `integers` with
    /// them. NaNs, infinities and negative zero have no scale.
    pub fn find(values: &[f64], integers: &mut Vec<i64>) -> Option<Scale> {
        let mut scale = Scale(0);
        loop {
            integers.clear();
            integers.extend(values.iter().map_while(|value| scale.to_integer(*value)));
            let Some(misfit) = values.get(integers.len()) else { return Some(scale) };
            // The values before it are tried again: a large one may not fit with more digits.
            scale = (scale.0 + 1..).map_while(Scale::new).find(|larger| larger.to_integer(*misfit).is_some())?;
        }
    }

    #[inline]
    pub fn to_float(self, integer: i64) -> f64 {
        if self.0 == 0 { integer as f64 } else { integer as f64 / POWERS[usize::from(self.0)] }
    }

    /// `None` unless [`Scale::to_float`] returns the same bits.
    #[inline]
    pub fn to_integer(self, value: f64) -> Option<i64> {
        let integer = if self.0 == 0 { value as i64 } else { (value * POWERS[usize::from(self.0)]).round() as i64 };
        (self.to_float(integer).to_bits() == value.to_bits()).then_some(integer)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn find(values: &[f64]) -> Option<(u8, Vec<i64>)> {
        let mut integers = vec![7];
        Scale::find(values, &mut integers).map(|scale| (scale.digits(), integers))
    }

    #[test]
    fn the_smallest_scale_is_found() {
        assert_eq!(find(&[]), Some((0, vec![])));
        assert_eq!(find(&[0.0, -3.0, 1e18]), Some((0, vec![0, -3, 1_000_000_000_000_000_000])));
        assert_eq!(find(&[1.0, 0.1, -20.07]), Some((2, vec![100, 10, -2007])));
        assert_eq!(find(&[1e-9]), Some((9, vec![1])));
    }

    #[test]
    fn values_that_would_change_have_no_scale() {
        for odd in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0, 1e-10, 1e19, 0.1 + 0.2] {
            assert_eq!(find(&[1.0, odd]), None, "{odd}");
        }
        assert_eq!(find(&[1e18, 0.25]), None, "each has a scale, but not the same");
    }

    proptest! {
        #[test]
        fn decimals_return_bit_by_bit(
            written in proptest::collection::vec(-1_000_000_000_000i64..1_000_000_000_000, 0..20),
            digits in 0..10u8,
        ) {
            let values: Vec<f64> = written.iter().map(|i| format!("{i}e-{digits}").parse().unwrap()).collect();
            let (found, integers) = find(&values).unwrap();
            prop_assert!(found <= digits);
            let back = integers.iter().map(|i| Scale(found).to_float(*i).to_bits());
            prop_assert!(back.eq(values.iter().map(|value| value.to_bits())));
        }
    }
}
