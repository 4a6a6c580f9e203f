//! Affix files, in Ispell's format and in Hunspell's.

use crate::text::unicode::CtypeRules;
use crate::text_search::files::malformed_file_error;
use redoubt_error::PgResult;
use regex_automata::meta::Regex;
use rustc_hash::FxHashMap;
use std::sync::OnceLock;

pub(super) type AffixFlag = u64;

/// Bit flags for the positions in a compound word at which a word or an affix may appear.
pub(super) type CompoundPositions = u8;
pub(super) const STANDALONE_WORD: CompoundPositions = 1;
pub(super) const COMPOUND_FIRST: CompoundPositions = 2;
pub(super) const COMPOUND_MIDDLE: CompoundPositions = 4;
pub(super) const COMPOUND_LAST: CompoundPositions = 8;
const COMPOUND_ANY_POSITION: CompoundPositions = COMPOUND_FIRST | COMPOUND_MIDDLE | COMPOUND_LAST;
// Further compound flags, which are not positions.
const COMPOUND_ONLY: CompoundPositions = 16;
const COMPOUND_PERMITTED: CompoundPositions = 32;
const COMPOUND_FORBIDDEN: CompoundPositions = 64;

pub(super) struct Affix {
    pub flag: AffixFlag,
    /// The text that the affix removes from the stem.
    pub stripped_text: String,
    /// Whether the affix can be combined with one at the other end of the word (the cross product flag).
    pub is_cross_product: bool,
    pub compound_positions: CompoundPositions,
    condition: String,
    condition_regex: OnceLock<Option<Regex>>,
}

impl Affix {
    pub(super) fn applies_to(&self, stem: &str) -> bool {
        self.condition_regex
            .get_or_init(|| Regex::new(&self.condition).ok())
            .as_ref()
            .is_some_and(|regex| regex.is_match(stem))
    }
}

#[derive(Default)]
enum FlagNotation {
    #[default]
    Letter,
    TwoLetters,
    Number,
}

#[derive(Default)]
pub(super) struct Affixes {
    /// The prefix rules, keyed by the text that they add to a stem.
    pub prefixes: FxHashMap<String, Vec<Affix>>,
    pub suffixes: FxHashMap<String, Vec<Affix>>,
    pub compound_flags: FxHashMap<AffixFlag, CompoundPositions>,
    notation: FlagNotation,
    /// The sets of affix flags that Hunspell's `AF` (alias) lines define, indexed by alias number. The first entry
    /// means no flags.
    flag_set_aliases: Vec<String>,
}

/// The properties shared by all affix rules that are defined under one affix flag.
#[derive(Clone, Copy, Default)]
struct AffixGroup {
    is_suffix: bool,
    flag: AffixFlag,
    allows_cross_product: bool,
    compound_bits: CompoundPositions,
}

impl Affixes {
    pub(super) fn parse(text: &str) -> PgResult<Affixes> {
        let lines = Vec::from_iter(text.lines().map(|line| Vec::from_iter(line.split_ascii_whitespace())));
        let mut affixes = Affixes::default();
        affixes.read_options(&lines)?;
        match lines.iter().any(|line| matches!(line[..], ["PFX" | "SFX", ..])) {
            true => affixes.read_hunspell(&lines)?,
            false => affixes.read_ispell(text)?,
        }
        Ok(affixes)
    }

    fn read_options(&mut self, lines: &[Vec<&str>]) -> PgResult<()> {
        for line in lines {
            match line[..] {
                ["FLAG", "long", ..] => self.notation = FlagNotation::TwoLetters,
                ["FLAG", "num", ..] => self.notation = FlagNotation::Number,
                ["AF", _count, ..] if self.flag_set_aliases.is_empty() => {
                    self.flag_set_aliases.push(String::new())
                }
                ["AF", flags, ..] => self.flag_set_aliases.push(flags.into()),
                _ => {}
            }
        }
        for line in lines {
            let (flag, marks) = match line[..] {
                ["COMPOUNDFLAG", flag, ..] | ["compoundwords", "controlled", flag, ..] => {
                    (flag, COMPOUND_ANY_POSITION)
                }
                ["COMPOUNDBEGIN", flag, ..] => (flag, COMPOUND_FIRST),
                ["COMPOUNDMIDDLE", flag, ..] => (flag, COMPOUND_MIDDLE),
                ["COMPOUNDEND" | "COMPOUNDLAST", flag, ..] => (flag, COMPOUND_LAST),
                ["ONLYINCOMPOUND", flag, ..] => (flag, COMPOUND_ONLY),
                ["COMPOUNDPERMITFLAG", flag, ..] => (flag, COMPOUND_PERMITTED),
                ["COMPOUNDFORBIDFLAG", flag, ..] => (flag, COMPOUND_FORBIDDEN),
                _ => continue,
            };
            self.compound_flags.extend(self.parse_flags(flag)?.first().map(|flag| (*flag, marks)));
        }
        Ok(())
    }

