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
use redoubt_session::branch_access::{ForwardedSession, INTERNAL_LOGIN_PARAMETER, update_past_privileges};
use redoubt_session::{Instance, Session, run_blocking};
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PROTOCOL_3_0: u32 = 3 << 16;
/// The value of the private login parameter which announces that the description of a client's login follows.
const FORWARDED_LOGIN: &str = "forwarded";
/// The value which announces newer privileges for a session in the past.
const PRIVILEGE_UPDATE: &str = "privileges";
/// The moment's answer once that session has them.
const PRIVILEGES_UPDATED: u8 = b'K';
/// How long a change of privileges may take to reach the statements that a client has already sent.
const PRIVILEGE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The limit on a description. Each of the parent's roles takes about 200 bytes of it.
const MAX_LOGIN_BYTES: usize = 256 << 20;
const BUFFER_BYTES: usize = 8192;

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
            branch.write_all(&private_messages(FORWARDED_LOGIN, &login, &input)).await?;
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
        let (mut position, answered) = (MessagePosition::default(), Wakeup::default());
        let privileges = PrivilegeUpdater { session: &session, client_socket, updating: Default::default() };
        let requests = async {
            // The moment cannot take newer privileges before it has started the session.
            answered.wait().await;
            tokio::select! {
                Err(error) = forward_requests(&mut from_client, &mut to_branch, &privileges) => error,
                error = privileges.update_periodically() => error,
            }
        };
        let error = tokio::select! {
            error = requests => error,
            _ = forward_responses(&mut from_branch, &mut to_client, &mut position, &answered) => return,
            () = forward_cancel_requests(&session, client_socket) => {
                PgError::new(code::ADMIN_SHUTDOWN, "terminating connection due to administrator command")
            }
        };
        // A closed socket alone would not stop a running statement.
        send_cancel_request(&session, client_socket).await;
        if position.is_between_messages() {
            // A client that does not read must not delay a shutdown.
            tokio::select! {
                biased;
                () = reject_client(&mut to_client, &error) => {}
                () = std::future::ready(()) => {}
            }
        }
    }
}

/// Takes changes of the parent's privileges to a session in the past. A branch's session needs none.
struct PrivilegeUpdater<'a> {
    session: &'a ForwardedSession,
    client_socket: &'a Socket,
    /// Keeps a request from overtaking an update that is on its way.
    updating: tokio::sync::Mutex<()>,
}

impl PrivilegeUpdater<'_> {
    /// Returns once the session has the role's current privileges. An error ends the session.
    async fn update(&self) -> PgResult<()> {
        let _updating = self.updating.lock().await;
        let Some(update) = self.session.check_privileges()? else { return Ok(()) };
        // A connection of its own cannot be mixed up with the client's bytes, and also reaches a busy session.
        let answer = async {
            let mut moment = connect(self.session, self.client_socket)?;
            moment.write_all(&private_messages(PRIVILEGE_UPDATE, &update, &[])).await?;
            moment.read_u8().await
        };
        match answer.await {
            Ok(PRIVILEGES_UPDATED) => Ok(()),
            Ok(_) => Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, "permission denied to read the past")
                .detail("The role may no longer connect to the database at this moment.")),
            Err(error) => Err(PgError::new(
                code::CONNECTION_FAILURE,
                format!("could not send the role's new privileges to the moment: {error}"),
            )),
        }
    }

    async fn update_periodically(&self) -> PgError {
        while self.session.is_in_past() {
            tokio::time::sleep(PRIVILEGE_CHECK_INTERVAL).await;
            if let Err(error) = self.update().await {
                return error;
            }
        }
        std::future::pending().await
    }
}

/// Copies the client's requests until either side has gone. The branch may still answer after that.
async fn forward_requests(
    client: &mut (impl AsyncRead + Unpin),
    branch: &mut Socket,
    privileges: &PrivilegeUpdater<'_>,
) -> PgResult<()> {
    let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
    while let Ok(1..) = client.read_buf(&mut buffer).await {
        privileges.update().await?;
        if branch.write_all(&buffer).await.is_err() {
            break;
        }
        buffer.clear();
    }
    let _branch_has_gone = branch.shutdown().await;
    Ok(())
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
    answered: &Wakeup,
) -> io::Result<()> {
    let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
    while branch.read_buf(&mut buffer).await? > 0 {
        answered.raise();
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
async fn forward_cancel_requests(session: &ForwardedSession, client_socket: &Socket) {
    let woken = Arc::new(Wakeup::default());
    let waker = woken.clone();
    session.set_interrupt_waker(move || waker.raise());
    while !session.is_terminated() {
        if session.take_cancel_request() {
            send_cancel_request(session, client_socket).await;
        }
        woken.wait().await;
    }
}

async fn send_cancel_request(session: &ForwardedSession, client_socket: &Socket) {
    let (process_id, secret) = session.cancel_key();
    let body = [&process_id.to_be_bytes()[..], &secret.to_bytes()].concat();
    let packet = initial_packet(CANCEL_REQUEST_CODE, &body);
    if let Err(error) = async { connect(session, client_socket)?.write_all(&packet).await }.await {
        tracing::debug!(%error, "could not send a cancel request to a branch");
    }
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

/// Encodes a startup packet and a description of that `kind`. The client's own parameters are inside the description, so
/// they cannot change the kind of login.
fn private_messages(kind: &str, description: &[u8], input: &[u8]) -> BytesMut {
    let parameters = format!("{}\0{kind}\0\0", INTERNAL_LOGIN_PARAMETER.0);
    let mut messages = initial_packet(PROTOCOL_3_0, parameters.as_bytes());
    write_message(&mut messages, b'p', |body| body.put_slice(description));
    messages.put_slice(input);
    messages
}

/// Starts a session in the process of a branch or a moment, for a connection from its parent. Returns `None` if that
/// has only brought newer privileges for another session.
///
/// `dblink` and foreign servers also connect as the parent's operating system user, but cannot send the parameter.
pub(crate) async fn accept_private_login<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    input: &mut BytesMut,
    packet: StartupPacket,
    client_info: &ClientInfo,
    instance: &Arc<Instance>,
) -> PgResult<Option<Session>> {
    let is_parent = client_info.is_owner && matches!(client_info.source, ConnectionSource::Local);
    match packet.get(INTERNAL_LOGIN_PARAMETER.0).filter(|_| is_parent) {
        Some(FORWARDED_LOGIN) => {
            Session::start_forwarded(instance, &read_client_message(stream, input, MAX_LOGIN_BYTES).await?)
                .map(Some)
        }
        Some(PRIVILEGE_UPDATE) => {
            update_past_privileges(instance, &read_client_message(stream, input, MAX_LOGIN_BYTES).await?)?;
            let _parent_has_gone = stream.write_u8(PRIVILEGES_UPDATED).await;
            Ok(None)
        }
        Some(kind) if kind == INTERNAL_LOGIN_PARAMETER.1 => {
            Session::start_internal(instance, packet.parameters).map(Some)
        }
        _ => Err(authorization_error("a branch accepts connections only through its parent".into())),
    }
}
