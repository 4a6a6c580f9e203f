//! Affix files, in Ispell's format and in Hunspell's.

use crate::text::unicode::CtypeRules;
use crate::text_search::files::malformed;
use redoubt_error::PgResult;
use regex_automata::meta::Regex;
use rustc_hash::FxHashMap;
use std::sync::OnceLock;

pub(super) type Flag = u64;

/// Bit flags for the positions in a compound word at which a word or an affix may appear.
pub(super) type CompoundPositions = u8;
pub(super) const ALONE: CompoundPositions = 1;
pub(super) const FIRST: CompoundPositions = 2;
pub(super) const MIDDLE: CompoundPositions = 4;
pub(super) const LAST: CompoundPositions = 8;
const INSIDE: CompoundPositions = FIRST | MIDDLE | LAST;
// Further compound flags, which are not positions.
const ONLY_INSIDE: CompoundPositions = 16;
const PERMITTED: CompoundPositions = 32;
const FORBIDDEN: CompoundPositions = 64;

pub(super) struct Affix {
    pub flag: Flag,
    /// The text that the affix removes from the stem.
    pub stripped: String,
    /// Whether the affix can be combined with one at the other end of the word (the cross product flag).
    pub is_cross_product: bool,
    pub positions: CompoundPositions,
    condition: String,
    compiled: OnceLock<Option<Regex>>,
}

impl Affix {
    pub(super) fn applies_to(&self, stem: &str) -> bool {
        self.compiled
            .get_or_init(|| Regex::new(&self.condition).ok())
            .as_ref()
            .is_some_and(|regex| regex.is_match(stem))
    }
}

#[derive(Default)]
enum Notation {
    #[default]
    Letter,
    Pair,
    Number,
}

#[derive(Default)]
pub(super) struct Affixes {
    /// The prefix rules, keyed by the text that they add to a stem.
    pub prefixes: FxHashMap<String, Vec<Affix>>,
    pub suffixes: FxHashMap<String, Vec<Affix>>,
    pub compounding: FxHashMap<Flag, CompoundPositions>,
    notation: Notation,
    /// The flag sets defined by AF lines, by number. The first entry means no flags.
    aliases: Vec<String>,
}

