//! Connects an authenticated client to its session on a branch, and starts that session at the other end. See
//! "Branches" in this crate's README.

use crate::authentication::{read_client_message, reject_client};
use crate::credentials::{ClientInfo, authorization_error};
use crate::encode::write_message;
use crate::handover::Transport;
use crate::hba::ConnectionSource;
use crate::socket::Socket;
use crate::startup::{CANCEL_REQUEST_CODE, StartupPacket};
use crate::wakeup::Wakeup;
use bytes::{BufMut, BytesMut};
use redoubt_error::{PgError, PgResult, code};
use redoubt_session::branch_access::{ForwardedSession, INTERNAL_LOGIN_PARAMETER};
use redoubt_session::{Instance, Session, run_blocking};
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PROTOCOL_3_0: u32 = 3 << 16;
/// The value of the private login parameter which announces that the description of a client's login follows.
const FORWARDED_LOGIN: &str = "forwarded";
/// The limit on that description. Each of the parent's roles takes about 200 bytes of it.
const MAX_LOGIN_BYTES: usize = 256 << 20;
const RESPONSE_BUFFER_BYTES: usize = 8192;

/// A client that may connect to a branch.
pub(crate) struct BranchRelay {
    session: ForwardedSession,
    login: Vec<u8>,
}

impl BranchRelay {
    pub(crate) fn new((session, login): (ForwardedSession, Vec<u8>)) -> Self {
        Self { session, login }
    }

    /// Passes bytes between the client and the branch until either ends the connection. `input` is what the client has
    /// sent since it authenticated.
    pub(crate) async fn run(self, mut client: impl Transport, input: BytesMut, client_socket: &Socket) {
        let Self { session, login } = self;
        let opened = async {
            let mut branch = connect(&session, client_socket)?;
            branch.write_all(&login_messages(login, &input)).await?;
            io::Result::Ok(branch)
        };
        let mut from_branch = match opened.await {
            Ok(branch) => branch,
            Err(error) => {
                tracing::warn!(%error, "could not connect to a branch");
                let error = PgError::new(
                    code::CANNOT_CONNECT_NOW,
                    format!("could not connect to the branch: {error}"),
                );
                return reject_client(&mut client, &error).await;
            }
        };
        let mut to_branch = from_branch.clone();
        let (mut from_client, mut to_client) = tokio::io::split(client);
        // The branch may still answer after the client has closed its side, so only the responses end the relay.
        let requests = async {
            let _either_has_gone = tokio::io::copy(&mut from_client, &mut to_branch).await;
            let _branch_has_gone = to_branch.shutdown().await;
            std::future::pending().await
        };
        let mut position = MessagePosition::default();
        tokio::select! {
            () = requests => return,
            _ = forward_responses(&mut from_branch, &mut to_client, &mut position) => return,
            () = forward_interrupts(&session, client_socket) => {}
        }
        if position.is_between_messages() {
            let error =
                PgError::new(code::ADMIN_SHUTDOWN, "terminating connection due to administrator command");
            // A client that does not read must not delay a shutdown.
            tokio::select! {
                biased;
                () = reject_client(&mut to_client, &error) => {}
                () = std::future::ready(()) => {}
            }
        }
    }
}

/// How much of a message the client has been sent.
#[derive(Default)]
struct MessagePosition {
    /// The type and the length, while they are incomplete.
    header: Vec<u8>,
    remaining_body_bytes: usize,
}

impl MessagePosition {
    fn advance(&mut self, mut sent: &[u8]) {
        loop {
            let body_bytes = self.remaining_body_bytes.min(sent.len());
            self.remaining_body_bytes -= body_bytes;
            let Some((byte, rest)) = sent[body_bytes..].split_first() else { return };
            sent = rest;
            self.header.push(*byte);
            if let [_, a, b, c, d] = self.header[..] {
                self.remaining_body_bytes = u32::from_be_bytes([a, b, c, d]).saturating_sub(4) as usize;
                self.header.clear();
            }
        }
    }

    fn is_between_messages(&self) -> bool {
        self.header.is_empty() && self.remaining_body_bytes == 0
    }
}

