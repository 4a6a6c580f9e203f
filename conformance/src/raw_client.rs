//! A low-level client that sends and receives individual protocol messages, and can violate the protocol.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

/// The timeout for a response, after which the test fails.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// A connection to a server, used message by message.
pub struct RawClient {
    stream: TcpStream,
}

/// A message received from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The message's type byte.
    pub kind: u8,
    /// The bytes after the length field.
    pub body: Vec<u8>,
}

impl Message {
    /// Returns a field of an ErrorResponse or NoticeResponse.
    pub fn error_field(&self, name: u8) -> Option<String> {
        let mut fields = self.body.split(|byte| *byte == 0);
        fields
            .find(|field| field.first() == Some(&name))
            .map(|field| String::from_utf8_lossy(&field[1..]).into_owned())
    }

    /// Returns an ErrorResponse's SQLSTATE and message.
    pub fn error_text(&self) -> String {
        let field = |name| self.error_field(name).unwrap_or_default();
        format!("{} {}", field(b'C'), field(b'M'))
    }

    /// Returns the values of a DataRow, with `None` for NULL.
    pub fn row_values(&self) -> Vec<Option<&[u8]>> {
        assert_eq!(self.kind, b'D', "{self:?} is a row");
        let mut rest = &self.body[2..];
        let mut values = Vec::new();
        while let Some((length, after)) = rest.split_first_chunk::<4>() {
            let length = i32::from_be_bytes(*length);
            let (value, after) = after.split_at(length.max(0) as usize);
            values.push((length >= 0).then_some(value));
            rest = after;
        }
        values
    }
}

impl RawClient {
    /// Opens a connection without sending anything.
    pub fn connect(port: u16) -> RawClient {
        RawClient::from_stream(TcpStream::connect(("127.0.0.1", port)).expect("the server listens"))
    }

    /// Creates a client from a connected socket.
    pub fn from_stream(stream: TcpStream) -> RawClient {
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("a timeout");
        stream.set_write_timeout(Some(RESPONSE_TIMEOUT)).expect("a timeout");
        stream.set_nodelay(true).expect("no delay");
        RawClient { stream }
    }

    /// Opens a superuser session that is ready for a query.
    pub fn open_session(port: u16) -> RawClient {
        RawClient::open_session_in_database(port, "postgres")
    }

    /// Opens a superuser session in the given database.
    pub fn open_session_in_database(port: u16, database: &str) -> RawClient {
        let mut client = RawClient::connect(port);
        client.send_bytes(&encode_startup(format!("user\0postgres\0database\0{database}\0\0").as_bytes()));
        let greeting = client.read_until_ready();
        assert!(greeting.iter().all(|message| message.kind != b'E'), "{greeting:?}");
        client
    }

    /// Sends raw bytes, and returns whether that succeeded. If the server has already closed the connection, the next
    /// read detects it.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).is_ok()
    }

    /// Sends a complete message, and returns whether that succeeded.
    pub fn send(&mut self, kind: u8, body: &[u8]) -> bool {
        self.send_bytes(&encode_message(kind, body))
    }

    /// Shuts down the sending side of the connection.
    pub fn shut_down_writes(&mut self) {
        // The server may have closed the connection first.
        let _closed = self.stream.shutdown(Shutdown::Write);
    }

    /// Receives the next message, or returns `None` if the server has closed the connection.
    pub fn receive(&mut self) -> Option<Message> {
        let mut head = [0; 5];
        self.read_exact(&mut head)?;
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        let mut body = vec![0; length.checked_sub(4).expect("a length counts itself")];
        self.read_exact(&mut body)?;
        Some(Message { kind: head[0], body })
    }

    /// Receives one byte, such as the response to an SSLRequest.
    pub fn receive_byte(&mut self) -> Option<u8> {
        let mut byte = [0];
        self.read_exact(&mut byte)?;
        Some(byte[0])
    }

    /// Receives all messages up to ReadyForQuery, or up to the end of the connection.
    pub fn read_until_ready(&mut self) -> Vec<Message> {
        let mut messages = Vec::new();
        while let Some(message) = self.receive() {
            let ready = message.kind == b'Z';
            messages.push(message);
            if ready {
                break;
            }
        }
        messages
    }

    /// Receives all messages until the server closes the connection. Panics on a timeout.
    pub fn read_until_closed(&mut self) -> Vec<Message> {
        std::iter::from_fn(|| self.receive()).collect()
    }

    /// Sends a simple query and returns the response.
    pub fn query(&mut self, text: &str) -> Vec<Message> {
        assert!(self.send(b'Q', &[text.as_bytes(), b"\0"].concat()), "the server reads");
        self.read_until_ready()
    }

    fn read_exact(&mut self, buffer: &mut [u8]) -> Option<()> {
        match self.stream.read_exact(buffer) {
            Ok(()) => Some(()),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                panic!("the server neither answered nor closed within {RESPONSE_TIMEOUT:?}")
            }
            Err(_) => None,
        }
    }
}

/// Encodes a message with its type byte and length.
pub fn encode_message(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).expect("a message fits its length");
    [&[kind][..], &length.to_be_bytes(), body].concat()
}

/// Encodes a startup packet of protocol 3.0.
pub fn encode_startup(parameters: &[u8]) -> Vec<u8> {
    encode_packet(196_608, parameters)
}

/// Encodes a packet without a type byte: a startup packet, or a request that is sent instead of one.
pub fn encode_packet(code: u32, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 8).expect("a packet fits its length");
    [&length.to_be_bytes()[..], &code.to_be_bytes(), body].concat()
}
