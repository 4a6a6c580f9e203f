//! Regular expressions for `like_regex` in `jsonpath`. Translates its XQuery flags to the options of PostgreSQL's
//! regular expressions.

use crate::jsonpath::RegexFlags;
use crate::regex::parse::{Flags, Flavor};
use crate::regex::{Regex, compile as compile_regex};
use crate::text::unicode::CtypeRules;
use redoubt_error::{PgError, PgResult, code};
use std::rc::Rc;

/// Compiles a pattern, or takes it from the cache. Without `env`, only ASCII characters count as letters.
///
/// # Errors
/// `2201B` for a malformed pattern, `0A000` for the flag `x`.
pub(crate) fn compile(pattern: &str, flags: RegexFlags, env: Option<&dyn crate::Env>) -> PgResult<Rc<Regex>> {
    if flags.ignore_whitespace && !flags.is_literal {
        let message = "XQuery \"x\" flag (expanded regular expressions) is not implemented";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    let flags = Flags {
        ignore_case: flags.ignore_case,
        flavor: if flags.is_literal { Flavor::Literal } else { Flavor::Advanced },
        dot_excludes_newline: !flags.is_literal && !flags.dot_all,
        anchors_match_at_newline: !flags.is_literal && flags.multi_line,
        ctype_rules: env.map_or(CtypeRules::Ascii, CtypeRules::for_database),
        ..Flags::DEFAULT
    };
    compile_regex(pattern, flags, env)
}
