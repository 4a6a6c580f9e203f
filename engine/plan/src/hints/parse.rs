//! Parses hint text, which is a sequence of `Keyword(argument ...)`.
//!
//! A syntax error stops the parsing, and the hints before it still apply. Invalid arguments invalidate only their own
//! hint.

use super::{
    Hint, HintKind, HintMethodSet, Hints, IndexNames, LeadingJoinSides, Parallelism, RowEstimateCorrection,
};
use std::collections::HashSet;
use std::sync::Arc;

/// How deeply the pairs of `Leading` may nest.
const MAX_LEADING_NESTING: usize = 200;
/// The maximum number of workers, the same as for `max_parallel_workers_per_gather`.
const MAX_WORKERS: usize = 1024;

/// The reason why a hint is invalid.
type ErrorDetail = String;

enum Argument {
    Word(String),
    List(Vec<Argument>),
}

impl Hints {
    /// Parses hints. Errors are recorded in the individual hints.
    pub fn parse(text: &str) -> Hints {
        let (mut list, mut rest) = (Vec::new(), text.trim());
        if text.contains("/*") {
            list.push(new_hint(rest.into(), Err("Nested block comments are not supported.".into())));
            rest = "";
        }
        while !rest.is_empty() {
            let start = rest;
            match read_hint(&mut rest) {
                Ok(hint) => list.push(hint),
                Err(detail) => {
                    list.push(new_hint(start.into(), Err(detail)));
                    break;
                }
            }
            rest = rest.trim_start();
        }
        let mut subjects = HashSet::new();
        for hint in list.iter_mut().rev() {
            hint.is_duplicate = kind_and_target(&hint.kind).is_some_and(|subject| !subjects.insert(subject));
        }
        Hints(list.into_iter().map(Arc::new).collect())
    }
}

fn new_hint(text: String, kind: Result<HintKind, ErrorDetail>) -> Hint {
    let (kind, error) = match kind {
        Ok(kind) => (kind, Default::default()),
        Err(detail) => (HintKind::Invalid, detail.into()),
    };
    Hint { text, kind, is_duplicate: false, is_used: false.into(), error }
}

/// Returns the kind and the target of a hint. If several hints have the same kind and target, the last one wins.
fn kind_and_target(kind: &HintKind) -> Option<(std::mem::Discriminant<HintKind>, Vec<String>)> {
    let mut names = match kind {
        HintKind::Scan { table, .. }
        | HintKind::DisableIndex { table, .. }
        | HintKind::Parallel { table, .. } => {
            vec![table.clone()]
        }
        HintKind::Join { tables, .. } | HintKind::Memoize { tables, .. } | HintKind::Rows { tables, .. } => {
            tables.clone()
        }
        HintKind::Set { name, .. } => vec![name.to_ascii_lowercase()],
        HintKind::Leading { .. } => Vec::new(),
        HintKind::Invalid => return None,
    };
    names.sort_unstable();
    Some((std::mem::discriminant(kind), names))
}

#[derive(Clone, Copy)]
enum Keyword {
    Scan(HintMethodSet),
    IndexScan(HintMethodSet),
    IndexScanRegexp(HintMethodSet),
    NoScan(HintMethodSet),
    DisableIndex,
    Join(HintMethodSet),
    NoJoin(HintMethodSet),
    Memoize(bool),
    Leading,
    Rows,
    Parallel,
    Set,
}

/// Index scans and index-only scans together. An index-only scan counts as an index scan that need not read the table.
const BOTH_INDEX_SCANS: HintMethodSet =
    HintMethodSet(HintMethodSet::INDEX_SCAN.0 | HintMethodSet::INDEX_ONLY_SCAN.0);

