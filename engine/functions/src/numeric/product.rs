//! Multiplication of two digit lists, without propagating carries.

/// Karatsuba multiplication is faster once both factors have at least this many digits.
const KARATSUBA_MIN_DIGITS: usize = 64;

/// Adds each `a[i] * b[j]` to `sums[i + j]`.
#[inline]
pub(super) fn add_digit_products(a: &[i16], b: &[i16], sums: &mut [u64]) {
    if a.len().min(b.len()) < KARATSUBA_MIN_DIGITS {
        return add_schoolbook(a, b, sums, |digit| digit as u64);
    }
    let [a, b] = [a, b].map(|digits| Vec::from_iter(digits.iter().map(|digit| *digit as u64)));
    add_karatsuba(&a, &b, sums);
}

#[inline]
fn add_schoolbook<T: Copy>(a: &[T], b: &[T], sums: &mut [u64], widen: impl Fn(T) -> u64) {
    for (at, factor) in a.iter().map(|digit| widen(*digit)).enumerate().filter(|(_, factor)| *factor != 0) {
        for (sum, digit) in sums[at..at + b.len()].iter_mut().zip(b) {
            *sum += factor * widen(*digit);
        }
    }
}

/// Adds the product of `a` and `b` to `sums` by Karatsuba's method. Each level of recursion adds the two halves of a
/// factor, giving half as many digits that are up to twice as large. So the sums grow by one bit per level.
fn add_karatsuba(a: &[u64], b: &[u64], sums: &mut [u64]) {
    let (long, short) = if a.len() < b.len() { (b, a) } else { (a, b) };
    if short.len() < KARATSUBA_MIN_DIGITS {
        return add_schoolbook(short, long, sums, |digit| digit);
    }
    let half = long.len().div_ceil(2);
    let (long_first, long_second) = long.split_at(half);
    if short.len() <= half {
        add_karatsuba(long_first, short, sums);
        return add_karatsuba(long_second, short, &mut sums[half..]);
    }
    let (short_first, short_second) = short.split_at(half);
    let product = |a: &[u64], b: &[u64]| {
        let mut sums = vec![0; a.len() + b.len() - 1];
        add_karatsuba(a, b, &mut sums);
        sums
    };
    let folded = |first: &[u64], second: &[u64]| {
        let mut sum = first.to_vec();
        add_elementwise(&mut sum, second);
        sum
    };
    let mut mixed = product(&folded(long_first, long_second), &folded(short_first, short_second));
    for (at, part) in [(0, product(long_first, short_first)), (2 * half, product(long_second, short_second))]
    {
        mixed.iter_mut().zip(&part).for_each(|(mixed, part)| *mixed -= part);
        add_elementwise(&mut sums[at..], &part);
    }
    add_elementwise(&mut sums[half..], &mixed);
}

fn add_elementwise(sums: &mut [u64], more: &[u64]) {
    sums.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn karatsuba_matches_schoolbook() {
        let lengths = [1, 63, 64, 65, 127, 128, 129, 200, 257, 1000];
        for (a_len, b_len) in lengths.into_iter().flat_map(|a| lengths.map(|b| (a, b))) {
            for step in [0, 7919] {
                let digits = |len: usize| {
                    Vec::from_iter((0..len).map(|at| (9999 - (at + len) * step % 10_000) as i16))
                };
                let (a, b) = (digits(a_len), digits(b_len));
                let (mut found, mut expect) = (vec![0; a_len + b_len - 1], vec![0; a_len + b_len - 1]);
                add_digit_products(&a, &b, &mut found);
                add_schoolbook(&a, &b, &mut expect, |digit| digit as u64);
                assert!(found == expect, "{a_len} by {b_len} digits");
            }
        }
    }
}
