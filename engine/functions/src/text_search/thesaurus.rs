//! Thesaurus dictionaries, which replace phrases with other phrases. A subdictionary normalizes both sides of each
//! rule, and the input text.

use super::dictionary::{TsDictionary, WordLexeme, WordLexemes};
use super::files::malformed_file_error;
use crate::text::unicode::CtypeRules;
use redoubt_error::PgResult;
use rustc_hash::FxHashMap;

pub(super) struct Thesaurus {
    subdictionary: TsDictionary,
    /// A trie of the phrases that the thesaurus replaces, rooted at node 0. The empty lexeme matches any stop word.
    trie_edges: FxHashMap<(usize, String), usize>,
    /// The replacement phrases. Each is keyed by the trie node at which the phrase that it replaces ends.
    substitutes: FxHashMap<usize, Vec<WordLexemes>>,
}

impl Thesaurus {
    pub(super) fn parse(text: &str, subdictionary: TsDictionary) -> PgResult<Thesaurus> {
        let (mut trie_edges, mut substitutes) = (FxHashMap::default(), FxHashMap::default());
        let rules = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        for (rule, number) in rules.zip(1..) {
            let sides = rule
                .split_once(':')
                .filter(|(sample, substitute)| !sample.is_empty() && !substitute.is_empty());
            let (sample, substitute) = sides
                .ok_or_else(|| malformed_file_error(format!("unexpected end of line (rule {number})")))?;
            let normalized = |word: &str, side: &str| {
                let flaw = match subdictionary.lexize_word(CtypeRules::Unicode, word) {
                    None => "isn't recognized by subdictionary",
                    Some(forms) if forms.is_empty() => "is a stop word",
                    Some(forms) => return Ok(forms),
                };
                Err(malformed_file_error(format!("thesaurus {side} word \"{word}\" {flaw} (rule {number})")))
            };
            let mut nodes = vec![0];
            for word in sample.split_whitespace() {
                let keys =
                    trie_keys(&if word == "?" { WordLexemes::new() } else { normalized(word, "sample")? });
                for node in std::mem::take(&mut nodes) {
                    for key in &keys {
                        let new = trie_edges.len() + 1;
                        nodes.push(*trie_edges.entry((node, key.clone())).or_insert(new));
                    }
                }
            }
            let words = substitute.split_whitespace().map(|word| match word.strip_prefix('*') {
                Some(literal) if !literal.is_empty() => {
                    Ok(WordLexeme::single_lexeme_list(literal.into(), false))
                }
                _ => normalized(word.trim_start_matches('\\'), "substitute"),
            });
            let words = words.collect::<PgResult<Vec<_>>>()?;
            substitutes.extend(nodes.into_iter().map(|node| (node, words.clone())));
        }
        Ok(Thesaurus { subdictionary, trie_edges, substitutes })
    }

    /// Finds the longest of the thesaurus's sample phrases that `words` begins with. Each item of `words` carries a
    /// number. Returns the number of the phrase's last word, and the phrase that replaces the sample.
    pub(super) fn find_longest_phrase<'t>(
        &self,
        letters: CtypeRules,
        words: impl Iterator<Item = (usize, &'t str)>,
    ) -> Option<(usize, &[WordLexemes])> {
        let (mut nodes, mut longest) = (vec![0], None);
        for (label, word) in words {
            let keys = self
                .subdictionary
                .lexize_word(letters, word)
                .map(|forms| trie_keys(&forms))
                .unwrap_or_default();
            let steps = nodes.iter().flat_map(|node| keys.iter().map(|key| (*node, key.clone())));
            nodes = steps.filter_map(|step| self.trie_edges.get(&step).copied()).collect();
            if nodes.is_empty() {
                break;
            }
            longest =
                nodes.iter().find_map(|node| Some((label, &self.substitutes.get(node)?[..]))).or(longest);
        }
        longest
    }
}

/// Returns the thesaurus trie keys for a word: one for each alternative analysis of the word, made of that analysis's
/// lexemes.
fn trie_keys(forms: &[WordLexeme]) -> Vec<String> {
    let joined =
        |reading: &[WordLexeme]| Vec::from_iter(reading.iter().map(|form| form.text.as_str())).join(" ");
    if forms.is_empty() {
        vec![String::new()]
    } else {
        forms.chunk_by(|a, b| a.variant_number == b.variant_number).map(joined).collect()
    }
}