const KEYWORDS: &[(&str, Keyword)] = &[
    ("SeqScan", Keyword::Scan(HintMethodSet::SEQ_SCAN)),
    ("TidScan", Keyword::Scan(HintMethodSet::TID_SCAN)),
    ("IndexScan", Keyword::IndexScan(HintMethodSet::INDEX_SCAN)),
    ("IndexOnlyScan", Keyword::IndexScan(BOTH_INDEX_SCANS)),
    ("BitmapScan", Keyword::IndexScan(HintMethodSet::BITMAP_SCAN)),
    ("IndexScanRegexp", Keyword::IndexScanRegexp(HintMethodSet::INDEX_SCAN)),
    ("IndexOnlyScanRegexp", Keyword::IndexScanRegexp(BOTH_INDEX_SCANS)),
    ("BitmapScanRegexp", Keyword::IndexScanRegexp(HintMethodSet::BITMAP_SCAN)),
    ("NoSeqScan", Keyword::NoScan(HintMethodSet::SEQ_SCAN)),
    ("NoTidScan", Keyword::NoScan(HintMethodSet::TID_SCAN)),
    ("NoIndexScan", Keyword::NoScan(BOTH_INDEX_SCANS)),
    ("NoIndexOnlyScan", Keyword::NoScan(HintMethodSet::INDEX_ONLY_SCAN)),
    ("NoBitmapScan", Keyword::NoScan(HintMethodSet::BITMAP_SCAN)),
    ("DisableIndex", Keyword::DisableIndex),
    ("NestLoop", Keyword::Join(HintMethodSet::NESTED_LOOP)),
    ("HashJoin", Keyword::Join(HintMethodSet::HASH_JOIN)),
    ("MergeJoin", Keyword::Join(HintMethodSet::MERGE_JOIN)),
    ("NoNestLoop", Keyword::NoJoin(HintMethodSet::NESTED_LOOP)),
    ("NoHashJoin", Keyword::NoJoin(HintMethodSet::HASH_JOIN)),
    ("NoMergeJoin", Keyword::NoJoin(HintMethodSet::MERGE_JOIN)),
    ("Memoize", Keyword::Memoize(true)),
    ("NoMemoize", Keyword::Memoize(false)),
    ("Leading", Keyword::Leading),
    ("Rows", Keyword::Rows),
    ("Parallel", Keyword::Parallel),
    ("Set", Keyword::Set),
];

fn read_hint(rest: &mut &str) -> Result<Hint, ErrorDetail> {
    let word = read_bare_word(rest);
    let found = KEYWORDS.iter().find(|(name, _)| name.eq_ignore_ascii_case(word));
    let &(name, keyword) = found.ok_or_else(|| format!("Unrecognized hint keyword \"{word}\"."))?;
    *rest = rest.trim_start().strip_prefix('(').ok_or("An opening parenthesis is missing.")?;
    let arguments = read_arguments(rest, 0)?;
    Ok(new_hint(format!("{name}{}", format_arguments(&arguments)), parse_hint_kind(name, keyword, arguments)))
}

fn ends_word(c: char) -> bool {
    c.is_whitespace() || c == '(' || c == ')'
}

fn read_bare_word<'t>(rest: &mut &'t str) -> &'t str {
    let text: &'t str = rest;
    let (word, after) = text.split_at(text.find(ends_word).unwrap_or(text.len()));
    *rest = after;
    word
}

/// Parses the arguments after an opening parenthesis, and consumes the closing one.
fn read_arguments(rest: &mut &str, depth: usize) -> Result<Vec<Argument>, ErrorDetail> {
    let mut arguments = Vec::new();
    loop {
        *rest = rest.trim_start();
        let Some(next) = rest.chars().next() else { return Err("A closing parenthesis is missing.".into()) };
        if matches!(next, '(' | ')' | '"') {
            *rest = &rest[1..];
        }
        arguments.push(match next {
            ')' => return Ok(arguments),
            '(' if depth == MAX_LEADING_NESTING => return Err("Parentheses are nested too deeply.".into()),
            '(' => Argument::List(read_arguments(rest, depth + 1)?),
            '"' => Argument::Word(read_quoted(rest)?),
            _ => Argument::Word(read_bare_word(rest).into()),
        });
    }
}

/// Parses the text after an opening quote, and consumes the closing one.
fn read_quoted(rest: &mut &str) -> Result<String, ErrorDetail> {
    let mut word = String::new();
    loop {
        let (part, after) = rest.split_once('"').ok_or("A closing quote is missing.")?;
        word.push_str(part);
        *rest = after;
        let Some(after) = after.strip_prefix('"') else { return Ok(word) };
        word.push('"');
        *rest = after;
    }
}

fn format_arguments(arguments: &[Argument]) -> String {
    let parts = arguments.iter().map(|argument| match argument {
        Argument::Word(word) if word.is_empty() || word.contains(ends_word) || word.contains('"') => {
            format!("\"{}\"", word.replace('"', "\"\""))
        }
        Argument::Word(word) => word.clone(),
        Argument::List(list) => format_arguments(list),
    });
    format!("({})", Vec::from_iter(parts).join(" "))
}