    fn read_hunspell(&mut self, lines: &[Vec<&str>]) -> PgResult<()> {
        let mut allows_cross_product = false;
        for line in lines {
            let [kind @ ("PFX" | "SFX"), flag, stripped, added, ref rest @ ..] = line[..] else { continue };
            let Some(condition) = rest.first().filter(|word| !word.starts_with('#')) else {
                allows_cross_product = stripped.eq_ignore_ascii_case("y");
                continue;
            };
            let [flag] = self.parse_flags(flag)?[..] else { continue };
            let (added, further) = added.split_once('/').unwrap_or((added, ""));
            let compound_bits = self.compound_bits(&self.parse_flags(self.resolve_flag_alias(further)?)?);
            let [stripped, added] = [stripped, added].map(|text| if text == "0" { "" } else { text });
            self.add_affix(
                AffixGroup { is_suffix: kind == "SFX", flag, allows_cross_product, compound_bits },
                [condition, stripped, added],
            )?;
        }
        Ok(())
    }

    fn read_ispell(&mut self, text: &str) -> PgResult<()> {
        let mut group = AffixGroup::default();
        for line in text.lines() {
            let line: String =
                line.chars().take_while(|c| *c != '#').filter(|c| !c.is_whitespace()).collect();
            if line.eq_ignore_ascii_case("prefixes") || line.eq_ignore_ascii_case("suffixes") {
                group.is_suffix = line.starts_with(['s', 'S']);
            } else if let Some((condition, change)) = line.split_once('>').filter(|_| group.flag != 0) {
                let (stripped, added) =
                    change.strip_prefix('-').and_then(|both| both.split_once(',')).unwrap_or(("", change));
                self.add_affix(group, [condition, stripped, if added == "-" { "" } else { added }])?;
            } else if let Some(flag) = line.strip_prefix("flag").filter(|rest| !rest.starts_with("marker")) {
                group.allows_cross_product = flag.starts_with('*');
                group.compound_bits = if flag.starts_with('~') { COMPOUND_ONLY } else { 0 };
                group.flag =
                    flag.strip_suffix(':').unwrap_or(flag).chars().next_back().map_or(0, AffixFlag::from);
            }
        }
        Ok(())
    }

    fn add_affix(
        &mut self,
        AffixGroup { is_suffix, flag, allows_cross_product: is_cross_product, compound_bits }: AffixGroup,
        parts: [&str; 3],
    ) -> PgResult<()> {
        let [condition, stripped_text, added] = parts.map(|part| CtypeRules::Unicode.lower_text(part));
        let condition = if is_suffix { format!("{condition}$") } else { format!("^{condition}") };
        regex_syntax::parse(&condition)
            .map_err(|_| malformed_file_error(format!("invalid affix condition \"{}\"", parts[0])))?;
        // A suffix may always end a compound, and a prefix may always start one, as for any word.
        let (table, outside) = if is_suffix {
            (&mut self.suffixes, COMPOUND_LAST)
        } else {
            (&mut self.prefixes, COMPOUND_FIRST)
        };
        let positions = if compound_bits & COMPOUND_FORBIDDEN == 0 {
            allowed_positions(compound_bits) | outside
        } else {
            allowed_positions(compound_bits) & STANDALONE_WORD
        };
        table.entry(added).or_default().push(Affix {
            flag,
            stripped_text,
            is_cross_product,
            compound_positions: positions,
            condition,
            condition_regex: OnceLock::new(),
        });
        Ok(())
    }

    /// Resolves an alias for a set of affix flags. If the affix file defines aliases in `AF` lines, `written` is the
    /// number of such an alias.
    pub(super) fn resolve_flag_alias<'a>(&'a self, written: &'a str) -> PgResult<&'a str> {
        if self.flag_set_aliases.is_empty() || written.is_empty() {
            return Ok(written);
        }
        let found = written.parse::<usize>().ok().and_then(|number| self.flag_set_aliases.get(number));
        found
            .map(String::as_str)
            .ok_or_else(|| malformed_file_error(format!("invalid affix alias \"{written}\"")))
    }

    pub(super) fn parse_flags(&self, written: &str) -> PgResult<Vec<AffixFlag>> {
        let letters = Vec::from_iter(written.chars().map(AffixFlag::from));
        let flags = match self.notation {
            FlagNotation::Letter => Some(letters),
            FlagNotation::TwoLetters => {
                letters.chunks(2).map(|pair| Some(pair[0] << 32 | pair.get(1)?)).collect()
            }
            FlagNotation::Number => written.split_terminator(',').map(|number| number.parse().ok()).collect(),
        };
        flags.ok_or_else(|| malformed_file_error(format!("invalid affix flag \"{written}\"")))
    }

    pub(super) fn allowed_compound_positions(&self, flags: &[AffixFlag]) -> CompoundPositions {
        allowed_positions(self.compound_bits(flags) & !COMPOUND_PERMITTED)
    }

    fn compound_bits(&self, flags: &[AffixFlag]) -> CompoundPositions {
        flags.iter().filter_map(|flag| self.compound_flags.get(flag)).fold(0, |all, marks| all | marks)
    }
}

fn allowed_positions(marks: CompoundPositions) -> CompoundPositions {
    let anywhere = marks & COMPOUND_ANY_POSITION == 0 && marks & (COMPOUND_ONLY | COMPOUND_PERMITTED) != 0;
    (if anywhere { COMPOUND_ANY_POSITION } else { marks & COMPOUND_ANY_POSITION })
        | if marks & COMPOUND_ONLY == 0 { STANDALONE_WORD } else { 0 }
}
