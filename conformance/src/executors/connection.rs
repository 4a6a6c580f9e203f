//! One connection through the proxy. Requests are forwarded one at a time, and each query is first run in both
//! executors.

use super::query_result::QueryResult;
use super::statement::{RequiredOrder, is_multi_statement, is_query, required_order, with_sort_key_columns};
use super::{QueryOutcome, SharedProxyState, UNSUPPORTED_SUFFIX};
use crate::messages::{Message, for_each_message, startup_length};
use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::{Ipv4Addr, TcpStream};

/// The protocol number of a CancelRequest, which gets no response.
const CANCEL_REQUEST_CODE: u32 = 80_877_102;
/// The name of the savepoint that the proxy uses to undo each trial run of a query.
const TRIAL_SAVEPOINT_NAME: &str = "both_executors";

/// The buffered messages from one side of the connection: the client or the server.
struct MessageStream {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl MessageStream {
    fn new(stream: TcpStream) -> Result<MessageStream> {
        stream.set_nodelay(true)?;
        Ok(MessageStream { stream, buffer: Vec::new() })
    }

    fn fill_buffer(&mut self) -> Result<()> {
        let mut chunk = [0; 16 * 1024];
        match self.stream.read(&mut chunk)? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            count => {
                self.buffer.extend_from_slice(&chunk[..count]);
                Ok(())
            }
        }
    }

    /// Reads the startup packet, which has no type byte.
    fn read_startup_packet(&mut self) -> Result<Vec<u8>> {
        loop {
            if let Some(length) = startup_length(&self.buffer) {
                return Ok(self.buffer.drain(..length).collect());
            }
            self.fill_buffer()?;
        }
    }

    /// Reads the next message, including its header.
    fn read_message(&mut self) -> Result<Vec<u8>> {
        loop {
            if let Some(header) = self.buffer.get(..5) {
                let length = u32::from_be_bytes([header[1], header[2], header[3], header[4]]) as usize;
                if self.buffer.len() > length {
                    return Ok(self.buffer.drain(..1 + length).collect());
                }
            }
            self.fill_buffer()?;
        }
    }
}

/// A connection through the proxy that compares the executors. `transaction_status` is that of the last ReadyForQuery.
struct Connection<'a> {
    shared: &'a SharedProxyState,
    client: MessageStream,
    server: MessageStream,
    transaction_status: u8,
}

/// Serves one client until it disconnects.
pub(super) fn serve_client(shared: &SharedProxyState, client: TcpStream) -> Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, shared.upstream_port))?;
    let mut connection = Connection {
        shared,
        client: MessageStream::new(client)?,
        server: MessageStream::new(server)?,
        transaction_status: b'I',
    };
    let startup = connection.client.read_startup_packet()?;
    connection.server.stream.write_all(&startup)?;
    if startup.get(4..8) == Some(&CANCEL_REQUEST_CODE.to_be_bytes()[..]) {
        return Ok(());
    }
    connection.relay_response()?;
    // A server without this setting would accept any value for it, and run the query twice in the same executor.
    if connection.run_query("SET redoubt.executor = neither")?.error.is_none() {
        return Err(Error::other("the server does not know redoubt.executor"));
    }
    loop {
        let message = connection.client.read_message()?;
        if message[0] == b'Q' {
            connection.compare_executors(&message)?;
        }
        connection.server.stream.write_all(&message)?;
        // The response to a simple query, a Sync or a function call is relayed up to its ReadyForQuery. Responses to
        // the messages before a Sync are relayed with the Sync's.
        if matches!(message[0], b'Q' | b'S' | b'F') {
            connection.relay_response()?;
        }
    }
}