fn parse_hint_kind(name: &str, keyword: Keyword, arguments: Vec<Argument>) -> Result<HintKind, ErrorDetail> {
    if let (Keyword::Leading, [pair @ Argument::List(_)]) = (keyword, &arguments[..]) {
        let (mut tables, mut joins) = (Vec::new(), Vec::new());
        add_leading_argument(pair, &mut tables, &mut joins)?;
        return Ok(HintKind::Leading { tables, joins, fixes_outer_side: true });
    }
    let words = arguments.into_iter().map(|argument| match argument {
        Argument::Word(word) => Ok(word),
        Argument::List(_) => Err(format!("{name} takes no parentheses here.")),
    });
    let words = words.collect::<Result<Vec<String>, ErrorDetail>>()?;
    let all_but = |methods: HintMethodSet| HintMethodSet(!methods.0);
    let scan = |table: &String, methods, forces_methods, indexes| HintKind::Scan {
        table: table.clone(),
        methods,
        forces_methods,
        indexes,
    };
    let needs = |what: &str| format!("{name} takes {what}.");
    Ok(match (keyword, &words[..]) {
        (
            Keyword::Scan(methods) | Keyword::IndexScan(methods) | Keyword::IndexScanRegexp(methods),
            [table],
        ) => scan(table, methods, true, IndexNames::Any),
        (Keyword::NoScan(methods), [table]) => scan(table, all_but(methods), false, IndexNames::Any),
        (Keyword::IndexScan(methods), [table, names @ ..]) => {
            scan(table, methods, true, IndexNames::Exact(names.to_vec()))
        }
        (Keyword::IndexScanRegexp(methods), [table, patterns @ ..]) => {
            scan(table, methods, true, IndexNames::Patterns(patterns.to_vec()))
        }
        (Keyword::Scan(_) | Keyword::NoScan(_), _) => return Err(needs("one table")),
        (Keyword::IndexScan(_) | Keyword::IndexScanRegexp(_), _) => return Err(needs("a table")),
        (Keyword::DisableIndex, [table, names @ ..]) if !names.is_empty() => {
            HintKind::DisableIndex { table: table.clone(), indexes: IndexNames::Exact(names.to_vec()) }
        }
        (Keyword::DisableIndex, _) => return Err(needs("a table and at least one index")),
        (Keyword::Join(_) | Keyword::NoJoin(_) | Keyword::Memoize(_) | Keyword::Leading, [] | [_]) => {
            return Err(needs("at least two tables"));
        }
        (Keyword::Join(methods), tables) => {
            HintKind::Join { tables: tables.to_vec(), methods, forces_methods: true }
        }
        (Keyword::NoJoin(methods), tables) => {
            HintKind::Join { tables: tables.to_vec(), methods: all_but(methods), forces_methods: false }
        }
        (Keyword::Memoize(is_allowed), tables) => HintKind::Memoize { tables: tables.to_vec(), is_allowed },
        (Keyword::Leading, tables) => {
            let joins = (1..tables.len()).map(|at| [0..at, at..at + 1]).collect();
            HintKind::Leading { tables: tables.to_vec(), joins, fixes_outer_side: false }
        }
        (Keyword::Rows, [tables @ .., number]) if tables.len() > 1 => {
            HintKind::Rows { tables: tables.to_vec(), correction: parse_row_correction(number)? }
        }
        (Keyword::Rows, _) => return Err(needs("at least two tables and a correction")),
        (Keyword::Parallel, [table, workers, strength @ ..]) if strength.len() < 2 => HintKind::Parallel {
            table: table.clone(),
            parallelism: parse_parallelism(workers, strength.first())?,
        },
        (Keyword::Parallel, _) => {
            return Err(needs("a table, a number of workers, and optionally soft or hard"));
        }
        (Keyword::Set, [name, value]) => HintKind::Set { name: name.clone(), value: value.clone() },
        (Keyword::Set, _) => return Err(needs("a parameter and a value")),
    })
}

/// Adds one argument of a `Leading` hint, which is a table or a parenthesized pair. The join of a pair is added after
/// the joins nested in it.
fn add_leading_argument(
    argument: &Argument,
    tables: &mut Vec<String>,
    joins: &mut Vec<LeadingJoinSides>,
) -> Result<(), ErrorDetail> {
    match argument {
        Argument::Word(table) => tables.push(table.clone()),
        Argument::List(list) => {
            let [outer, inner] = &list[..] else { return Err("A pair in Leading has two sides.".into()) };
            let start = tables.len();
            add_leading_argument(outer, tables, joins)?;
            let middle = tables.len();
            add_leading_argument(inner, tables, joins)?;
            joins.push([start..middle, middle..tables.len()]);
        }
    }
    Ok(())
}

