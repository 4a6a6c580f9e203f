//! Adds random planner hints to statements. The hints must not change any result, and PostgreSQL treats them as a
//! comment.

use crate::raw_client::RawClient;
use crate::rng::SeededRng;

const SCAN_HINTS: &[&str] = &[
    "SeqScan",
    "IndexScan",
    "IndexOnlyScan",
    "BitmapScan",
    "TidScan",
    "NoSeqScan",
    "NoIndexScan",
    "NoIndexOnlyScan",
    "NoBitmapScan",
];
const JOIN_HINTS: &[&str] =
    &["NestLoop", "HashJoin", "MergeJoin", "NoNestLoop", "NoHashJoin", "NoMergeJoin", "Memoize", "NoMemoize"];
const HINT_SETTINGS: &[&str] = &[
    "enable_material off",
    "enable_sort off",
    "enable_hashagg off",
    "join_collapse_limit 1",
    "random_page_cost 0",
    "work_mem 64kB",
    "redoubt.executor row",
    "redoubt.executor datafusion",
];

/// A generator of hints. It has its own RNG, so that hints do not change the statements of a seed.
pub(super) struct HintGenerator(SeededRng);

impl HintGenerator {
    /// Creates the generator, and enables hints in a superuser's Redoubt session with LOAD. Earlier releases reject the
    /// LOAD and ignore hints.
    pub(super) fn new(ours: &mut RawClient, seed: u64) -> HintGenerator {
        ours.query("LOAD 'pg_hint_plan'");
        HintGenerator(SeededRng::new(seed))
    }

    /// Adds hints to the statement with a probability of one in three.
    pub(super) fn maybe_add_hints(&mut self, text: &str, tables: &[&str]) -> String {
        if self.0.next_below(3) == 0 { self.add_hints(text, tables) } else { text.into() }
    }

    /// Prefixes the statement with a comment of hints for its aliases and for those of `tables` that it mentions.
    pub(super) fn add_hints(&mut self, text: &str, tables: &[&str]) -> String {
        let names = relation_names_in(text, tables);
        // A name may be ambiguous, and the message about that must not become part of the response.
        let mut hints = vec!["Set(pg_hint_plan.parse_messages debug1)".to_string()];
        for _ in 0..self.0.next_below(8) + 1 {
            hints.extend(self.random_hint(&names));
        }
        format!("/*+ {} */ {text}", hints.join(" "))
    }

    fn random_hint(&mut self, names: &[&str]) -> Option<String> {
        let rng = &mut self.0;
        // Names that are close together in the text usually belong to the same join.
        let start = rng.next_below(names.len().max(1));
        let mut near = Vec::from_iter(names.iter().skip(start).take(2 + rng.next_below(3)).copied());
        for at in 1..near.len() {
            near.swap(at, rng.next_below(at + 1));
        }
        let (first, all) = (*near.first()?, near.join(" "));
        Some(match rng.next_below(if near.len() > 1 { 20 } else { 8 }) {
            0..5 => format!("{}({first})", rng.pick(SCAN_HINTS)),
            5 => format!(
                "{}Regexp({first} {})",
                rng.pick(&SCAN_HINTS[1..4]),
                rng.pick(&["pkey", "_a", "_b", "."])
            ),
            6 => format!("Set({})", rng.pick(HINT_SETTINGS)),
            7 => format!("Parallel({first} {})", rng.pick(&["0", "2", "2 hard"])),
            8..13 => format!("{}({all})", rng.pick(JOIN_HINTS)),
            13..15 => format!("Rows({all} {})", rng.pick(&["#1", "#1e9", "*1000", "-1000"])),
            15..17 => format!("Leading({all})"),
            _ => format!("Leading({})", random_join_order(rng, &near)),
        })
    }
}

/// Returns a random join order for the given relation names, as nested pairs.
fn random_join_order(rng: &mut SeededRng, names: &[&str]) -> String {
    if let [name] = names {
        return (*name).into();
    }
    let (outer, inner) = names.split_at(1 + rng.next_below(names.len() - 1));
    format!("({} {})", random_join_order(rng, outer), random_join_order(rng, inner))
}

/// Returns the words that qualify a column or are among `tables`, without duplicates, in order of appearance.
fn relation_names_in<'t>(text: &'t str, tables: &[&str]) -> Vec<&'t str> {
    let words = || text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '.');
    let qualifiers = Vec::from_iter(words().filter_map(|word| Some(word.split_once('.')?.0)));
    let mut names = Vec::new();
    for word in words().filter(|word| word.starts_with(|c: char| c.is_ascii_alphabetic())) {
        let is_name = qualifiers.contains(&word) || tables.contains(&word);
        if is_name && !names.contains(&word) {
            names.push(word);
        }
    }
    names
}
