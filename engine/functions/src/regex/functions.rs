//! SQL functions over regular expressions.

use crate::args::{arg, builtins};
use crate::collation::{Collation, check_deterministic};
use crate::limits::push_text;
use crate::regex::parse::{Flags, Flavor};
use crate::regex::{Match, Regex, compile};
use crate::set_returning::{Rows, SrfTable};
use crate::text::ops::char_count;
use crate::text::unicode::CtypeRules;
use crate::{ArrayValue, CallContext, Datum, types};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use std::rc::Rc;

fn invalid_parameter_error(message: String) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

/// The options of a call of a `regexp_*` function: the regular expression's flags, and whether `g` (all matches) was
/// given.
struct Options {
    flags: Flags,
    is_global: bool,
}

fn parse_options(text: &str) -> PgResult<Options> {
    let mut options = Options { flags: Flags::DEFAULT, is_global: false };
    for option in text.chars() {
        if option == 'g' {
            options.is_global = true;
        } else if option == 'e' {
            // In PostgreSQL, the flag argument `e` selects basic expressions, unlike the embedded option `e`.
            if options.flags.flavor != Flavor::Literal {
                options.flags.flavor = Flavor::Basic;
            }
        } else if !options.flags.apply_option(option) {
            return Err(invalid_parameter_error(format!("invalid regular expression option: \"{option}\"")));
        }
    }
    Ok(options)
}

/// Parses the flags argument of a `regexp_*` function that does not support the `g` (global) flag.
fn parse_flags_rejecting_global(text: &str, function: &str) -> PgResult<Flags> {
    let options = parse_options(text)?;
    if options.is_global {
        return Err(invalid_parameter_error(format!("{function} does not support the \"global\" option")));
    }
    Ok(options.flags)
}

const IGNORE_CASE_FLAGS: Flags = Flags { ignore_case: true, ..Flags::DEFAULT };

/// Compiles a pattern with the character classes of the call's collation, for matching against `text`.
fn compile_for_call(ctx: &CallContext<'_>, text: &str, pattern: &str, flags: Flags) -> PgResult<Rc<Regex>> {
    check_deterministic(ctx, "regular expressions")?;
    // All locales agree on ASCII except for punctuation, and the ASCII rules are the fastest.
    let has_punctuation = Behavior::ExtendedCollations.is_enabled() && pattern.contains("[:punct:]");
    let ctype_rules = if text.is_ascii() && pattern.is_ascii() && !has_punctuation {
        CtypeRules::Ascii
    } else {
        Collation::for_call(ctx, "regular expression")?.letters
    };
    compile(pattern, Flags { ctype_rules, ..flags }, Some(ctx.env))
}

fn matches(ctx: &CallContext<'_>, text: &str, pattern: &str) -> PgResult<bool> {
    compile_for_call(ctx, text, pattern, Flags::DEFAULT)?.is_match(text)
}

fn not_matches(ctx: &CallContext<'_>, text: &str, pattern: &str) -> PgResult<bool> {
    matches(ctx, text, pattern).map(|found| !found)
}

fn matches_ignoring_case(ctx: &CallContext<'_>, text: &str, pattern: &str) -> PgResult<bool> {
    compile_for_call(ctx, text, pattern, IGNORE_CASE_FLAGS)?.is_match(text)
}

fn not_matches_ignoring_case(ctx: &CallContext<'_>, text: &str, pattern: &str) -> PgResult<bool> {
    matches_ignoring_case(ctx, text, pattern).map(|found| !found)
}

/// `substring(text from pattern)`: the first group, or the whole match when there is none.
fn substring(ctx: &CallContext<'_>, text: &str, pattern: &str) -> PgResult<Option<String>> {
    let regex = compile_for_call(ctx, text, pattern, Flags::DEFAULT)?;
    let Some(found) = regex.find(text, 0, true)? else { return Ok(None) };
    let range = if regex.group_count() > 0 { found.groups[0].clone() } else { Some(found.whole_match_range) };
    Ok(range.map(|range| text[range].to_owned()))
}

/// Appends a replacement: `\1` to `\9` are groups, `\&` the whole match, `\\` a backslash.
fn append_replacement(out: &mut String, replacement: &str, text: &str, found: &Match) -> PgResult<()> {
    let mut rest = replacement;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        let Some(c) = rest.chars().next() else {
            out.push('\\');
            break;
        };
        match c {
            '1'..='9' => {
                let group = found.groups.get(c as usize - '1' as usize).cloned().flatten();
                push_text(out, group.map_or("", |range| &text[range]))?;
            }
            '&' => push_text(out, &text[found.whole_match_range.clone()])?,
            '\\' => out.push('\\'),
            _ => {
                // Any other escape is copied literally.
                out.push('\\');
                continue;
            }
        }
        rest = &rest[c.len_utf8()..];
    }
    push_text(out, rest)
}