fn parse_row_correction(text: &str) -> Result<RowEstimateCorrection, ErrorDetail> {
    let mut chars = text.chars();
    let sign = chars.next();
    match (sign, chars.as_str().parse::<f64>().ok().filter(|number| number.is_finite())) {
        (Some('#'), Some(number)) => Ok(RowEstimateCorrection::Replace(number)),
        (Some('+'), Some(number)) => Ok(RowEstimateCorrection::Add(number)),
        (Some('-'), Some(number)) => Ok(RowEstimateCorrection::Add(-number)),
        (Some('*'), Some(number)) => Ok(RowEstimateCorrection::Multiply(number)),
        _ => Err(format!("\"{text}\" is not #, +, - or * followed by a number.")),
    }
}

fn parse_parallelism(workers: &str, strength: Option<&String>) -> Result<Parallelism, ErrorDetail> {
    let number = workers.parse::<usize>().ok().filter(|number| *number <= MAX_WORKERS);
    let workers = number.ok_or_else(|| format!("The number of workers must be from 0 to {MAX_WORKERS}."))?;
    match strength.map(|word| word.to_ascii_lowercase()).as_deref() {
        None | Some("soft") => Ok(Parallelism { workers, ignores_cost: false }),
        Some("hard") => Ok(Parallelism { workers, ignores_cost: true }),
        Some(other) => Err(format!("\"{other}\" is neither soft nor hard.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_parses_as(text: &str, expected: &[&str]) {
        let hints = Hints::parse(text);
        let found = hints.all().map(|hint| format!("{:?} {}", hint.outcome(), hint.text));
        assert_eq!(Vec::from_iter(found), expected, "{text}");
    }

    #[test]
    fn hints_are_read_up_to_a_syntax_error() {
        assert_parses_as(" ", &[]);
        assert_parses_as(
            "seqscan ( t )Leading((a(b c)))",
            &["NotUsed SeqScan(t)", "NotUsed Leading((a (b c)))"],
        );
        assert_parses_as(r#"IndexScan("a ""b" "é")"#, &[r#"NotUsed IndexScan("a ""b" é)"#]);
        assert_parses_as(
            "SeqScan(a) Full(b) SeqScan(c)",
            &["NotUsed SeqScan(a)", "Error Full(b) SeqScan(c)"],
        );
        assert_parses_as("SeqScan(a) /* b */", &["Error SeqScan(a) /* b */"]);
        for text in ["SeqScan", "SeqScan(a", "SeqScan(\"a)", ")", &format!("Leading{}", "(".repeat(100_000))]
        {
            assert_parses_as(text, &[&format!("Error {text}")]);
        }
    }

    #[test]
    fn invalid_arguments_affect_only_their_hint() {
        let wrong = "SeqScan();SeqScan(a b);IndexScan();DisableIndex(a);HashJoin(a);HashJoin((a b) c);Leading(a);\
            Leading((a b c));Leading((a b) c);Rows(a #1);Rows(a b 1);Rows(a b #nan);Parallel(a);Parallel(a -1);\
            Parallel(a 1 firm);Set(a)";
        for text in wrong.split(';') {
            assert_parses_as(
                &format!("{text} TidScan(t)"),
                &[&format!("Error {text}"), "NotUsed TidScan(t)"],
            );
        }
    }

    #[test]
    fn last_hint_for_the_same_target_wins() {
        assert_parses_as("SeqScan(a) NoSeqScan(a)", &["Duplicate SeqScan(a)", "NotUsed NoSeqScan(a)"]);
        assert_parses_as(
            "HashJoin(a b) NestLoop(b a)",
            &["Duplicate HashJoin(a b)", "NotUsed NestLoop(b a)"],
        );
        assert_parses_as("Leading(a b) Leading(c d)", &["Duplicate Leading(a b)", "NotUsed Leading(c d)"]);
        assert_parses_as("HashJoin(a b) Rows(a b #1)", &["NotUsed HashJoin(a b)", "NotUsed Rows(a b #1)"]);
    }
}
