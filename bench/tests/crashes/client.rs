//! A non-blocking test client that can be polled for the responses received so far.

use redoubt_conformance::raw_client::{RawClient, encode_message, encode_startup};
use redoubt_wire::{AuthProof, ClientInfo, ConnectionHost, ConnectionSource, SocketlessSession};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread::JoinHandle;

/// How statements reach the server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Protocol {
    Simple,
    /// The extended protocol, with a Sync after each statement.
    Extended,
    /// The extended protocol, with a Flush after each statement and one Sync at the end.
    Pipeline,
    Replication,
    /// A session without a socket, as used by the Data API and the console.
    Socketless,
}

pub struct PollingClient {
    pub pid: i32,
    connection: ClientConnection,
    received_bytes: Vec<u8>,
    /// The number of ReadyForQuery messages that complete the response.
    expected_ready_count: usize,
}

enum ClientConnection {
    Socket(TcpStream, Protocol),
    DirectIdle(Box<SocketlessSession>),
    DirectRunning(JoinHandle<Vec<u8>>),
    Ended,
}

impl PollingClient {
    /// Connects and runs statements that must succeed.
    pub fn connect(host: &ConnectionHost, port: u16, protocol: Protocol, setup: &[String]) -> PollingClient {
        if protocol == Protocol::Socketless {
            let visitor = ClientInfo::without_tls(ConnectionSource::Local);
            let mut direct = host
                .log_in(&visitor, "postgres", "", AuthProof::AccessKeySignature(None), &[])
                .expect("a session");
            setup.iter().for_each(|sql| drop(execute_direct(&mut direct, sql).expect(sql)));
            return PollingClient::new(
                direct.session.process_id(),
                ClientConnection::DirectIdle(Box::new(direct)),
            );
        }
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("the server listens");
        let mut client = RawClient::from_stream(stream.try_clone().expect("a descriptor"));
        let mode = if protocol == Protocol::Replication { "replication\0database\0" } else { "" };
        client.send_bytes(&encode_startup(format!("user\0postgres\0{mode}\0").as_bytes()));
        let key =
            client.read_until_ready().into_iter().find(|message| message.kind == b'K').expect("a session");
        setup.iter().for_each(|sql| drop(query_value(&mut client, sql)));
        stream.set_nonblocking(true).expect("a socket");
        PollingClient::new(
            i32::from_be_bytes(*key.body.first_chunk().expect("a process id")),
            ClientConnection::Socket(stream, protocol),
        )
    }

    fn new(pid: i32, connection: ClientConnection) -> PollingClient {
        PollingClient { pid, connection, received_bytes: Vec::new(), expected_ready_count: 0 }
    }

    /// Sends all statements without waiting for responses. A statement's second line, if any, is the data for a COPY.
    pub fn send(&mut self, statements: &[String]) {
        let ClientConnection::Socket(stream, protocol) = &mut self.connection else {
            let ClientConnection::DirectIdle(mut direct) =
                std::mem::replace(&mut self.connection, ClientConnection::Ended)
            else {
                return;
            };
            let statements = statements.to_vec();
            let run = move || {
                let mut told = Vec::new();
                statements.iter().for_each(|sql| {
                    told.extend(execute_direct(&mut direct, sql).unwrap_or_else(|error| error).bytes())
                });
                told
            };
            let thread = std::thread::Builder::new().stack_size(redoubt_wire::STACK_BYTES).spawn(run);
            self.connection = ClientConnection::DirectRunning(thread.expect("a thread"));
            return;
        };
        let mut messages = Vec::new();
        for (number, statement) in (1..).zip(statements) {
            let (sql, data) = statement.split_once('\n').unwrap_or((statement, ""));
            let is_simple = matches!(protocol, Protocol::Simple | Protocol::Replication);
            if is_simple {
                messages.push(encode_message(b'Q', format!("{sql}\0").as_bytes()));
            } else {
                let parse = encode_message(b'P', format!("\0{sql}\0\0\0").as_bytes());
                messages.extend([parse, encode_message(b'B', &[0; 8]), encode_message(b'E', &[0; 5])]);
            }
            if !data.is_empty() {
                messages.extend([encode_message(b'd', data.as_bytes()), encode_message(b'c', b"")]);
            }
            let syncs = *protocol != Protocol::Pipeline || number == statements.len();
            messages.extend((!is_simple).then(|| encode_message(if syncs { b'S' } else { b'H' }, b"")));
            self.expected_ready_count += usize::from(syncs);
        }
        stream.write_all(&messages.concat()).expect("the server reads");
    }

    /// Returns everything received so far, as text.
    pub fn received_text(&mut self) -> String {
        self.connection = match std::mem::replace(&mut self.connection, ClientConnection::Ended) {
            ClientConnection::Socket(mut stream, protocol) => {
                match stream.read_to_end(&mut self.received_bytes) {
                    Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                        ClientConnection::Socket(stream, protocol)
                    }
                    _ => ClientConnection::Ended,
                }
            }
            ClientConnection::DirectRunning(thread) if thread.is_finished() => {
                self.received_bytes = thread.join().expect("the session does not panic");
                ClientConnection::Ended
            }
            other => other,
        };
        String::from_utf8_lossy(&self.received_bytes).into_owned()
    }

    /// Whether the complete response to a request has arrived, or the session has ended.
    pub fn has_full_response(&mut self) -> bool {
        self.received_text();
        if matches!(self.connection, ClientConnection::Ended) {
            return true;
        }
        let ready = self.received_bytes.windows(5).filter(|bytes| bytes == b"Z\0\0\0\x05").count();
        ready > 0 && ready == self.expected_ready_count
    }
}

/// Runs a statement that must succeed, and returns its first value.
pub fn query_value(client: &mut RawClient, sql: &str) -> String {
    let answer = client.query(sql);
    assert_eq!(
        answer.iter().find(|message| message.kind == b'E').map(|error| error.error_text()),
        None,
        "{sql}"
    );
    let value = answer.iter().find(|message| message.kind == b'D').and_then(|row| row.row_values()[0]);
    String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
}

/// Runs a statement in a direct session. Returns the rows and the command tag, or the error.
fn execute_direct(direct: &mut SocketlessSession, sql: &str) -> Result<String, String> {
    let mut rows = String::new();
    let done = direct.run_and_sync(|direct| {
        direct.execute(sql, &[], &mut |_, row, _| {
            rows += &format!("{row:?}");
            Ok(())
        })
    });
    done.map(|done| rows + &done.command_tag).map_err(|error| error.message().to_owned())
}