/// Replaces the `nth` match (0 for all of them) from a character position on.
fn replace(text: &str, regex: &Regex, replacement: &str, from: usize, nth: usize) -> PgResult<String> {
    let needs_groups = replacement.contains('\\');
    let mut out = String::with_capacity(text.len());
    let (mut copied, mut search, mut count) = (0, from, 0);
    while let Some(found) = regex.find(text, search, needs_groups)? {
        count += 1;
        let whole = found.whole_match_range.clone();
        if nth == 0 || count == nth {
            out.push_str(&text[copied..whole.start]);
            append_replacement(&mut out, replacement, text, &found)?;
            copied = whole.end;
            if nth > 0 {
                break;
            }
        }
        search = next_search_offset(text, &whole);
        if search > text.len() {
            break;
        }
    }
    out.push_str(&text[copied..]);
    crate::text::check_value_size(out.len() + 4)?;
    Ok(out)
}

/// Returns the offset at which to search for the next match. After an empty match it advances by one character.
fn next_search_offset(text: &str, whole: &std::ops::Range<usize>) -> usize {
    if whole.start < whole.end {
        return whole.end;
    }
    whole.end + text[whole.end..].chars().next().map_or(1, char::len_utf8)
}

fn regexp_replace(ctx: &CallContext<'_>, text: &str, pattern: &str, replacement: &str) -> PgResult<String> {
    replace(text, &*compile_for_call(ctx, text, pattern, Flags::DEFAULT)?, replacement, 0, 1)
}

fn regexp_replace_flags(
    ctx: &CallContext<'_>,
    text: &str,
    pattern: &str,
    replacement: &str,
    options: &str,
) -> PgResult<String> {
    // A number here is likely meant for the longer form of the function.
    if options.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(invalid_parameter_error(format!(
            "invalid regular expression option: \"{}\"",
            options.chars().next().unwrap_or(' ')
        ))
        .hint("If you meant to use regexp_replace() with a start parameter, cast the fourth argument to integer explicitly."));
    }
    let options = parse_options(options)?;
    replace(
        text,
        &*compile_for_call(ctx, text, pattern, options.flags)?,
        replacement,
        0,
        usize::from(!options.is_global),
    )
}

fn invalid_value_error(parameter: &str, value: i32) -> PgError {
    invalid_parameter_error(format!("invalid value for parameter \"{parameter}\": {value}"))
}

/// Converts a one-based start position to a byte offset. Returns `None` if it is past the end of the text.
fn start_offset(text: &str, start: i32) -> PgResult<Option<usize>> {
    if start <= 0 {
        return Err(invalid_value_error("start", start));
    }
    let skip = start as usize - 1;
    Ok(if skip > char_count(text) {
        None
    } else {
        Some(text.char_indices().nth(skip).map_or(text.len(), |(at, _)| at))
    })
}

/// Implements `regexp_replace(text, pattern, replacement, start [, n [, flags]])`.
fn regexp_replace_extended(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (text, pattern, replacement): (&str, &str, &str) = (arg(args, 0)?, arg(args, 1)?, arg(args, 2)?);
    let start = start_offset(text, arg(args, 3)?)?;
    let nth: i32 = if args.len() > 4 { arg(args, 4)? } else { 1 };
    if nth < 0 {
        return Err(invalid_value_error("n", nth));
    }
    let options = parse_options(if args.len() > 5 { arg(args, 5)? } else { "" })?;
    // The flag "g" is ignored if `n` is given.
    let nth = if options.is_global && args.len() <= 4 { 0 } else { nth };
    let regex = compile_for_call(ctx, text, pattern, options.flags)?;
    match start {
        Some(from) => replace(text, &regex, replacement, from, nth as usize).map(Datum::text),
        None => Ok(args[0].clone()),
    }
}

fn regexp_like(ctx: &CallContext<'_>, text: &str, pattern: &str, options: &str) -> PgResult<bool> {
    compile_for_call(ctx, text, pattern, parse_flags_rejecting_global(options, "regexp_like()")?)?
        .is_match(text)
}

