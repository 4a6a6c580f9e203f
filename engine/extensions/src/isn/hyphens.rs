//! Hyphenation of standard numbers such as ISBNs. The hyphen positions depend on the range from which an agency
//! assigned the number.

use std::sync::LazyLock;

/// A range of prefixes: the first and last prefix without hyphens, and the first prefix with hyphens.
type PrefixRange = (String, String, &'static str);

/// Two lists of prefix ranges: those that identify publishers, and those of just the first three digits. Both lists are
/// sorted in ascending order.
static PREFIX_RANGES: LazyLock<(Vec<PrefixRange>, Vec<PrefixRange>)> = LazyLock::new(|| {
    let lines = include_str!("ranges.tsv").lines().filter_map(|line| line.split_once('\t'));
    let ranges = lines.map(|(first, last)| (first.replace('-', ""), last.replace('-', ""), first));
    ranges.partition(|(_, _, pattern)| pattern.contains('-'))
});

/// Inserts hyphens into the twelve digits that precede the check digit.
pub(super) fn insert_hyphens(digits: &str) -> String {
    let pattern = [&PREFIX_RANGES.0, &PREFIX_RANGES.1].into_iter().find_map(|ranges| {
        let (_, last, pattern) =
            ranges[..ranges.partition_point(|(first, ..)| first.as_str() <= digits)].last()?;
        (digits[..last.len()] <= **last).then_some(*pattern)
    });
    let mut text = digits.to_owned();
    if let Some(pattern) = pattern {
        pattern
            .match_indices('-')
            .map(|(at, _)| at)
            .chain([pattern.len()])
            .for_each(|at| text.insert(at, '-'));
    }
    text
}
