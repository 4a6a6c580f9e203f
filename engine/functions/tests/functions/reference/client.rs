//! A minimal PostgreSQL client: trust authentication and pipelined simple queries.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

/// A failed query: SQLSTATE and message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerError {
    pub code: String,
    pub message: String,
}

/// A query's result: rows of text values, with NULL as `None`, or an error.
pub type QueryResult = Result<Vec<Vec<Option<String>>>, ServerError>;

/// A connection to the reference PostgreSQL server.
pub struct Client {
    writer: TcpStream,
    reader: BufReader<TcpStream>,
}

impl Client {
    /// Connects to `host:port` as user `postgres`, database `postgres`.
    pub fn connect(address: &str) -> Self {
        let writer = TcpStream::connect(address).expect("the reference server answers");
        writer.set_nodelay(true).unwrap();
        let reader = BufReader::with_capacity(1 << 16, writer.try_clone().unwrap());
        let mut client = Client { writer, reader };
        let mut body = 196_608i32.to_be_bytes().to_vec();
        body.extend_from_slice(b"user\0postgres\0database\0postgres\0client_encoding\0UTF8\0\0");
        let mut packet = ((body.len() + 4) as i32).to_be_bytes().to_vec();
        packet.extend(body);
        client.writer.write_all(&packet).unwrap();
        client.read_result().expect("the reference server accepts the connection");
        client
    }

    /// Runs one query.
    pub fn query(&mut self, sql: &str) -> QueryResult {
        self.pipeline(&[sql.to_owned()]).pop().expect("one answer per query")
    }

    /// Sends the queries in batches without waiting for each response, and returns their results in order.
    pub fn pipeline(&mut self, queries: &[String]) -> Vec<QueryResult> {
        let mut answers = Vec::with_capacity(queries.len());
        for chunk in queries.chunks(50) {
            let mut packet = Vec::new();
            for sql in chunk {
                packet.push(b'Q');
                packet.extend_from_slice(&((sql.len() + 5) as i32).to_be_bytes());
                packet.extend_from_slice(sql.as_bytes());
                packet.push(0);
            }
            self.writer.write_all(&packet).unwrap();
            for _ in chunk {
                answers.push(self.read_result());
            }
        }
        answers
    }

    fn read_message(&mut self) -> (u8, Vec<u8>) {
        let mut head = [0u8; 5];
        self.reader.read_exact(&mut head).expect("the reference server stays");
        let len = i32::from_be_bytes(head[1..].try_into().unwrap()) as usize - 4;
        let mut body = vec![0; len];
        self.reader.read_exact(&mut body).unwrap();
        (head[0], body)
    }

    fn read_result(&mut self) -> QueryResult {
        let mut rows = Vec::new();
        let mut error = None;
        loop {
            let (kind, body) = self.read_message();
            match kind {
                b'D' => rows.push(parse_data_row(&body)),
                b'E' => error = Some(parse_error_fields(&body)),
                b'Z' => return error.map_or(Ok(rows), Err),
                _ => {}
            }
        }
    }
}

fn parse_data_row(body: &[u8]) -> Vec<Option<String>> {
    let count = i16::from_be_bytes(body[..2].try_into().unwrap());
    let mut at = 2;
    let mut row = Vec::new();
    for _ in 0..count {
        let len = i32::from_be_bytes(body[at..at + 4].try_into().unwrap());
        at += 4;
        if len < 0 {
            row.push(None);
            continue;
        }
        let end = at + len as usize;
        row.push(Some(String::from_utf8_lossy(&body[at..end]).into_owned()));
        at = end;
    }
    row
}

fn parse_error_fields(body: &[u8]) -> ServerError {
    let mut error = ServerError { code: String::new(), message: String::new() };
    for field in body.split(|byte| *byte == 0).filter(|field| !field.is_empty()) {
        let text = String::from_utf8_lossy(&field[1..]).into_owned();
        match field[0] {
            b'C' => error.code = text,
            b'M' => error.message = text,
            _ => {}
        }
    }
    error
}