/// Converts a match to an array of its groups, or of the whole match if there are no groups.
fn match_array(text: &str, regex: &Regex, found: &Match) -> Datum {
    let elems = if regex.group_count() == 0 {
        vec![Datum::text(&text[found.whole_match_range.clone()])]
    } else {
        let shown = |group: &Option<std::ops::Range<usize>>| {
            group.clone().map_or(Datum::Null, |range| Datum::text(&text[range]))
        };
        found.groups.iter().map(shown).collect()
    };
    Datum::Array(ArrayValue::from_elems(types::TEXT, elems).into())
}

fn first_match(ctx: &CallContext<'_>, text: &str, pattern: &str, flags: Flags) -> PgResult<Datum> {
    let regex = compile_for_call(ctx, text, pattern, flags)?;
    Ok(regex.find(text, 0, true)?.map_or(Datum::Null, |found| match_array(text, &regex, &found)))
}

fn regexp_match(ctx: &CallContext<'_>, text: &str, pattern: &str) -> PgResult<Datum> {
    first_match(ctx, text, pattern, Flags::DEFAULT)
}

fn regexp_match_flags(ctx: &CallContext<'_>, text: &str, pattern: &str, options: &str) -> PgResult<Datum> {
    let options = parse_options(options)?;
    if options.is_global {
        return Err(invalid_parameter_error(
            "regexp_match() does not support the \"global\" option".to_owned(),
        )
        .hint("Use the regexp_matches function instead."));
    }
    first_match(ctx, text, pattern, options.flags)
}

/// Returns all matches in order. With `splitting`, empty matches at the end of the text or right after another match
/// are ignored.
fn all_matches(
    text: &str,
    regex: &Regex,
    from: usize,
    global: bool,
    splitting: bool,
    with_groups: bool,
) -> PgResult<Vec<Match>> {
    let mut matches = Vec::new();
    let (mut search, mut last_end) = (from, 0);
    while search <= text.len()
        && let Some(found) = regex.find(text, search, with_groups)?
    {
        let whole = found.whole_match_range.clone();
        let ignored = splitting && (whole.start >= text.len() || whole.end <= last_end);
        search = next_search_offset(text, &whole);
        last_end = whole.end.max(last_end);
        if !ignored {
            matches.push(found);
        }
        if !global {
            break;
        }
    }
    Ok(matches)
}

fn regexp_matches(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let (text, pattern): (&str, &str) = (arg(args, 0)?, arg(args, 1)?);
    let options = parse_options(if args.len() > 2 { arg(args, 2)? } else { "" })?;
    let regex = compile_for_call(ctx, text, pattern, options.flags)?;
    let rows: Vec<PgResult<Datum>> = all_matches(text, &regex, 0, options.is_global, false, true)?
        .iter()
        .map(|found| Ok(match_array(text, &regex, found)))
        .collect();
    Ok(Box::new(rows.into_iter()))
}

/// Splits a text at the matches of a pattern, and returns the pieces between them.
fn split_at_matches(ctx: &CallContext<'_>, args: &[Datum], function: &str) -> PgResult<Vec<Datum>> {
    let (text, pattern): (&str, &str) = (arg(args, 0)?, arg(args, 1)?);
    let flags = parse_flags_rejecting_global(if args.len() > 2 { arg(args, 2)? } else { "" }, function)?;
    let regex = compile_for_call(ctx, text, pattern, flags)?;
    let mut pieces = Vec::new();
    let mut start = 0;
    for found in all_matches(text, &regex, 0, true, true, false)? {
        pieces.push(Datum::text(&text[start..found.whole_match_range.start]));
        start = found.whole_match_range.end;
    }
    pieces.push(Datum::text(&text[start..]));
    Ok(pieces)
}

fn split_to_array(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let pieces = split_at_matches(ctx, args, "regexp_split_to_array()")?;
    Ok(Datum::Array(ArrayValue::from_elems(types::TEXT, pieces).into()))
}

fn split_to_table(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let pieces = split_at_matches(ctx, args, "regexp_split_to_table()")?;
    Ok(Box::new(pieces.into_iter().map(Ok)))
}

/// `regexp_count(text, pattern [, start [, flags]])`.
fn regexp_count(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (text, pattern): (&str, &str) = (arg(args, 0)?, arg(args, 1)?);
    let start = start_offset(text, if args.len() > 2 { arg(args, 2)? } else { 1 })?;
    let flags =
        parse_flags_rejecting_global(if args.len() > 3 { arg(args, 3)? } else { "" }, "regexp_count()")?;
    let regex = compile_for_call(ctx, text, pattern, flags)?;
    let Some(from) = start else { return Ok(Datum::Int4(0)) };
    Ok(Datum::Int4(all_matches(text, &regex, from, true, false, false)?.len() as i32))
}

