//! The text format of a script. Each line is a step: a session name, a colon, and either SQL or one protocol message.

use crate::raw_client::encode_message;
use std::fmt;

/// The session that creates the tables. Its steps must succeed.
pub(super) const SCHEMA_SESSION: &str = "schema";
/// The name of the maintenance session, whose steps must not change any result. Only Redoubt runs these steps, and they
/// must succeed.
pub(super) const MAINTENANCE_SESSION: &str = "maintenance";
const SESSION_NAMES: [&str; 7] = [SCHEMA_SESSION, MAINTENANCE_SESSION, "a", "b", "c", "d", "e"];
/// The conditions that a step can have, each with the matching transaction status of ReadyForQuery.
const STATUS_CONDITIONS: [(&str, u8); 3] = [("idle", b'I'), ("open", b'T'), ("failed", b'E')];
/// The suffix that marks a statement which visits several rows in an unspecified order.
const ANY_ORDER_MARKER: &str = "/* any order */";
/// The name that denotes the unnamed statement or portal in a script.
const UNNAMED_MARKER: &str = "-";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub session: &'static str,
    /// If set, the step is skipped unless the session's transaction has this status.
    pub required_status: Option<u8>,
    pub text: String,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// A simple query.
    Query,
    /// A message of the extended protocol. It is sent together with the next Sync.
    Message(Vec<u8>),
    Sync,
    /// Marks the point in the script at which random schema changes and maintenance are applied to the named table.
    RandomlyAlterTable(String),
}

impl Step {
    pub(super) fn new(session: &'static str, text: &str) -> Result<Step, String> {
        let words = Vec::from_iter(text.split_whitespace());
        let action = parse_action(&words).ok_or_else(|| format!("this step is malformed: {text}"))?;
        Ok(Step { session, required_status: None, text: words.join(" "), action })
    }

    pub(super) fn ignores_row_order(&self) -> bool {
        self.text.ends_with(ANY_ORDER_MARKER)
    }
}

/// Prints a step as `session: text`. The step's condition is omitted, because only steps that have already run are
/// printed.
impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.session, self.text)
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<Step>, String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("--"));
    lines.map(parse_line).collect()
}

fn parse_line(line: &str) -> Result<Step, String> {
    let malformed = || format!("this line does not begin with a session: {line}");
    let (head, text) = line.split_once(':').ok_or_else(malformed)?;
    let (session, required_status) = match head.split_once(" if ") {
        Some((session, word)) => {
            (session, Some(STATUS_CONDITIONS.iter().find(|(name, _)| *name == word).ok_or_else(malformed)?.1))
        }
        None => (head, None),
    };
    let session = SESSION_NAMES.into_iter().find(|name| *name == session).ok_or_else(malformed)?;
    Ok(Step { required_status, ..Step::new(session, text)? })
}

fn parse_action(words: &[&str]) -> Option<Action> {
    let string = |text: &str| [if text == UNNAMED_MARKER { "" } else { text }.as_bytes(), b"\0"].concat();
    let target = |kind: &str, name: &str| match kind {
        "portal" => Some([b"P".to_vec(), string(name)].concat()),
        "statement" => Some([b"S".to_vec(), string(name)].concat()),
        _ => None,
    };
    let (kind, body) = match words {
        ["\\sync"] => return Some(Action::Sync),
        ["\\age", table] => return Some(Action::RandomlyAlterTable(table.to_string())),
        ["\\parse", name, sql @ ..] => (b'P', [string(name), string(&sql.join(" ")), vec![0; 2]].concat()),
        ["\\bind", portal, statement, rest @ ..] => {
            (b'B', [string(portal), string(statement), encode_values_and_format(rest)].concat())
        }
        ["\\execute", portal, rows] => {
            (b'E', [string(portal), rows.parse::<u32>().ok()?.to_be_bytes().to_vec()].concat())
        }
        ["\\describe", kind, name] => (b'D', target(kind, name)?),
        ["\\close", kind, name] => (b'C', target(kind, name)?),
        ["\\flush"] => (b'H', Vec::new()),
        [first, ..] if first.starts_with('\\') => return None,
        _ => return Some(Action::Query),
    };
    Some(Action::Message(encode_message(kind, &body)))
}

/// Encodes the end of a Bind message. `words` are the parameter values, followed by `binary` to request rows in binary
/// format.
fn encode_values_and_format(words: &[&str]) -> Vec<u8> {
    let (values, format) = words.strip_suffix(&["binary"]).map_or((words, 0), |values| (values, 1));
    let mut bytes = [[0; 2], (values.len() as u16).to_be_bytes()].concat();
    for value in values {
        if *value == "NULL" {
            bytes.extend((-1_i32).to_be_bytes());
        } else {
            bytes.extend((value.len() as u32).to_be_bytes());
            bytes.extend(value.as_bytes());
        }
    }
    bytes.extend([0, 1, 0, format]);
    bytes
}
