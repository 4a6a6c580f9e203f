//! Tests of sort keys. They are stored in indexes, so they must sort like the comparison function and must never
//! change.

use redoubt_functions::collation::{Collation, Collator, CollatorVersion};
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

fn sample_words() -> Vec<String> {
    let letters: Vec<char> = "aAäÄeéEchHßs -_.0019\u{301}\u{308}\u{1}Жяαあアー中한ก😀".chars().collect();
    let mut random = Prng::from_seed(1);
    (0..3000)
        .map(|count| (0..count % 6).map(|_| letters[random.next_u64() as usize % letters.len()]).collect())
        .collect()
}

#[test]
fn sort_keys_agree_with_comparisons() {
    let mut words = sample_words();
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
fn sort_keys_are_stable_for_the_version() {
    let words = sample_words();
    let keys = collators().flat_map(|(_, collator)| words.iter().map(|word| collator.sort_key(word)));
    let checksum = keys.fold(0, |sum, key| crc32c::crc32c_append(sum, &key));
    assert_eq!(
        (CollatorVersion::Icu.name(), checksum),
        ("icu4x-2.4", 1_388_508_643),
        "see docs/decisions/0030-collations.md"
    );
}

fn glibc_collator(locale: &str, version: CollatorVersion) -> &'static Collator {
    Collation::libc(locale, "C", Some(version.name())).unwrap().collator.unwrap()
}

#[test]
fn glibc_keys_agree_with_comparisons_and_round_trip() {
    let mut words = sample_words();
    words.extend(["a".repeat(100), "aB-".repeat(40), format!("{}A{}_", "я".repeat(32), "1".repeat(65))]);
    for (locale, version) in [
        ("en_US", CollatorVersion::Glibc226),
        ("cs_CZ", CollatorVersion::Glibc228),
        ("ja_JP", CollatorVersion::Glibc228),
    ] {
        let collator = glibc_collator(locale, version);
        assert_eq!(Collator::named(&collator.name(), true).unwrap(), collator);
        words.sort_by_cached_key(|word| collator.sort_key(word));
        for (a, b) in words.iter().zip(&words[1..]) {
            let key = collator.sort_key(a);
            assert_eq!(collator.compare(a, b), key.cmp(&collator.sort_key(b)), "{locale}: {a:?} {b:?}");
            assert_eq!(collator.decode_sort_key(&key).as_ref(), Some(a), "{locale}");
        }
        assert_eq!(collator.decode_sort_key(&[0x20, 0x20]), None);
    }
}

/// Checks that glibc sort keys never change. The weights come from ICU4X, `regex-syntax`, `encoding_rs` and the
/// standard library, so upgrading any of them could change the keys.
#[test]
fn glibc_keys_are_stable_for_each_version() {
    let mut words = vec![String::new()];
    for _ in 0..4 {
        words = words
            .iter()
            .flat_map(|word| "aAéch -1я中😀".chars().map(move |c| format!("{word}{c}")))
            .collect();
    }
    words.extend(('\u{1}'..'\u{20000}').filter(|c| *c != '\n').map(String::from));
    for (locale, version, expected) in [
        ("en_US", CollatorVersion::Glibc228, 8_975_993_711_535_178_048_u64),
        ("en_US", CollatorVersion::Glibc226, 13_841_696_002_460_809_966),
        ("cs_CZ", CollatorVersion::Glibc228, 6_469_946_336_689_805_589),
        ("ja_JP", CollatorVersion::Glibc228, 17_151_326_427_262_419_507),
        ("zh_CN", CollatorVersion::Glibc226, 18_234_680_386_704_028_713),
    ] {
        let collator = glibc_collator(locale, version);
        let mut keys = Vec::from_iter(words.iter().map(|word| collator.sort_key(word)));
        keys.sort();
        let hash = fnv_hash(keys.into_iter().flatten());
        assert_eq!(hash, expected, "{locale} {version:?}: see docs/decisions/0097-glibc-orders.md");
    }
}

/// Checks that the order of characters never changes. Checking the set of sort keys is not enough, because two letters
/// could swap keys. Danish is included because it sorts upper case first, which depends on the standard library's case
/// tables.
#[test]
fn glibc_character_order_is_stable_for_each_version() {
    let mut characters = Vec::from_iter(('\u{1}'..'\u{20000}').map(String::from));
    for (locale, version, expected) in [
        ("en_US", CollatorVersion::Glibc228, 12_200_575_288_060_818_145_u64),
        ("en_US", CollatorVersion::Glibc226, 14_911_332_821_599_350_357),
        ("cs_CZ", CollatorVersion::Glibc228, 18_359_567_578_427_874_929),
        ("ja_JP", CollatorVersion::Glibc228, 12_826_134_729_900_214_629),
        ("zh_CN", CollatorVersion::Glibc226, 1_145_177_041_698_168_573),
        ("da_DK", CollatorVersion::Glibc228, 9_883_240_436_130_506_323),
        ("th_TH", CollatorVersion::Glibc226, 13_204_580_932_500_110_427),
    ] {
        let collator = glibc_collator(locale, version);
        characters.sort_by_cached_key(|text| collator.sort_key(text));
        let hash = fnv_hash(characters.iter().flat_map(|text| text.bytes()));
        assert_eq!(hash, expected, "{locale} {version:?}: see docs/decisions/0097-glibc-orders.md");
    }
}

fn fnv_hash(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}