/// The properties shared by all affix rules that are defined under one affix flag.
#[derive(Clone, Copy, Default)]
struct Group {
    is_suffix: bool,
    flag: Flag,
    crosses: bool,
    marks: CompoundPositions,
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
                ["FLAG", "long", ..] => self.notation = Notation::Pair,
                ["FLAG", "num", ..] => self.notation = Notation::Number,
                ["AF", _count, ..] if self.aliases.is_empty() => self.aliases.push(String::new()),
                ["AF", flags, ..] => self.aliases.push(flags.into()),
                _ => {}
            }
        }
        for line in lines {
            let (flag, marks) = match line[..] {
                ["COMPOUNDFLAG", flag, ..] | ["compoundwords", "controlled", flag, ..] => (flag, INSIDE),
                ["COMPOUNDBEGIN", flag, ..] => (flag, FIRST),
                ["COMPOUNDMIDDLE", flag, ..] => (flag, MIDDLE),
                ["COMPOUNDEND" | "COMPOUNDLAST", flag, ..] => (flag, LAST),
                ["ONLYINCOMPOUND", flag, ..] => (flag, ONLY_INSIDE),
                ["COMPOUNDPERMITFLAG", flag, ..] => (flag, PERMITTED),
                ["COMPOUNDFORBIDFLAG", flag, ..] => (flag, FORBIDDEN),
                _ => continue,
            };
            self.compounding.extend(self.flags(flag)?.first().map(|flag| (*flag, marks)));
        }
        Ok(())
    }

    fn read_hunspell(&mut self, lines: &[Vec<&str>]) -> PgResult<()> {
        let mut crosses = false;
        for line in lines {
            let [kind @ ("PFX" | "SFX"), flag, stripped, added, ref rest @ ..] = line[..] else { continue };
            let Some(condition) = rest.first().filter(|word| !word.starts_with('#')) else {
                crosses = stripped.eq_ignore_ascii_case("y");
                continue;
            };
            let [flag] = self.flags(flag)?[..] else { continue };
            let (added, further) = added.split_once('/').unwrap_or((added, ""));
            let marks = self.marks(&self.flags(self.unalias(further)?)?);
            let [stripped, added] = [stripped, added].map(|text| if text == "0" { "" } else { text });
            self.add(Group { is_suffix: kind == "SFX", flag, crosses, marks }, [condition, stripped, added])?;
        }
        Ok(())
    }

    fn read_ispell(&mut self, text: &str) -> PgResult<()> {
        let mut group = Group::default();
        for line in text.lines() {
            let line: String =
                line.chars().take_while(|c| *c != '#').filter(|c| !c.is_whitespace()).collect();
            if line.eq_ignore_ascii_case("prefixes") || line.eq_ignore_ascii_case("suffixes") {
                group.is_suffix = line.starts_with(['s', 'S']);
            } else if let Some((condition, change)) = line.split_once('>').filter(|_| group.flag != 0) {
                let (stripped, added) =
                    change.strip_prefix('-').and_then(|both| both.split_once(',')).unwrap_or(("", change));
                self.add(group, [condition, stripped, if added == "-" { "" } else { added }])?;
            } else if let Some(flag) = line.strip_prefix("flag").filter(|rest| !rest.starts_with("marker")) {
                group.crosses = flag.starts_with('*');
                group.marks = if flag.starts_with('~') { ONLY_INSIDE } else { 0 };
                group.flag = flag.strip_suffix(':').unwrap_or(flag).chars().next_back().map_or(0, Flag::from);
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        Group { is_suffix, flag, crosses: is_cross_product, marks }: Group,
        parts: [&str; 3],
    ) -> PgResult<()> {
        let [condition, stripped, added] = parts.map(|part| CtypeRules::Unicode.lower_text(part));
        let condition = if is_suffix { format!("{condition}$") } else { format!("^{condition}") };
        regex_syntax::parse(&condition)
            .map_err(|_| malformed(format!("invalid affix condition \"{}\"", parts[0])))?;
        // A suffix may always end a compound, and a prefix may always start one, as for any word.
        let (table, outside) =
            if is_suffix { (&mut self.suffixes, LAST) } else { (&mut self.prefixes, FIRST) };
        let positions = if marks & FORBIDDEN == 0 {
            allowed_positions(marks) | outside
        } else {
            allowed_positions(marks) & ALONE
        };
        table.entry(added).or_default().push(Affix {
            flag,
            stripped,
            is_cross_product,
            positions,
            condition,
            compiled: OnceLock::new(),
        });
        Ok(())
    }

    /// Resolves a flag set alias. If the file has AF lines, a set of flags is written as its number.
    pub(super) fn unalias<'a>(&'a self, written: &'a str) -> PgResult<&'a str> {
        if self.aliases.is_empty() || written.is_empty() {
            return Ok(written);
        }
        let found = written.parse::<usize>().ok().and_then(|number| self.aliases.get(number));
        found.map(String::as_str).ok_or_else(|| malformed(format!("invalid affix alias \"{written}\"")))
    }

    pub(super) fn flags(&self, written: &str) -> PgResult<Vec<Flag>> {
        let letters = Vec::from_iter(written.chars().map(Flag::from));
        let flags = match self.notation {
            Notation::Letter => Some(letters),
            Notation::Pair => letters.chunks(2).map(|pair| Some(pair[0] << 32 | pair.get(1)?)).collect(),
            Notation::Number => written.split_terminator(',').map(|number| number.parse().ok()).collect(),
        };
        flags.ok_or_else(|| malformed(format!("invalid affix flag \"{written}\"")))
    }

    pub(super) fn word_positions(&self, flags: &[Flag]) -> CompoundPositions {
        allowed_positions(self.marks(flags) & !PERMITTED)
    }

    fn marks(&self, flags: &[Flag]) -> CompoundPositions {
        flags.iter().filter_map(|flag| self.compounding.get(flag)).fold(0, |all, marks| all | marks)
    }
}

fn allowed_positions(marks: CompoundPositions) -> CompoundPositions {
    let anywhere = marks & INSIDE == 0 && marks & (ONLY_INSIDE | PERMITTED) != 0;
    (if anywhere { INSIDE } else { marks & INSIDE }) | if marks & ONLY_INSIDE == 0 { ALONE } else { 0 }
}