/// Copies the branch's responses until it closes the connection. `position` is right wherever this future is dropped.
async fn forward_responses(
    branch: &mut Socket,
    client: &mut (impl AsyncWrite + Unpin),
    position: &mut MessagePosition,
) -> io::Result<()> {
    let mut buffer = BytesMut::with_capacity(RESPONSE_BUFFER_BYTES);
    while branch.read_buf(&mut buffer).await? > 0 {
        let mut unsent = &buffer[..];
        while !unsent.is_empty() {
            let (sent, rest) = unsent.split_at(client.write(unsent).await?);
            if sent.is_empty() {
                return Err(io::ErrorKind::WriteZero.into());
            }
            position.advance(sent);
            unsent = rest;
        }
        client.flush().await?;
        buffer.clear();
    }
    Ok(())
}

/// Forwards cancel requests to the branch. Completes when the connection must end.
async fn forward_interrupts(session: &ForwardedSession, client_socket: &Socket) {
    let woken = Arc::new(Wakeup::default());
    let waker = woken.clone();
    session.set_interrupt_waker(move || waker.raise());
    loop {
        let is_terminated = session.is_terminated();
        // A closed socket alone would not stop a running statement.
        if (session.take_cancel_request() || is_terminated)
            && let Err(error) = send_cancel_request(session, client_socket).await
        {
            tracing::debug!(%error, "could not send a cancel request to a branch");
        }
        if is_terminated {
            return;
        }
        woken.wait().await;
    }
}

async fn send_cancel_request(session: &ForwardedSession, client_socket: &Socket) -> io::Result<()> {
    let (process_id, secret) = session.cancel_key();
    let body = [&process_id.to_be_bytes()[..], &secret.to_bytes()].concat();
    connect(session, client_socket)?.write_all(&initial_packet(CANCEL_REQUEST_CODE, &body)).await
}

fn connect(session: &ForwardedSession, client_socket: &Socket) -> io::Result<Socket> {
    let stream = run_blocking(|| UnixStream::connect(session.socket_path()))?;
    stream.set_nonblocking(true)?;
    client_socket.register_sibling(stream.into())
}

fn initial_packet(request_code: u32, body: &[u8]) -> BytesMut {
    let mut packet = BytesMut::new();
    packet.put_u32(body.len() as u32 + 8);
    packet.put_u32(request_code);
    packet.put_slice(body);
    packet
}

/// Encodes a startup packet and the login's description. The client's own parameters are inside the description, so
/// they cannot change the kind of login.
fn login_messages(login: Vec<u8>, input: &[u8]) -> BytesMut {
    let parameters = format!("{}\0{FORWARDED_LOGIN}\0\0", INTERNAL_LOGIN_PARAMETER.0);
    let mut messages = initial_packet(PROTOCOL_3_0, parameters.as_bytes());
    write_message(&mut messages, b'p', |body| body.put_slice(&login));
    messages.put_slice(input);
    messages
}

/// Starts a session in the process of a branch or a moment, for a connection from its parent.
///
/// `dblink` and foreign servers also connect as the parent's operating system user, but cannot send the parameter.
pub(crate) async fn accept_private_login<S: AsyncRead + Unpin>(
    stream: &mut S,
    input: &mut BytesMut,
    packet: StartupPacket,
    client_info: &ClientInfo,
    instance: &Arc<Instance>,
) -> PgResult<Session> {
    let is_parent = client_info.is_owner && matches!(client_info.source, ConnectionSource::Local);
    match packet.get(INTERNAL_LOGIN_PARAMETER.0).filter(|_| is_parent) {
        Some(FORWARDED_LOGIN) => {
            Session::start_forwarded(instance, &read_client_message(stream, input, MAX_LOGIN_BYTES).await?)
        }
        Some(kind) if kind == INTERNAL_LOGIN_PARAMETER.1 => {
            Session::start_internal(instance, packet.parameters)
        }
        _ => Err(authorization_error("a branch accepts connections only through its parent".into())),
    }
}
