//! A minimal PostgreSQL client that can prepare and describe a statement.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

/// The fields of a server error that are compared with the analyzer's error. The position is a 1-based character
/// offset, or 0 if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerError {
    pub code: String,
    pub message: String,
    pub position: usize,
    pub detail: Option<String>,
    pub hint: Option<String>,
}

/// A prepared statement's description: parameter types, and column names with type and modifier.
#[derive(Clone, Debug, Default)]
pub struct StatementDescription {
    pub params: Vec<u32>,
    pub columns: Vec<(String, u32, i32)>,
}

/// A connection to a PostgreSQL server.
pub struct Client {
    writer: TcpStream,
    reader: BufReader<TcpStream>,
}

impl Client {
    /// Connects to `host:port` as user `postgres`, with trust authentication.
    pub fn connect(address: &str, database: &str) -> Self {
        let writer = TcpStream::connect(address).expect("the reference server answers");
        let reader = BufReader::new(writer.try_clone().expect("a socket can be cloned"));
        let mut client = Client { writer, reader };
        let mut body = 196_608i32.to_be_bytes().to_vec();
        body.extend_from_slice(format!("user\0postgres\0database\0{database}\0\0").as_bytes());
        let mut packet = ((body.len() + 4) as i32).to_be_bytes().to_vec();
        packet.extend(body);
        client.writer.write_all(&packet).expect("the reference server listens");
        client.read_until_ready().expect("the reference server accepts the connection");
        client
    }

    /// Runs a query and returns its rows as text.
    pub fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>, ServerError> {
        let mut packet = Vec::new();
        append_message(&mut packet, b'Q', &[sql.as_bytes(), b"\0"]);
        self.writer.write_all(&packet).expect("the reference server listens");
        self.read_until_ready().map(|messages| {
            messages.iter().filter(|(kind, _)| *kind == b'D').map(|(_, body)| parse_data_row(body)).collect()
        })
    }

    /// Prepares a statement and describes it.
    pub fn describe(&mut self, sql: &str) -> Result<StatementDescription, ServerError> {
        let mut packet = Vec::new();
        append_message(&mut packet, b'P', &[b"\0", sql.as_bytes(), b"\0", &0i16.to_be_bytes()]);
        append_message(&mut packet, b'D', &[b"S\0"]);
        append_message(&mut packet, b'S', &[]);
        self.writer.write_all(&packet).expect("the reference server listens");
        let mut shape = StatementDescription::default();
        for (kind, body) in self.read_until_ready()? {
            match kind {
                b't' => shape.params = body[2..].chunks(4).map(|c| read_int(c, 4) as u32).collect(),
                b'T' => shape.columns = parse_row_description(&body),
                _ => {}
            }
        }
        Ok(shape)
    }

    fn read_until_ready(&mut self) -> Result<Vec<(u8, Vec<u8>)>, ServerError> {
        let (mut messages, mut error) = (Vec::new(), None);
        loop {
            let mut head = [0u8; 5];
            self.reader.read_exact(&mut head).expect("the reference server stays");
            let mut body = vec![0; read_int(&head[1..], 4) as usize - 4];
            self.reader.read_exact(&mut body).expect("the reference server stays");
            match head[0] {
                b'E' => error = Some(parse_error_fields(&body)),
                b'Z' => return error.map_or(Ok(messages), Err),
                kind => messages.push((kind, body)),
            }
        }
    }
}

fn append_message(packet: &mut Vec<u8>, kind: u8, parts: &[&[u8]]) {
    packet.push(kind);
    let length: usize = parts.iter().map(|part| part.len()).sum();
    packet.extend_from_slice(&(length as i32 + 4).to_be_bytes());
    parts.iter().for_each(|part| packet.extend_from_slice(part));
}

fn read_int(bytes: &[u8], length: usize) -> i64 {
    bytes[..length].iter().fold(0, |value, byte| value << 8 | i64::from(*byte))
}

fn parse_row_description(body: &[u8]) -> Vec<(String, u32, i32)> {
    let mut at = 2;
    let mut found = Vec::new();
    for _ in 0..read_int(body, 2) {
        let end = at + body[at..].iter().position(|byte| *byte == 0).expect("names end in zero");
        let name = String::from_utf8_lossy(&body[at..end]).into_owned();
        let fixed = &body[end + 1..];
        found.push((name, read_int(&fixed[6..], 4) as u32, read_int(&fixed[12..], 4) as u32 as i32));
        at = end + 19;
    }
    found
}

fn parse_data_row(body: &[u8]) -> Vec<String> {
    let mut at = 2;
    let mut row = Vec::new();
    for _ in 0..read_int(body, 2) {
        let length = read_int(&body[at..], 4) as u32 as i32;
        at += 4;
        let end = at + length.max(0) as usize;
        row.push(String::from_utf8_lossy(&body[at..end]).into_owned());
        at = end;
    }
    row
}

fn parse_error_fields(body: &[u8]) -> ServerError {
    let mut error = ServerError::default();
    for field in body.split(|byte| *byte == 0).filter(|field| !field.is_empty()) {
        let text = String::from_utf8_lossy(&field[1..]).into_owned();
        match field[0] {
            b'C' => error.code = text,
            b'M' => error.message = text,
            b'P' => error.position = text.parse().expect("positions are numbers"),
            b'D' => error.detail = Some(text),
            b'H' => error.hint = Some(text),
            _ => {}
        }
    }
    error
}