/// The arguments that `regexp_instr` and `regexp_substr` share.
struct MatchSelector {
    regex: Rc<Regex>,
    start_offset: Option<usize>,
    occurrence: usize,
    capture_group: usize,
}

impl MatchSelector {
    fn find_range(&self, text: &str) -> PgResult<Option<std::ops::Range<usize>>> {
        let Some(from) = self.start_offset else { return Ok(None) };
        // Without groups, the whole match counts as the first one.
        let group =
            if self.capture_group == 1 && self.regex.group_count() == 0 { 0 } else { self.capture_group };
        if group > self.regex.group_count() {
            return Ok(None);
        }
        let mut search = from;
        for round in 1..=self.occurrence {
            if search > text.len() {
                return Ok(None);
            }
            let Some(found) = self.regex.find(text, search, group > 0)? else { return Ok(None) };
            if round == self.occurrence {
                let whole = Some(found.whole_match_range);
                return Ok(if group == 0 { whole } else { found.groups[group - 1].clone() });
            }
            search = next_search_offset(text, &found.whole_match_range);
        }
        Ok(None)
    }
}

fn parse_match_selector(
    ctx: &CallContext<'_>,
    args: &[Datum],
    flags_at: usize,
    function: &str,
) -> PgResult<MatchSelector> {
    let (text, pattern): (&str, &str) = (arg(args, 0)?, arg(args, 1)?);
    let number = |at: usize, default: i32| if args.len() > at { arg::<i32>(args, at) } else { Ok(default) };
    let start = number(2, 1)?;
    if start <= 0 {
        return Err(invalid_value_error("start", start));
    }
    let nth = number(3, 1)?;
    if nth <= 0 {
        return Err(invalid_value_error("n", nth));
    }
    if flags_at > 4 {
        let end_option = number(4, 0)?;
        if !(0..=1).contains(&end_option) {
            return Err(invalid_value_error("endoption", end_option));
        }
    }
    let group = number(flags_at + 1, 0)?;
    if group < 0 {
        return Err(invalid_value_error("subexpr", group));
    }
    let flags = parse_flags_rejecting_global(
        if args.len() > flags_at { arg(args, flags_at)? } else { "" },
        function,
    )?;
    Ok(MatchSelector {
        regex: compile_for_call(ctx, text, pattern, flags)?,
        start_offset: start_offset(text, start)?,
        occurrence: nth as usize,
        capture_group: group as usize,
    })
}

/// `regexp_instr(text, pattern, start, n, endoption, flags, subexpr)`.
fn regexp_instr(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let text: &str = arg(args, 0)?;
    let selection = parse_match_selector(ctx, args, 5, "regexp_instr()")?;
    let at_end = args.len() > 4 && arg::<i32>(args, 4)? == 1;
    let place = |range: std::ops::Range<usize>| {
        let at = if at_end { range.end } else { range.start };
        char_count(&text[..at]) as i32 + 1
    };
    Ok(Datum::Int4(selection.find_range(text)?.map_or(0, place)))
}

/// `regexp_substr(text, pattern, start, n, flags, subexpr)`.
fn regexp_substr(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let text: &str = arg(args, 0)?;
    let range = parse_match_selector(ctx, args, 4, "regexp_substr()")?.find_range(text)?;
    Ok(range.map_or(Datum::Null, |range| Datum::text(&text[range])))
}

