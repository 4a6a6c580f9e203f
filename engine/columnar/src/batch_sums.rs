//! Per-group counts and sums of a batch of integers. Each sum is split into several partial sums, because the CPU
//! cannot run successive additions to one memory location in parallel.

/// The number of partial sums per group. Consecutive rows are added to different ones.
const PARTIAL_SUMS_PER_GROUP: usize = 4;

/// Sums `values` by group, and reports the results by calling `add(group, count, sum)`, possibly several times for one
/// group. Each row is included in exactly one call.
#[inline]
pub(crate) fn sum_by_group(
    groups: &[usize],
    group_count: usize,
    values: impl Iterator<Item = i64>,
    mut add: impl FnMut(usize, i64, i128),
) {
    if group_count == 1 && !groups.is_empty() {
        // Summing the high and low 32 bits separately cannot overflow within a batch, and can be vectorised.
        let (high, low) = values.fold((0_i64, 0_i64), |(high, low), value| {
            (high.wrapping_add(value >> 32), low.wrapping_add(value & 0xffff_ffff))
        });
        add(0, groups.len() as i64, (i128::from(high) << 32) + i128::from(low));
    } else if group_count * PARTIAL_SUMS_PER_GROUP * 8 > groups.len() {
        groups.iter().zip(values).for_each(|(group, value)| add(*group, 1, value.into()));
    } else {
        let mut parts = vec![[(0_i64, 0_i128); PARTIAL_SUMS_PER_GROUP]; group_count];
        for ((group, value), row) in groups.iter().zip(values).zip(0..groups.len()) {
            let (count, sum) = &mut parts[*group][row % PARTIAL_SUMS_PER_GROUP];
            (*count, *sum) = (count.wrapping_add(1), sum.wrapping_add(value.into()));
        }
        for (group, lanes) in parts.iter().enumerate() {
            lanes.iter().filter(|(count, _)| *count > 0).for_each(|&(count, sum)| add(group, count, sum));
        }
    }
}