impl Connection<'_> {
    /// Relays the server's messages up to ReadyForQuery, and the client's COPY data when the server requests it.
    fn relay_response(&mut self) -> Result<()> {
        loop {
            let message = self.server.read_message()?;
            self.client.stream.write_all(&message)?;
            match message[0] {
                b'Z' => {
                    self.transaction_status = message[5];
                    return Ok(());
                }
                b'G' | b'W' => loop {
                    let data = self.client.read_message()?;
                    self.server.stream.write_all(&data)?;
                    if matches!(data[0], b'c' | b'f') {
                        break;
                    }
                },
                _ => {}
            }
        }
    }

    /// If the message is a query, runs it in both executors and records the outcome.
    fn compare_executors(&mut self, message: &[u8]) -> Result<()> {
        let text = String::from_utf8_lossy(&message[5..]);
        let text = text.trim_end_matches('\0').trim();
        if !is_query(text) {
            return Ok(());
        }
        let found = match self.transaction_status {
            _ if is_multi_statement(text) => QueryOutcome::NotRun("several statements in one message".into()),
            b'E' => QueryOutcome::NotRun("a transaction that has failed".into()),
            state => self.run_in_both_executors(text, state == b'T')?,
        };
        if let QueryOutcome::Ran(answers) = &found
            && !answers[0].agrees_with(&answers[1], &required_order(text))
            && answers[0].agrees_with(&answers[1], &RequiredOrder::Any)
            && let Some(shown) = with_sort_key_columns(text)
            && let QueryOutcome::Ran(again) =
                self.run_in_both_executors(&shown, self.transaction_status == b'T')?
            && again[1].error.is_none()
        {
            self.shared.record_outcome(&shown, QueryOutcome::Ran(again));
            return Ok(());
        }
        self.shared.record_outcome(text, found);
        Ok(())
    }

    fn run_in_both_executors(&mut self, text: &str, in_block: bool) -> Result<QueryOutcome> {
        if !in_block {
            self.run_command("BEGIN")?;
        }
        self.run_command(&format!("SAVEPOINT {TRIAL_SAVEPOINT_NAME}"))?;
        self.run_command("SET LOCAL redoubt.executor = datafusion")?;
        let datafusion = self.run_query(text)?;
        self.run_command(&format!("ROLLBACK TO SAVEPOINT {TRIAL_SAVEPOINT_NAME}"))?;
        let refusal =
            datafusion.error.as_ref().and_then(|(_, message)| message.split_once(UNSUPPORTED_SUFFIX));
        let found = match refusal {
            Some((reason, _)) => QueryOutcome::NotRun(reason.to_string()),
            None => {
                self.run_command("SET LOCAL redoubt.executor = row")?;
                let row = self.run_query(text)?;
                QueryOutcome::Ran(Box::new([datafusion, row]))
            }
        };
        match in_block {
            true => {
                self.run_command(&format!("ROLLBACK TO SAVEPOINT {TRIAL_SAVEPOINT_NAME}"))?;
                self.run_command(&format!("RELEASE SAVEPOINT {TRIAL_SAVEPOINT_NAME}"))?;
            }
            false => self.run_command("ROLLBACK")?,
        }
        Ok(found)
    }

    /// Runs a statement that the proxy itself issues, such as SAVEPOINT. It must succeed.
    fn run_command(&mut self, sql: &str) -> Result<()> {
        match self.run_query(sql)?.error {
            None => Ok(()),
            Some((_, message)) => Err(Error::other(format!("{sql}: {message}"))),
        }
    }

    /// Runs a query on the server without relaying its result to the client.
    fn run_query(&mut self, sql: &str) -> Result<QueryResult> {
        let length = u32::try_from(sql.len() + 5).map_err(Error::other)?;
        let mut request = vec![b'Q'];
        request.extend_from_slice(&length.to_be_bytes());
        request.extend_from_slice(sql.as_bytes());
        request.push(0);
        self.server.stream.write_all(&request)?;
        let mut answer = QueryResult::default();
        loop {
            let bytes = self.server.read_message()?;
            let mut understood = Some(());
            let taken =
                for_each_message(&bytes, |message: Message<'_>| understood = answer.add_message(&message));
            if taken.is_err() || understood.is_none() {
                return Err(Error::other("a message that cannot be read"));
            }
            match bytes[0] {
                b'Z' => return Ok(answer),
                // The server sends notifications and changed settings only once, so they are relayed even during the
                // proxy's statements.
                b'A' | b'S' => self.client.stream.write_all(&bytes)?,
                _ => {}
            }
        }
    }
}
