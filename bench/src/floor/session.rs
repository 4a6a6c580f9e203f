//! The floor's side of one connection, without I/O. It knows as much of the protocol as pgbench's built-in scripts use
//! with prepared and unnamed statements.

const PROTOCOL_VERSION: [u8; 4] = [0, 3, 0, 0];
/// The body of a RowDescription with one column of type `int4`.
const ROW_DESCRIPTION: &[u8] = b"\0\x01a\0\0\0\0\0\0\0\0\0\0\x17\0\x04\xff\xff\xff\xff\0\0";
/// The body of a DataRow with the value 1.
const DATA_ROW: &[u8] = b"\0\x01\0\0\0\x011";

/// The protocol state of a connection.
#[derive(Default)]
pub struct Session {
    /// The responses that have not been sent.
    pub output: Vec<u8>,
    /// Whether `output` acknowledges a commit, and so must wait for a flush.
    pub needs_flush: bool,
    /// The start of a message whose rest has not arrived.
    input: Vec<u8>,
    has_started: bool,
    /// The parsed statements by name. The unnamed statement has the empty name.
    statements: Vec<(Vec<u8>, StatementKind)>,
    portal: StatementKind,
}

impl Session {
    /// Appends the responses to all complete messages to `output`. Returns `None` if the connection must be closed,
    /// because the client has ended it or has sent something unknown.
    pub fn receive(&mut self, bytes: &[u8]) -> Option<()> {
        let mut input = std::mem::take(&mut self.input);
        input.extend_from_slice(bytes);
        let mut rest = &input[..];
        loop {
            // Messages have no type byte until the startup is complete.
            let length_at = usize::from(self.has_started);
            let Some(length) = rest.get(length_at..).and_then(<[u8]>::first_chunk) else { break };
            let end = length_at + u32::from_be_bytes(*length) as usize;
            let Some((message, after)) = rest.split_at_checked(end) else { break };
            let body = message.get(length_at + 4..)?;
            if self.has_started {
                self.respond(message[0], body)?;
            } else {
                self.start(body);
            }
            rest = after;
        }
        input.drain(..input.len() - rest.len());
        self.input = input;
        Some(())
    }

    fn start(&mut self, body: &[u8]) {
        self.has_started = body.starts_with(&PROTOCOL_VERSION);
        if self.has_started {
            self.put(b'R', &[0; 4]);
            self.put(b'S', b"server_version\x0015.0\0");
            self.put(b'Z', b"I");
        } else {
            // Decline a request for encryption.
            self.output.push(b'N');
        }
    }

    fn respond(&mut self, message_type: u8, body: &[u8]) -> Option<()> {
        let mut strings = body.split(|byte| *byte == 0);
        match message_type {
            b'P' => {
                let (name, kind) = (strings.next()?, StatementKind::of(strings.next()?));
                match self.statements.iter_mut().find(|(known, _)| known == name) {
                    Some(statement) => statement.1 = kind,
                    None => self.statements.push((name.to_vec(), kind)),
                }
                self.put(b'1', b"");
            }
            b'B' => {
                let name = strings.nth(1)?;
                self.portal = self.statements.iter().find(|(known, _)| known == name)?.1;
                self.put(b'2', b"");
            }
            b'D' if self.portal == StatementKind::Select => self.put(b'T', ROW_DESCRIPTION),
            b'D' => self.put(b'n', b""),
            b'E' => self.execute(self.portal),
            b'S' => self.put(b'Z', b"I"),
            b'Q' => {
                // pgbench begins with two simple queries. It needs a count of branches, and takes an error from the
                // other query to mean that no table is partitioned.
                if body.starts_with(b"select count(*)") {
                    self.put(b'T', ROW_DESCRIPTION);
                    self.execute(StatementKind::Select);
                } else {
                    self.put(b'E', b"SERROR\0C0A000\0Mthe floor does not run simple queries\0\0");
                }
                self.put(b'Z', b"I");
            }
            _ => return None,
        }
        Some(())
    }

