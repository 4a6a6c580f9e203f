//! Sort keys are stored in indexes: they must order as comparisons do, and must not change.

use redoubt_functions::collation::{Collation, Collator, Version};
use redoubt_functions::random::Prng;

const LOCALES: [&str; 9] = [
    "und",
    "sv",
    "fr-CA",
    "de-u-co-phonebk",
    "ja",
    "cs-u-kf-upper",
    "en-u-kn",
    "und-u-ka-shifted-ks-level4",
    "und-u-ks-level1-kc",
];

fn collators() -> impl Iterator<Item = (&'static str, &'static Collator)> {
    let both = |name| {
        [true, false]
            .map(|deterministic| (name, Collation::icu(name, deterministic, None).unwrap().collator.unwrap()))
    };
    LOCALES.into_iter().flat_map(both)
}

fn words() -> Vec<String> {
    let letters: Vec<char> = "aAäÄeéEchHßs -_.0019\u{301}\u{308}\u{1}Жяαあアー中한ก😀".chars().collect();
    let mut random = Prng::from_seed(1);
    (0..3000)
        .map(|count| (0..count % 6).map(|_| letters[random.next_u64() as usize % letters.len()]).collect())
        .collect()
}

#[test]
fn keys_order_as_comparisons_do() {
    let mut words = words();
    for (name, collator) in collators() {
        words.sort_by_cached_key(|word| collator.sort_key(word));
        for (a, b) in words.iter().zip(&words[1..]) {
            assert_eq!(
                collator.compare(a, b),
                collator.sort_key(a).cmp(&collator.sort_key(b)),
                "{name}: {a:?} {b:?}"
            );
        }
    }
}

#[test]
fn keys_are_those_of_the_version() {
    let words = words();
    let keys = collators().flat_map(|(_, collator)| words.iter().map(|word| collator.sort_key(word)));
    let checksum = keys.fold(0, |sum, key| crc32c::crc32c_append(sum, &key));
    assert_eq!(
        (Version::Icu.name(), checksum),
        ("icu4x-2.4", 1_388_508_643),
        "see docs/decisions/0030-collations.md"
    );
}
