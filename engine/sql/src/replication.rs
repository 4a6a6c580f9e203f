//! The commands of replication connections.
#![allow(missing_docs)] // Fields bear the protocol's own names.

use crate::cursor::Cursor;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

/// Option names, each with an optional value.
pub type Options = Vec<(String, Option<String>)>;

/// A command of logical replication.
pub enum Command {
    IdentifySystem,
    CreateSlot { name: String, temporary: bool, plugin: String, options: Options },
    AlterSlot { name: String, options: Options },
    DropSlot { name: String, wait: bool },
    Start { slot: String, lsn: u64, options: Options },
}

/// Parses a replication command. Returns `None` if `text` is SQL.
///
/// # Errors
/// `42601` for a syntax error; `0A000` for physical replication.
pub fn parse(text: &str) -> PgResult<Option<Command>> {
    let mut c = Cursor::new(text);
    let command = if c.eat("identify_system") {
        Command::IdentifySystem
    } else if c.eat("create_replication_slot") {
        let (name, temporary) = (parse_identifier(&mut c)?, c.eat("temporary"));
        if c.expect_one_of(&["logical", "physical"])? == "physical" {
            return Err(physical_unsupported_error());
        }
        Command::CreateSlot {
            name,
            temporary,
            plugin: parse_identifier(&mut c)?,
            options: parse_slot_options(&mut c)?,
        }
    } else if Behavior::FailoverSlots.is_enabled() && c.eat("alter_replication_slot") {
        Command::AlterSlot { name: parse_identifier(&mut c)?, options: parse_options(&mut c)? }
    } else if c.eat("drop_replication_slot") {
        Command::DropSlot { name: parse_identifier(&mut c)?, wait: c.eat("wait") }
    } else if c.eat("start_replication") {
        let slot = c.eat("slot").then(|| parse_identifier(&mut c)).transpose()?;
        let Some(slot) = slot.filter(|_| c.eat("logical")) else { return Err(physical_unsupported_error()) };
        // An LSN is not an SQL token, so it is read directly from the text.
        let rest = text[c.last_token_end()..].trim_start();
        let after = rest.trim_start_matches(|c: char| c.is_ascii_hexdigit() || c == '/');
        let lsn = parse_lsn(&rest[..rest.len() - after.len()])
            .ok_or_else(|| PgError::new(code::SYNTAX_ERROR, "syntax error"))?;
        c = Cursor::new(after);
        Command::Start { slot, lsn, options: parse_options(&mut c)? }
    } else if c.at_any(&["base_backup", "timeline_history", "read_replication_slot"]) {
        return Err(physical_unsupported_error());
    } else {
        return Ok(None);
    };
    c.eat_token(&Token::SemiColon);
    c.expect_end().map(|()| Some(command))
}

/// Formats an LSN in the protocol's `X/X` form.
pub fn format_lsn(lsn: u64) -> String {
    format!("{:X}/{:X}", lsn >> 32, lsn as u32)
}

/// Parses an LSN in the protocol's `X/X` form.
pub fn parse_lsn(text: &str) -> Option<u64> {
    let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
    let (high, low) = text.split_once('/')?;
    Some(half(high)? << 32 | half(low)?)
}

/// Validates a replication slot name.
///
/// # Errors
/// `42602` if the name is empty or has an invalid character; `42622` if it is too long.
pub fn check_slot_name(name: &str) -> PgResult<()> {
    let wrong = |code, why| PgError::new(code, format!("replication slot name \"{name}\" {why}"));
    match name.len() {
        0 => Err(wrong(code::INVALID_NAME, "is too short")),
        64.. => Err(wrong(code::NAME_TOO_LONG, "is too long")),
        _ if name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')) => Ok(()),
        _ => Err(wrong(code::INVALID_NAME, "contains invalid character")
            .hint("Replication slot names may only contain lower case letters, numbers, and the underscore character.")),
    }
}

/// Whether the `origin` option requests only changes that originated on the publisher.
///
/// # Errors
/// `22023` for an unrecognized value.
pub fn requests_local_changes_only(value: &str) -> PgResult<bool> {
    match &*value.to_ascii_lowercase() {
        "none" => Ok(true),
        "any" => Ok(false),
        _ => Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("unrecognized origin value: \"{value}\""),
        )),
    }
}

fn physical_unsupported_error() -> PgError {
    PgError::unsupported("physical replication")
}

fn parse_identifier(c: &mut Cursor<'_>) -> PgResult<String> {
    Ok(c.parse_col_label()?.name.to_string())
}

/// Parses slot options: a parenthesized list, or the keyword syntax from before PostgreSQL 15.
fn parse_slot_options(c: &mut Cursor<'_>) -> PgResult<Options> {
    const LEGACY_SLOT_OPTIONS: [(&str, &str, &str); 4] = [
        ("export_snapshot", "snapshot", "export"),
        ("noexport_snapshot", "snapshot", "nothing"),
        ("use_snapshot", "snapshot", "use"),
        ("two_phase", "two_phase", "true"),
    ];
    let mut all = parse_options(c)?;
    while let Some((_, name, value)) = LEGACY_SLOT_OPTIONS.iter().find(|(word, ..)| c.eat(word)) {
        all.push((name.to_string(), Some(value.to_string())));
    }
    Ok(all)
}

fn parse_options(c: &mut Cursor<'_>) -> PgResult<Options> {
    if !c.eat_token(&Token::LParen) {
        return Ok(Vec::new());
    }
    let options = c.parse_comma_list(|c| {
        let name = parse_identifier(c)?;
        let value = match c.peek() {
            Token::Comma | Token::RParen => None,
            Token::Number(..) => Some(c.parse_numeric_only()?),
            _ if c.at_string_nth(0) => Some(c.parse_string()?),
            _ => Some(parse_identifier(c)?),
        };
        Ok((name, value))
    })?;
    c.expect_rparen().map(|()| options)
}