    fn execute(&mut self, kind: StatementKind) {
        match kind {
            StatementKind::Select => {
                self.put(b'D', DATA_ROW);
                self.put(b'C', b"SELECT 1\0");
            }
            StatementKind::Commit => {
                self.needs_flush = true;
                self.put(b'C', b"COMMIT\0");
            }
            StatementKind::Other => self.put(b'C', b"UPDATE 1\0"),
        }
    }

    fn put(&mut self, message_type: u8, body: &[u8]) {
        self.output.push(message_type);
        self.output.extend_from_slice(&(body.len() as u32 + 4).to_be_bytes());
        self.output.extend_from_slice(body);
    }
}

/// Decides the response to a statement. Only a SELECT gets a row, so that the client does the same work as with a real
/// server.
#[derive(Clone, Copy, Default, PartialEq)]
enum StatementKind {
    Select,
    Commit,
    #[default]
    Other,
}

impl StatementKind {
    fn of(sql: &[u8]) -> StatementKind {
        let starts_with = |word: &[u8]| sql.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word));
        if starts_with(b"SELECT") {
            StatementKind::Select
        } else if starts_with(b"END") || starts_with(b"COMMIT") {
            StatementKind::Commit
        } else {
            StatementKind::Other
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub const STARTUP: &[u8] = b"\0\0\0\x09\0\x03\0\0\0";

    fn message(message_type: u8, body: &str) -> Vec<u8> {
        [&[message_type][..], &(body.len() as u32 + 4).to_be_bytes(), body.as_bytes()].concat()
    }

    pub fn parse(name: &str, sql: &str) -> Vec<u8> {
        message(b'P', &format!("{name}\0{sql}\0\0\0"))
    }

    /// Returns Bind, Describe, Execute and Sync, as libpq sends them.
    pub fn execute(name: &str) -> Vec<u8> {
        let bind = message(b'B', &format!("\0{name}\0\0\0\0\0\0\0"));
        [bind, message(b'D', "P\0"), message(b'E', "\0\0\0\0\0"), message(b'S', "")].concat()
    }

    fn started() -> Session {
        let mut session = Session::default();
        session.receive(b"\0\0\0\x08\x04\xd2\x16\x2f").unwrap();
        assert_eq!(std::mem::take(&mut session.output), b"N");
        check(&mut session, STARTUP, "RSZ", false);
        session
    }

    /// Sends a request byte by byte, and checks the types of the responses.
    fn check(session: &mut Session, request: &[u8], expected_types: &str, needs_flush: bool) {
        request.iter().for_each(|byte| session.receive(&[*byte]).unwrap());
        let (output, mut at, mut types) = (std::mem::take(&mut session.output), 0, String::new());
        while at < output.len() {
            types.push(output[at].into());
            at += 1 + u32::from_be_bytes(*output[at + 1..].first_chunk().unwrap()) as usize;
        }
        assert_eq!((types.as_str(), std::mem::take(&mut session.needs_flush)), (expected_types, needs_flush));
    }

    #[test]
    fn prepared_statements_keep_their_kinds() {
        let session = &mut started();
        check(
            session,
            &[parse("a", "END;"), parse("b", "SELECT 1"), message(b'S', "")].concat(),
            "11Z",
            false,
        );
        check(session, &execute("a"), "2nCZ", true);
        check(session, &execute("b"), "2TDCZ", false);
    }

    #[test]
    fn each_unnamed_statement_replaces_the_last() {
        let session = &mut started();
        check(session, &[parse("", "commit"), execute("")].concat(), "12nCZ", true);
        check(session, &[parse("", "BEGIN;"), execute("")].concat(), "12nCZ", false);
        check(session, &[parse("", "SELECT 1"), execute("")].concat(), "12TDCZ", false);
    }

    #[test]
    fn the_only_simple_query_is_a_count() {
        let session = &mut started();
        check(session, &message(b'Q', "select count(*) from pgbench_branches\0"), "TDCZ", false);
        check(session, &message(b'Q', "select o.n, p.partstrat\0"), "EZ", false);
    }

    #[test]
    fn termination_and_bad_messages_close_the_connection() {
        for request in [message(b'X', ""), execute("unknown"), message(b'P', "a"), b"S\0\0\0\0".to_vec()] {
            assert_eq!(started().receive(&request), None, "{request:?}");
        }
    }
}
