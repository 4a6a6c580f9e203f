//! Where the hyphens of a number go. That depends on the range that an agency has assigned it from.

use std::sync::LazyLock;

/// The first and the last prefix without hyphens, and the first with them.
type Range = (String, String, &'static str);

/// The ranges of publishers, and those of the first three digits. Both ascend.
static RANGES: LazyLock<(Vec<Range>, Vec<Range>)> = LazyLock::new(|| {
    let lines = include_str!("ranges.tsv").lines().filter_map(|line| line.split_once('\t'));
    let ranges = lines.map(|(first, last)| (first.replace('-', ""), last.replace('-', ""), first));
    ranges.partition(|(_, _, pattern)| pattern.contains('-'))
});

/// The twelve digits before the check digit, with their hyphens.
pub(super) fn hyphenated(digits: &str) -> String {
    let pattern = [&RANGES.0, &RANGES.1].into_iter().find_map(|ranges| {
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
