//! A session that runs statements in a background thread, so that they can block on another session.

use crate::raw_client::{Message, RawClient, encode_message};
use crate::side_by_side::rows_as_text;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// The interval between checks whether a statement is blocked.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const CONNECTION_CLOSED_MESSAGE: &str = "a server closed the connection";

pub(super) struct Session {
    pub pid: String,
    requests: Sender<Vec<u8>>,
    responses: Receiver<Vec<Message>>,
    /// A response that has arrived but has not been consumed.
    pending_response: Option<Vec<Message>>,
}

impl Session {
    pub(super) fn open(port: u16) -> Session {
        let mut client = RawClient::open_session(port);
        let pid = rows_as_text(&client.query("SET jit = off; SELECT pg_backend_pid()")).concat();
        let ((requests, asked), (answered, responses)) = (channel::<Vec<u8>>(), channel());
        std::thread::spawn(move || {
            asked.iter().try_for_each(|request| {
                client.send_bytes(&request);
                answered.send(client.read_until_ready())
            })
        });
        Session { pid, requests, responses, pending_response: None }
    }

    pub(super) fn send(&mut self, statement: &str) -> Result<(), String> {
        self.send_messages(encode_message(b'Q', &[statement.as_bytes(), b"\0"].concat()))
    }

    /// Sends a batch of protocol messages. The batch must make the server respond with exactly one ReadyForQuery.
    pub(super) fn send_messages(&mut self, messages: Vec<u8>) -> Result<(), String> {
        self.requests.send(messages).map_err(|_| CONNECTION_CLOSED_MESSAGE.into())
    }

    /// Returns true as soon as the statement blocks on a lock, or false as soon as it finishes.
    pub(super) fn blocks_on_lock(&mut self, observer: &mut RawClient) -> Result<bool, String> {
        let question = format!("SELECT cardinality(pg_blocking_pids({})) > 0", self.pid);
        while !self.finishes_within(POLL_INTERVAL)? {
            if rows_as_text(&observer.query(&question)) == ["t"] {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn finishes_within(&mut self, limit: Duration) -> Result<bool, String> {
        if self.pending_response.is_none() {
            match self.responses.recv_timeout(limit) {
                Ok(answer) => self.pending_response = Some(answer),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(CONNECTION_CLOSED_MESSAGE.into()),
            }
        }
        Ok(self.pending_response.is_some())
    }

    pub(super) fn wait_for_response(&mut self) -> Result<Vec<Message>, String> {
        let answer = self.pending_response.take().or_else(|| self.responses.recv().ok());
        answer
            .filter(|answer| answer.last().is_some_and(|last| last.kind == b'Z'))
            .ok_or_else(|| CONNECTION_CLOSED_MESSAGE.into())
    }
}
