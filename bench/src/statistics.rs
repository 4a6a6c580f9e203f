//! Medians and percentiles.

/// Returns the given percentile (0 to 100) by the nearest-rank method, or 0 if `sorted` is empty.
pub fn percentile(sorted: &[u64], share: f64) -> u64 {
    if sorted.is_empty() {
        return 0;
    }
    let rank = (share / 100.0 * sorted.len() as f64).ceil() as usize;
    sorted[rank.clamp(1, sorted.len()) - 1]
}

/// The minimum, median and maximum of a set of numbers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct MinMedianMax {
    /// The smallest of the numbers.
    pub min: f64,
    /// The middle value, or the mean of the two middle values.
    pub median: f64,
    /// The largest of the numbers.
    pub max: f64,
}

impl MinMedianMax {
    /// Computes the spread of the finite values in `numbers`. Returns `None` if there are none.
    pub fn from_values(mut numbers: Vec<f64>) -> Option<MinMedianMax> {
        numbers.retain(|number| number.is_finite());
        numbers.sort_by(f64::total_cmp);
        let (min, max) = (*numbers.first()?, *numbers.last()?);
        let middle = numbers.len() / 2;
        let median = if numbers.len() % 2 == 1 {
            numbers[middle]
        } else {
            (numbers[middle - 1] + numbers[middle]) / 2.0
        };
        Some(MinMedianMax { min, median, max })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentile_uses_nearest_rank() {
        let hundred: Vec<u64> = (1..=100).collect();
        assert_eq!(percentile(&hundred, 50.0), 50);
        assert_eq!(percentile(&hundred, 99.0), 99);
        assert_eq!(percentile(&[7], 99.0), 7);
        assert_eq!(percentile(&[], 50.0), 0);
    }

    #[test]
    fn spread_has_min_median_and_max() {
        let check = |numbers: &[f64], expect: Option<(f64, f64, f64)>| {
            let got = MinMedianMax::from_values(numbers.to_vec()).map(|s| (s.min, s.median, s.max));
            assert_eq!(got, expect, "{numbers:?}");
        };
        check(&[3.0, 1.0, 2.0], Some((1.0, 2.0, 3.0)));
        check(&[4.0, 1.0], Some((1.0, 2.5, 4.0)));
        check(&[f64::NAN, 1.0], Some((1.0, 1.0, 1.0)));
        check(&[], None);
    }
}