/// Translates a SIMILAR TO pattern to a POSIX-style (advanced) regular expression.
fn similar_to_escape(pattern: &str, escape: Option<&str>) -> PgResult<String> {
    let escape = match escape {
        None => Some('\\'),
        Some(escape) => {
            let mut chars = escape.chars();
            let first = chars.next();
            if chars.next().is_some() {
                return Err(PgError::new(code::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
                    .hint("Escape string must be empty or one character."));
            }
            first
        }
    };
    let mut out = String::with_capacity(pattern.len() * 3 + 23);
    out.push_str("^(?:");
    let (mut after_escape, mut separators) = (false, 0);
    // The bracket nesting depth, and the position within a bracket: 1 right after it opens, 2 after its caret.
    let (mut depth, mut place) = (0, 0);
    for c in pattern.chars() {
        if after_escape {
            after_escape = false;
            if c == '"' && depth < 1 {
                separators += 1;
                out.push_str(match separators {
                    1 => "){1,1}?(",
                    2 => "){1,1}(?:",
                    _ => {
                        return Err(PgError::new(
                            code::INVALID_USE_OF_ESCAPE_CHARACTER,
                            "SQL regular expression may not contain more than two escape-double-quote separators",
                        ));
                    }
                });
            } else {
                out.push('\\');
                out.push(c);
                place = 3;
            }
        } else if Some(c) == escape {
            after_escape = true;
        } else if depth > 0 {
            if c == '\\' {
                out.push('\\');
            }
            out.push(c);
            match c {
                ']' if place > 2 => depth -= 1,
                '[' => {
                    depth += 1;
                    place = 3;
                }
                '^' => place += 1,
                _ => place = 3,
            }
        } else {
            match c {
                '[' => {
                    out.push(c);
                    (depth, place) = (1, 1);
                }
                '%' => out.push_str(".*"),
                '_' => out.push('.'),
                '(' => out.push_str("(?:"),
                '\\' | '.' | '^' | '$' => {
                    out.push('\\');
                    out.push(c);
                }
                _ => out.push(c),
            }
        }
    }
    out.push_str(")$");
    Ok(out)
}

fn similar_to_escape_1(pattern: &str) -> PgResult<String> {
    similar_to_escape(pattern, None)
}

fn similar_to_escape_2(pattern: &str, escape: &str) -> PgResult<String> {
    similar_to_escape(pattern, Some(escape))
}

/// `similar_escape`, the older form, in which a NULL escape means the default one.
fn similar_escape(pattern: Option<&str>, escape: Option<&str>) -> PgResult<Option<String>> {
    pattern.map(|pattern| similar_to_escape(pattern, escape)).transpose()
}

pub(crate) static SET_RETURNING: SrfTable = &[
    ("regexp_matches", regexp_matches),
    ("regexp_matches_no_flags", regexp_matches),
    ("regexp_split_to_table", split_to_table),
    ("regexp_split_to_table_no_flags", split_to_table),
];

builtins! {
    "textregexeq" = matches: (ctx, 2);
    "textregexne" = not_matches: (ctx, 2);
    "texticregexeq" = matches_ignoring_case: (ctx, 2);
    "texticregexne" = not_matches_ignoring_case: (ctx, 2);
    "nameregexeq" = matches: (ctx, 2);
    "nameregexne" = not_matches: (ctx, 2);
    "nameicregexeq" = matches_ignoring_case: (ctx, 2);
    "nameicregexne" = not_matches_ignoring_case: (ctx, 2);
    "textregexsubstr" = substring: (ctx, 2);
    "textregexreplace_noopt" = regexp_replace: (ctx, 3);
    "textregexreplace" = regexp_replace_flags: (ctx, 4);
    "textregexreplace_extended" = regexp_replace_extended;
    "textregexreplace_extended_no_flags" = regexp_replace_extended;
    "textregexreplace_extended_no_n" = regexp_replace_extended;
    "regexp_like" = regexp_like: (ctx, 3);
    "regexp_like_no_flags" = matches: (ctx, 2);
    "regexp_match" = regexp_match_flags: (ctx, 3);
    "regexp_match_no_flags" = regexp_match: (ctx, 2);
    "regexp_split_to_array" = split_to_array;
    "regexp_split_to_array_no_flags" = split_to_array;
    "regexp_count" = regexp_count;
    "regexp_count_no_start" = regexp_count;
    "regexp_count_no_flags" = regexp_count;
    "regexp_instr" = regexp_instr;
    "regexp_instr_no_start" = regexp_instr;
    "regexp_instr_no_n" = regexp_instr;
    "regexp_instr_no_endoption" = regexp_instr;
    "regexp_instr_no_flags" = regexp_instr;
    "regexp_instr_no_subexpr" = regexp_instr;
    "regexp_substr" = regexp_substr;
    "regexp_substr_no_start" = regexp_substr;
    "regexp_substr_no_n" = regexp_substr;
    "regexp_substr_no_flags" = regexp_substr;
    "regexp_substr_no_subexpr" = regexp_substr;
    "similar_to_escape_1" = similar_to_escape_1: 1;
    "similar_to_escape_2" = similar_to_escape_2: 2;
    "similar_escape" = similar_escape: 2;
}
