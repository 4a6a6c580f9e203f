//! A script as text. Each line is a step: the name of a session, a colon, and SQL or one message of the protocol.

use crate::raw_client::message;
use std::fmt;

/// The session that makes the tables. Its steps must succeed.
pub(super) const SCHEMA: &str = "schema";
/// The session whose steps must change no answer. Only Redoubt runs them, and they must succeed.
pub(super) const MAINTENANCE: &str = "maintenance";
const SESSIONS: [&str; 7] = [SCHEMA, MAINTENANCE, "a", "b", "c", "d", "e"];
/// The conditions of steps, with the status that ReadyForQuery reports for each.
const CONDITIONS: [(&str, u8); 3] = [("idle", b'I'), ("open", b'T'), ("failed", b'E')];
/// Ends a statement that visits several rows in an order which is up to the server.
const ANY_ORDER: &str = "/* any order */";
/// Stands for the name of the unnamed statement or portal.
const UNNAMED: &str = "-";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub session: &'static str,
    /// The step is left out unless the session's transaction has this status.
    pub condition: Option<u8>,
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
    /// Marks the place for the ageing of this table.
    Age(String),
    /// Ends the comparison. Redoubt plays the remaining steps alone, with `redoubt.strict` off.
    Lenient,
}

impl Step {
    pub(super) fn new(session: &'static str, text: &str) -> Result<Step, String> {
        let words = Vec::from_iter(text.split_whitespace());
        let action = action(&words).ok_or_else(|| format!("this step is malformed: {text}"))?;
        Ok(Step { session, condition: None, text: words.join(" "), action })
    }

    pub(super) fn has_any_order(&self) -> bool {
        self.text.ends_with(ANY_ORDER)
    }
}

/// Prints a step that was played, and so needs no condition.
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
    let (session, condition) = match head.split_once(" if ") {
        Some((session, word)) => {
            (session, Some(CONDITIONS.iter().find(|(name, _)| *name == word).ok_or_else(malformed)?.1))
        }
        None => (head, None),
    };
    let session = SESSIONS.into_iter().find(|name| *name == session).ok_or_else(malformed)?;
    Ok(Step { condition, ..Step::new(session, text)? })
}

fn action(words: &[&str]) -> Option<Action> {
    let string = |text: &str| [if text == UNNAMED { "" } else { text }.as_bytes(), b"\0"].concat();
    let target = |kind: &str, name: &str| match kind {
        "portal" => Some([b"P".to_vec(), string(name)].concat()),
        "statement" => Some([b"S".to_vec(), string(name)].concat()),
        _ => None,
    };
    let (kind, body) = match words {
        ["\\sync"] => return Some(Action::Sync),
        ["\\lenient"] => return Some(Action::Lenient),
        ["\\age", table] => return Some(Action::Age(table.to_string())),
        ["\\parse", name, sql @ ..] => (b'P', [string(name), string(&sql.join(" ")), vec![0; 2]].concat()),
        ["\\bind", portal, statement, rest @ ..] => {
            (b'B', [string(portal), string(statement), values_and_format(rest)].concat())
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
    Some(Action::Message(message(kind, &body)))
}

/// The end of a Bind message. The words are the parameters' values, and then `binary` if the rows are wanted in that format.
fn values_and_format(words: &[&str]) -> Vec<u8> {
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
