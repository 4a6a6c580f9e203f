//! Compares the two servers' responses to a request.

use crate::raw_client::Message;

/// The maximum length of a line in a report.
const MAX_SHOWN_BYTES: usize = 200;

/// The reason why a case failed.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    /// The class of the failure. While a script is minimized, a shorter script counts only if it fails with the same
    /// class.
    pub failure_class: String,
    pub report: String,
}

impl Failure {
    pub(super) fn new(kind: &str, detail: &str) -> Failure {
        Failure { failure_class: kind.into(), report: format!("{kind}: {detail}") }
    }
}

/// One protocol message as text.
struct FormattedMessage {
    /// The message's type, with the SQLSTATE of an error.
    kind_and_sqlstate: String,
    contents: String,
    /// The message text of an error, which is reported but not compared.
    error_text: String,
}

pub(super) fn find_error(answer: &[Message]) -> Option<&Message> {
    answer.iter().find(|message| message.kind == b'E')
}

/// Fails with the first difference between PostgreSQL's and Redoubt's responses.
pub(super) fn compare(theirs: &[Message], ours: &[Message]) -> Result<(), Failure> {
    let (theirs, ours) = (comparable_lines(theirs), comparable_lines(ours));
    let differ = |(a, b): (&FormattedMessage, &FormattedMessage)| {
        (&a.kind_and_sqlstate, &a.contents) != (&b.kind_and_sqlstate, &b.contents)
    };
    // Each response ends with its only ReadyForQuery, so neither is a prefix of the other.
    let Some(at) = theirs.iter().zip(&ours).position(differ) else { return Ok(()) };
    let shown = |line: &FormattedMessage| {
        format!("{} {:.MAX_SHOWN_BYTES$}{}", line.kind_and_sqlstate, line.contents, line.error_text)
    };
    let (theirs, ours) = (&theirs[at], &ours[at]);
    Err(Failure {
        failure_class: format!("{} against {}", theirs.kind_and_sqlstate, ours.kind_and_sqlstate),
        report: format!(
            "message {} differs: PostgreSQL: {}; Redoubt: {}",
            at + 1,
            shown(theirs),
            shown(ours)
        ),
    })
}

/// Converts a response to comparable lines. A server may compute rows before it sends them, so a result's notices are
/// moved before its rows. If a result ends in an error, its rows and their description are omitted.
fn comparable_lines(answer: &[Message]) -> Vec<FormattedMessage> {
    let (mut lines, mut result) = (Vec::new(), Vec::new());
    for message in answer {
        match message.kind {
            b'S' => {}
            b'T' | b'D' => result.push(message_to_line(message)),
            b'N' => lines.push(message_to_line(message)),
            b'E' => {
                result.clear();
                lines.push(message_to_line(message));
            }
            _ => lines.extend(result.drain(..).chain([message_to_line(message)])),
        }
    }
    lines
}

fn message_to_line(message: &Message) -> FormattedMessage {
    let field = |name| message.error_field(name).unwrap_or_default();
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let (kind, contents) = match message.kind {
        b'E' => {
            return FormattedMessage {
                kind_and_sqlstate: format!("error {}", field(b'C')),
                contents: String::new(),
                error_text: field(b'M'),
            };
        }
        b'N' => ("notice", message.error_text()),
        b'D' => {
            let values =
                message.row_values().into_iter().map(|value| value.map_or_else(|| "NULL".into(), text));
            ("row", Vec::from_iter(values).join("|"))
        }
        b'T' => ("RowDescription", format_columns(&message.body)),
        b'C' => ("CommandComplete", text(message.body.strip_suffix(b"\0").unwrap_or(&message.body))),
        b'1' => ("ParseComplete", String::new()),
        b'2' => ("BindComplete", String::new()),
        b'3' => ("CloseComplete", String::new()),
        b's' => ("PortalSuspended", String::new()),
        b'Z' => ("ReadyForQuery", text(&message.body)),
        other => ("message", format!("{} {}", other as char, text(&message.body))),
    };
    FormattedMessage { kind_and_sqlstate: kind.into(), contents, error_text: String::new() }
}

/// Formats the name, type and format of each column in a RowDescription. OIDs of tables and user-defined types are
/// ignored, because they differ between servers.
fn format_columns(body: &[u8]) -> String {
    const FIRST_USER_OID: u32 = 16384;
    let (mut rest, mut columns) = (&body[2..], Vec::new());
    while let Some(end) = rest.iter().position(|byte| *byte == 0) {
        let Some((fields, after)) = rest[end + 1..].split_first_chunk::<18>() else { break };
        let type_oid = u32::from_be_bytes([fields[6], fields[7], fields[8], fields[9]]).min(FIRST_USER_OID);
        columns.push(format!("{} of type {type_oid} in format {}", rest[..end].escape_ascii(), fields[17]));
        rest = after;
    }
    columns.join(", ")
}
